//! The free resources of a cluster's nodes, as its agent reports them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_shared::{
    capacity::{self, ContainerDefaults, Occupant, QuotaReport},
    cluster::ResourceList,
    topology::ClusterTopologySpec,
};
use k8s_openapi::api::core::v1::Taint;

use crate::{topology::Topology, topology_spread::Labels};

/// A cluster's nodes as rows. A row is a number of nodes, followed by the least that each has free of every resource.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeCapacity {
    /// The rows of all pools, one after the other.
    rows: Vec<i64>,
    /// For each row, the most that any of its nodes has free, in the same layout. It is empty if that is the least in every row.
    most: Vec<i64>,
    /// The amounts of `rows`, one resource after the other, in which a pod is fitted onto several rows at once.
    columns: Vec<f64>,
    /// What is free on all nodes together.
    pub(super) free: Vec<i64>,
    /// The requests of pods that have lost their nodes in a simulation.
    pub(super) displaced: Vec<i64>,
    /// The occupants whose pods are assumed to be gone.
    gone: BTreeSet<String>,
    pub(super) layout: Arc<Layout>,
}

/// The parts of a report that no assumption changes.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Layout {
    pub resources: Vec<String>,
    pub pools: Vec<Pool>,
    pub quotas: BTreeMap<String, Vec<QuotaReport>>,
    /// The defaults of containers by namespace, and the overheads by RuntimeClass.
    pub defaults: BTreeMap<String, Arc<ContainerDefaults>>,
    pub overheads: BTreeMap<String, ResourceList>,
    /// The extended resource of each DeviceClass.
    pub device_classes: BTreeMap<String, String>,
    /// The labels of all nodes.
    labels: Labels,
    unknown_labels: Vec<String>,
    occupants: Vec<Occupant>,
}

/// The Ready nodes of one cell that have the same labels and taints.
#[derive(Debug, PartialEq)]
pub(super) struct Pool {
    pub taints: Vec<Taint>,
    pub rows: std::ops::Range<usize>,
    pub cell: String,
    labels: Labels,
}

impl Layout {
    /// Returns the value of a label on the nodes of a pool, if it is reported and they have it.
    pub(super) fn label<'a>(&'a self, pool: &'a Pool, key: &str) -> Option<&'a String> {
        pool.labels.get(key).or_else(|| self.labels.get(key))
    }

    /// Returns whether it is unknown if the nodes of a pool have a label.
    pub(super) fn is_unknown(&self, pool: &Pool, key: &str) -> bool {
        self.label(pool, key).is_none()
            && (capacity::is_unreported_label(key)
                || (self.unknown_labels.iter()).any(|unknown| unknown == key || unknown == "*"))
    }
}

fn parse_labels(labels: &[String]) -> impl Iterator<Item = (String, String)> {
    (labels.iter().filter_map(|label| label.split_once('=')))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
}

impl NodeCapacity {
    /// Returns the number of nodes in a pool.
    pub(super) fn size_of(&self, pool: &Pool) -> i64 {
        let width = 1 + self.layout.resources.len();
        pool.rows.clone().map(|row| self.rows[row * width]).sum()
    }

    /// Reads the report of a topology. Returns `None` if it has none, or an invalid one.
    pub fn of(spec: &ClusterTopologySpec) -> Option<Self> {
        let report = spec.capacity.clone()?;
        if !capacity::validate(&report).is_empty() {
            return None;
        }
        let (cells, width) = (Topology::of(spec).cells, report.resources.len());
        let (mut nodes, mut pools) = (Self::default(), Vec::new());
        for pool in &report.pools {
            let cell = cells.get(usize::try_from(pool.cell).ok()?)?;
            let start = nodes.rows.len() / (1 + width);
            for row in &pool.free {
                nodes.rows.extend(&row[..=width]);
                nodes.most.push(row[0]);
                nodes.most.extend(&row[row.len() - width..]);
            }
            pools.push(Pool {
                taints: cell.taints.iter().cloned().chain(pool.taints()).collect(),
                rows: start..start + pool.free.len(),
                cell: cell.name.clone(),
                labels: (cell
                    .labels
                    .clone()
                    .into_iter()
                    .chain(parse_labels(&pool.labels)))
                .collect(),
            });
        }
        if nodes.most == nodes.rows {
            nodes.most = Vec::new();
        }
        let mut quotas = BTreeMap::<_, Vec<_>>::new();
        for quota in report.quotas {
            quotas
                .entry(quota.namespace.clone())
                .or_default()
                .push(quota);
        }
        let mut defaults = BTreeMap::new();
        for mut common in report.container_defaults {
            let namespaces = std::mem::take(&mut common.namespaces);
            let common = Arc::new(common);
            defaults.extend(
                namespaces
                    .into_iter()
                    .map(|name| (name, Arc::clone(&common))),
            );
        }
        nodes.layout = Arc::new(Layout {
            defaults,
            overheads: report.overheads,
            device_classes: report.device_classes,
            labels: parse_labels(&report.labels).collect(),
            resources: report.resources,
            pools,
            quotas,
            unknown_labels: report.unknown_labels,
            occupants: report.occupants,
        });
        Some(nodes.with_totals())
    }

