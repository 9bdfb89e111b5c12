//! Fits the pods of one workload onto the reported nodes of a cluster.

use evenkeel_shared::{
    capacity::{FIRST_RESOURCES, HOSTNAME_LABEL, quantity_of, steps_in},
    cluster::ResourceList,
    quantity::Quantity,
};

use super::{
    CPU, PODS, ReservedCapacity,
    nodes::{NodeCapacity, Pool},
};
use crate::decision::eligible_nodes::NodeFilter;

/// One request of a pod, in the unit of the rows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Need<'a> {
    pub resource: &'a str,
    pub requested: Quantity,
    /// The request, rounded up.
    pub amount: i64,
    /// The index of the resource in the rows of the current cluster.
    pub column: usize,
}

/// The requests of a pod, which include one of `pods`.
#[derive(Clone, Debug)]
pub(crate) struct Needs<'a> {
    pub(super) all: Vec<Need<'a>>,
    /// The number of leading requests for which the current cluster's rows have a column.
    known: usize,
    /// The number of leading requests that have the same column in every cluster.
    fixed: usize,
    /// A buffer for the pods that fit on a node of each row.
    fits: Vec<f64>,
}

fn rounded_up(resource: &str, amount: Quantity) -> i64 {
    let steps = steps_in(resource, amount);
    steps.saturating_add((quantity_of(resource, steps) < amount).into())
}

impl<'a> Needs<'a> {
    pub(crate) fn new(requests: Option<&'a ResourceList>) -> Self {
        let requests = requests
            .into_iter()
            .flatten()
            .filter(|(_, amount)| amount.nanos() > 0);
        let mut all: Vec<_> = requests
            .map(|(name, amount)| (name.as_str(), *amount))
            .collect();
        if all.iter().all(|(name, _)| *name != PODS) {
            all.push((PODS, Quantity::from_units(1)));
        }
        let fixed_column = |name: &str| FIRST_RESOURCES.iter().position(|first| *first == name);
        all.sort_by_key(|(name, _)| fixed_column(name).is_none());
        let fixed = all.partition_point(|(name, _)| fixed_column(name).is_some());
        let all = all.into_iter().map(|(resource, requested)| Need {
            resource,
            requested,
            amount: rounded_up(resource, requested),
            column: fixed_column(resource).unwrap_or(0),
        });
        Self {
            all: all.collect(),
            known: 0,
            fixed,
            fits: Vec::new(),
        }
    }

    /// Looks up the columns of a cluster. Returns the requests for which it has none.
    pub(super) fn bind(&mut self, nodes: &NodeCapacity) -> &[Need<'a>] {
        self.known = self.fixed;
        for at in self.fixed..self.all.len() {
            if let Some(column) = nodes.column(self.all[at].resource) {
                self.all[at].column = column;
                self.all.swap(self.known, at);
                self.known += 1;
            }
        }
        &self.all[self.known..]
    }

    pub(super) fn known(&self) -> &[Need<'a>] {
        &self.all[..self.known]
    }

    /// Returns how many pods fit on one node of a row, up to `most`.
    pub(super) fn on_node(&self, row: &[i64], most: i64) -> i64 {
        let each = (self.known().iter()).map(|need| row[1 + need.column].max(0) / need.amount);
        each.fold(most, i64::min)
    }

    /// Returns whether a node of a row could take a pod, if rounding has hidden some of what it has free.
    fn may_fit(&self, row: &[i64]) -> bool {
        row[0] > 0
            && (self.known().iter())
                .all(|need| row[1 + need.column] >= steps_in(need.resource, need.requested))
    }

