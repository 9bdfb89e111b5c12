//! The steps that take a cluster to a version. They are derived anew from what runs, so an upgrade in the console or by a channel counts.

use std::fmt;

use evenkeel_hosted::versions::pools_match_control_plane;
use evenkeel_shared::{hosted::Provider, upgrade::minor};

use crate::hosted::{Hosted, Part};

/// One cloud operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The pool, or an empty string for the control plane.
    pub pool: String,
    pub version: String,
    pub includes_pools: bool,
    /// Whether the cloud shows the version as requested already.
    pub repeats: bool,
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let minor = minor(&self.version).unwrap_or_default();
        match (self.pool.as_str(), self.includes_pools) {
            ("", false) => write!(formatter, "control plane to 1.{minor}"),
            ("", true) => write!(formatter, "control plane and pools to 1.{minor}"),
            (pool, _) => write!(formatter, "pool {pool} to 1.{minor}"),
        }
    }
}

impl Hosted {
    /// Returns the steps to a minor version, or `None` until the cluster has been synced.
    ///
    /// 1. What was requested and does not run is requested again.
    /// 2. A pool that is behind goes first, so no cloud's limit on the skew is ever reached.
    /// 3. The control plane rises by one minor version at a time, and the pools follow each time. Below `lowest_supported`, all go there at
    ///    once.
    pub(crate) fn steps(&self, target: u64, lowest_supported: Option<u64>) -> Option<Vec<Step>> {
        let current = minor(&self.control_plane.requested)?;
        let step = |pool: &str, version: String| Step {
            pool: pool.to_owned(),
            version,
            includes_pools: self.upgrades_together,
            repeats: false,
        };
        let is_unfinished = |part: &&Part| {
            minor(&part.requested).is_some_and(|requested| {
                (minor(&part.running) < Some(requested.min(target)))
                    || (part.has_failed && requested == target)
            })
        };
        let repeated = |part: &Part| Step {
            repeats: true,
            ..step(&part.name, part.requested.clone())
        };
        let mut steps: Vec<_> = self.parts().filter(is_unfinished).map(repeated).collect();
        let pools = |next: u64, version: &str| {
            (self.pools.iter())
                .filter(|pool| {
                    !pool.has_custom_image && minor(&pool.requested).is_some_and(|own| own < next)
                })
                .map(|pool| step(&pool.name, version.to_owned()))
                .collect::<Vec<_>>()
        };
        let mut first = current.min(target);
        if let Some(lowest) =
            lowest_supported.filter(|lowest| (current + 2..=target).contains(lowest))
        {
            steps.push(Step {
                includes_pools: true,
                ..step("", format!("1.{lowest}"))
            });
            first = lowest;
        } else {
            // In GKE, a minor version stands for its latest patch, which may be ahead of the control plane.
            let is_exact = pools_match_control_plane(self.provider)
                || (self.provider == Provider::Gke && first == current);
            let version = if is_exact {
                self.control_plane.requested.clone()
            } else {
                format!("1.{first}")
            };
            steps.extend(pools(first, &version));
        }
        for next in first + 1..=target {
            steps.push(step("", format!("1.{next}")));
            if !self.upgrades_together {
                steps.extend(pools(next, &format!("1.{next}")));
            }
        }
        Some(steps)
    }
}