    /// Returns a value that loads the rows and the pools into the CPU caches.
    pub(crate) fn first_amount(&self) -> (Option<i64>, Option<usize>) {
        (
            self.rows.first().copied(),
            self.layout.pools.first().map(|pool| pool.rows.end),
        )
    }

    fn stride(&self) -> usize {
        1 + self.layout.resources.len()
    }

    fn with_totals(mut self) -> Self {
        self.free = vec![0; self.layout.resources.len()];
        for row in self.rows.chunks_exact(1 + self.free.len()) {
            for (total, free) in self.free.iter_mut().zip(&row[1..]) {
                *total = total.saturating_add(row[0].saturating_mul(*free.max(&0)));
            }
        }
        let (rows, stride) = (&self.rows, self.stride());
        let column = |at: usize| {
            rows.chunks_exact(stride)
                .map(move |row| row[at].max(0) as f64)
        };
        self.columns = (1..stride).flat_map(column).collect();
        self.columns.shrink_to_fit();
        self
    }

    /// Returns what the rows of a pool have free of one resource.
    pub(super) fn amounts(&self, pool: &Pool, column: usize) -> &[f64] {
        let length = self.layout.pools.last().map_or(0, |last| last.rows.end);
        &self.columns[column * length..][pool.rows.clone()]
    }

    pub(super) fn rows(&self, pool: &Pool) -> std::slice::ChunksExact<'_, i64> {
        let stride = self.stride();
        self.rows[pool.rows.start * stride..pool.rows.end * stride].chunks_exact(stride)
    }

    /// Returns the rows of a pool with the most that any of their nodes has free.
    pub(super) fn upper_rows(&self, pool: &Pool) -> std::slice::ChunksExact<'_, i64> {
        let (stride, rows) = (
            self.stride(),
            if self.most.is_empty() {
                &self.rows
            } else {
                &self.most
            },
        );
        rows[pool.rows.start * stride..pool.rows.end * stride].chunks_exact(stride)
    }

    /// Returns the index of a resource among the amounts of a row.
    pub(super) fn column(&self, resource: &str) -> Option<usize> {
        match resource {
            super::PODS => Some(0),
            super::CPU => Some(1),
            super::MEMORY => Some(2),
            _ => self
                .layout
                .resources
                .iter()
                .position(|name| name == resource),
        }
    }

    fn present(&self) -> impl Iterator<Item = &Occupant> {
        (self.layout.occupants.iter()).filter(|occupant| !self.gone.contains(&occupant.work))
    }

    /// Returns each Work whose pods are located, with their number. The empty name stands for pods that are leaving.
    pub fn occupants(&self) -> impl Iterator<Item = (&str, i64)> {
        self.present().map(|occupant| {
            let pods = occupant.nodes.iter().map(|entry| entry[1]);
            (occupant.work.as_str(), pods.fold(0, i64::saturating_add))
        })
    }

    /// Returns the nodes as they would be without the pods of the Works that `leaves` selects.
    #[must_use]
    pub fn without_occupants(&self, leaves: impl Fn(&str) -> bool) -> Self {
        let (mut nodes, stride) = (self.clone(), self.stride());
        let leaving = || self.present().filter(|occupant| leaves(&occupant.work));
        nodes
            .gone
            .extend(leaving().map(|occupant| occupant.work.clone()));
        for entry in leaving().flat_map(|occupant| &occupant.nodes) {
            for rows in [&mut nodes.rows, &mut nodes.most] {
                let row = usize::try_from(entry[0])
                    .ok()
                    .and_then(|at| rows.chunks_exact_mut(stride).nth(at));
                for (free, amount) in row
                    .into_iter()
                    .flat_map(|row| &mut row[1..])
                    .zip(&entry[1..])
                {
                    *free = free.saturating_add(*amount);
                }
            }
        }
        nodes.with_totals()
    }

    /// Returns the nodes with each row changed.
    pub(super) fn with_rows(&self, mut change: impl FnMut(&Pool, &mut [i64])) -> Self {
        let (mut nodes, stride) = (self.clone(), self.stride());
        nodes.most.clear();
        for pool in &self.layout.pools {
            let rows = &mut nodes.rows[pool.rows.start * stride..pool.rows.end * stride];
            rows.chunks_exact_mut(stride)
                .for_each(|row| change(pool, row));
        }
        nodes.with_totals()
    }

    /// Returns the nodes without those of some cells, whose pods then have to fit on the others. Each is given with their requests.
    #[must_use]
    pub fn without_cells(&self, lost: &[(&str, &ResourceList)]) -> Self {
        let (mut nodes, stride) = (self.clone(), self.stride());
        let pools = (self.layout.pools.iter())
            .filter(|pool| lost.iter().any(|(cell, _)| *cell == pool.cell));
        for at in pools.flat_map(|pool| pool.rows.clone()) {
            for count in [&mut nodes.rows, &mut nodes.most]
                .into_iter()
                .filter_map(|rows| rows.get_mut(at * stride))
            {
                *count = 0;
            }
        }
        let requested = |name: &String| {
            let amounts = lost.iter().filter_map(|(_, requested)| requested.get(name));
            capacity::steps_in(name, amounts.copied().sum())
        };
        nodes.displaced = self.layout.resources.iter().map(requested).collect();
        nodes.with_totals()
    }
}
