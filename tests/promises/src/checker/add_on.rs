//! Promise 4: an add-on stays in every cluster, through drains and failures.

use super::{Checker, Rule, is_obstructing};
use crate::history::{Cluster, Setting, add_on::NAME};

impl Checker {
    /// No history deletes the add-on, or removes a cluster on purpose.
    pub(super) fn report_deleted_add_on(&mut self, cluster: Cluster) {
        let message = format!("is deleted in {cluster}");
        self.report(Rule::AddOnMissing, NAME, Some(cluster), message);
    }

    pub(super) fn check_add_on_is_everywhere(&mut self) {
        if !self.setup.has(Setting::AddOn) {
            return;
        }
        let intent = self.intent.now();
        let lacks_it = |cluster: &Cluster| {
            !intent.cut_off.contains(cluster)
                && !is_obstructing(intent, *cluster)
                && self.held(*cluster).live(NAME).is_none()
        };
        if let Some(cluster) = self.setup.clusters().find(lacks_it) {
            let message = format!("is not in {cluster}");
            self.report(Rule::AddOnMissing, NAME, Some(cluster), message);
        }
    }
}
