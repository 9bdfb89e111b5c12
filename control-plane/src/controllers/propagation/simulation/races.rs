//! Says which preemptions of a simulation may end otherwise, because that depends on who comes first.

use std::collections::{BTreeMap, BTreeSet};

use crate::controllers::propagation::inputs::index::TemplateKey;

const FOR_VICTIMS: &str = "Another workload of the same priority preempts too. The one that is scheduled first chooses its victims \
    first, so the clusters may differ.";
const FOR_CAPACITY: &str = "Pending pods may take the capacity that a preemption frees. The preemptor then looks for further victims, so \
    the clusters may differ.";

#[derive(Default)]
pub(super) struct Races {
    /// The preemptors by priority.
    rivals: BTreeMap<i32, BTreeSet<TemplateKey>>,
    /// The preemptors by the clusters of their victims.
    preemptors: BTreeMap<String, BTreeSet<TemplateKey>>,
    pending: BTreeSet<(TemplateKey, String)>,
}

impl Races {
    /// Records that a preemptor has a victim in a cluster.
    pub fn record_victim(&mut self, preemptor: &TemplateKey, priority: i32, cluster: &str) {
        (self.rivals.entry(priority).or_default()).insert(preemptor.clone());
        (self.preemptors.entry(cluster.to_owned()).or_default()).insert(preemptor.clone());
    }

    /// Records the clusters in which a workload gets more replicas than fit, whatever is reserved for a preemptor.
    pub fn record_pending(&mut self, key: &TemplateKey, clusters: Vec<String>) {
        (self.pending).extend(clusters.into_iter().map(|cluster| (key.clone(), cluster)));
    }

    /// Returns a sentence for each side of each race.
    pub fn caveats(&self) -> BTreeSet<(TemplateKey, &'static str)> {
        let rivals = self.rivals.values().filter(|rivals| rivals.len() > 1);
        let mut caveats: BTreeSet<_> =
            (rivals.flatten().map(|key| (key.clone(), FOR_VICTIMS))).collect();
        for (key, cluster) in &self.pending {
            let preemptors = self.preemptors.get(cluster).into_iter().flatten();
            for preemptor in preemptors.filter(|other| *other != key) {
                caveats.extend([key, preemptor].map(|side| (side.clone(), FOR_CAPACITY)));
            }
        }
        caveats
    }
}