    /// Returns how many pods fit on the nodes of a pool, with at most `most` on each.
    ///
    /// This is [`Self::on_node`] for every row, and scheduling spends most of its time here. The processor multiplies several floats at
    /// once. The added half keeps each product clear of a whole number, so the result is exact for amounts below 2^50.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "it rounds down to whole pods"
    )]
    fn on_pool(&mut self, nodes: &NodeCapacity, pool: &Pool, most: i32) -> i64 {
        self.fits.clear();
        self.fits.resize(pool.rows.len(), most.into());
        for need in &self.all[..self.known] {
            let pods_per_step = 1.0 / need.amount as f64;
            for (fit, free) in self.fits.iter_mut().zip(nodes.amounts(pool, need.column)) {
                let pods = (free + 0.5) * pods_per_step;
                *fit = if pods < *fit { pods } else { *fit };
            }
        }
        let rows = nodes.rows(pool).zip(&self.fits);
        rows.map(|(row, fit)| row[0] * i64::from(*fit as i32)).sum()
    }

    /// Returns what is left of `room` beside the pods that are reserved or displaced. Their nodes are unknown, so they take as many
    /// places as they use of the scarcest resource, and no resource may run out.
    pub(super) fn beside(
        &self,
        room: i64,
        nodes: &NodeCapacity,
        reserved: Option<&ReservedCapacity>,
    ) -> i64 {
        self.range_beside(room, nodes, reserved).0
    }

    /// Returns [`Self::beside`], and what is left at most if those pods get the nodes that cost the fewest places.
    pub(super) fn range_beside(
        &self,
        room: i64,
        nodes: &NodeCapacity,
        reserved: Option<&ReservedCapacity>,
    ) -> (i64, i64) {
        if reserved.is_none() && nodes.displaced.is_empty() {
            return (room, room);
        }
        let counts = self.known().iter().map(|need| {
            let amount = reserved.map_or(0, |reserved| reserved.amount(need.resource));
            let amount = match need.resource {
                CPU | PODS => amount,
                resource => rounded_up(resource, Quantity::from_units(amount)),
            };
            let free = nodes.free[need.column];
            let taken =
                amount.saturating_add(nodes.displaced.get(need.column).copied().unwrap_or(0));
            let before = (free / need.amount, taken != 0);
            (before, free.saturating_sub(taken).div_euclid(need.amount))
        });
        let (mut scarcest, mut left) = ((i64::MAX, 0), i64::MAX);
        for ((before, is_taken), after) in counts {
            scarcest = scarcest.min((before, after));
            left = if is_taken { left.min(after) } else { left };
        }
        let estimated = room.saturating_sub(scarcest.0.saturating_sub(scarcest.1));
        (estimated.min(left).max(0), room.min(left).max(0))
    }
}

impl NodeFilter<'_> {
    /// Returns whether the pods may run on the nodes of a pool.
    pub(super) fn admits(&mut self, nodes: &NodeCapacity, pool: &Pool) -> bool {
        self.first_untolerated(&pool.taints).is_none() && self.selects(nodes, pool)
    }

    pub(super) fn selects(&mut self, nodes: &NodeCapacity, pool: &Pool) -> bool {
        let layout = &nodes.layout;
        self.matches(
            |key| layout.is_unknown(pool, key),
            |key| layout.label(pool, key),
        )
    }

    /// Returns whether the node selector and the node affinity match some Ready node of a cell, or `None` if it has none.
    pub(crate) fn selects_in_cell(&mut self, nodes: &NodeCapacity, cell: &str) -> Option<bool> {
        let pools = nodes.layout.pools.iter().filter(|pool| pool.cell == cell);
        pools.map(|pool| self.selects(nodes, pool)).max()
    }

    /// Returns how many more pods fit on the nodes of a cluster, or of one `cell`. `own` of them exist, and no two can share a domain
    /// of the topology keys in `exclusive`. A resource without a column is not considered.
    pub(crate) fn fit(
        &mut self,
        nodes: &NodeCapacity,
        cell: Option<&str>,
        (exclusive, own): (&[String], i64),
    ) -> i64 {
        self.needs.bind(nodes);
        let most = if exclusive.iter().any(|key| key == HOSTNAME_LABEL) {
            1
        } else {
            i32::MAX
        };
        let (mut room, mut eligible) = (0_i64, Vec::new());
        for pool in &nodes.layout.pools {
            if cell.is_some_and(|cell| cell != pool.cell) || !self.admits(nodes, pool) {
                continue;
            }
            let here = self.needs.on_pool(nodes, pool, most);
            room = room.saturating_add(here);
            if room == 0 || !exclusive.is_empty() {
                eligible.push((pool, here));
            }
        }
        if room == 0 {
            // A row promises only the least of its nodes.
            let may_fit = |pool: &Pool| nodes.upper_rows(pool).any(|row| self.needs.may_fit(row));
            if let Some((_, here)) = eligible.iter_mut().find(|(pool, _)| may_fit(pool)) {
                (*here, room) = (1, 1);
            }
        }
        let caps = exclusive
            .iter()
            .filter_map(|key| domains_left(nodes, &eligible, key, own));
        caps.fold(room, i64::min).max(0)
    }
}

/// Returns how many domains of a topology key can take a first pod, or `None` if some of the pools lack the key.
fn domains_left(nodes: &NodeCapacity, pools: &[(&Pool, i64)], key: &str, own: i64) -> Option<i64> {
    if key == HOSTNAME_LABEL {
        let rows = pools.iter().flat_map(|(pool, _)| nodes.rows(pool));
        return Some(rows.map(|row| row[0]).sum::<i64>() - own);
    }
    let mut domains = std::collections::BTreeMap::<&String, bool>::new();
    for (pool, room) in pools {
        *domains.entry(nodes.layout.label(pool, key)?).or_default() |= *room > 0;
    }
    let open = domains
        .values()
        .map(|has_room| i64::from(*has_room))
        .sum::<i64>();
    Some(open.min(i64::try_from(domains.len()).ok()? - own))
}
