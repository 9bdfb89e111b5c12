//! Promise 15: an accident in the control plane takes nothing back in a member, deletes nothing there and starts no second writer.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Checker, Rule, world::text};
use crate::history::{Cluster, accident::Accident, app::Mode, intent::Written};

/// The delivered objects of all members, by their cluster and their kind, namespace and name.
pub type Delivered = BTreeMap<(Cluster, String), Value>;

/// Returns what tells one delivery of an object from the next. Only an agent changes it.
fn delivery(object: &Value) -> [&Value; 2] {
    [
        &object["metadata"]["uid"],
        &object["metadata"]["annotations"]["work.evenkeel.io/applied"],
    ]
}

fn content(object: &Value) -> [&Value; 4] {
    let metadata = &object["metadata"];
    [
        &metadata["uid"],
        &metadata["deletionTimestamp"],
        &object["spec"],
        &object["data"],
    ]
}

impl Checker {
    pub fn begin_accident(&mut self, accident: Accident) {
        self.trainings.may_be_forgotten = matches!(
            accident,
            Accident::Restore(_)
                | Accident::Rewind(_)
                | Accident::LostStore
                | Accident::MembersRestored(_)
        );
        self.note(format!("* The control plane has the accident {accident:?}"));
    }

    /// Compares the members with what they had `before` an accident. After a restore, what they had at the `backup` already may
    /// change, because the restored store goes on from there.
    pub fn check_unchanged(
        &mut self,
        backup: Option<&Delivered>,
        before: &Delivered,
        now: &Delivered,
    ) {
        for (key @ (cluster, name), object) in before {
            let is_known = backup
                .and_then(|all| all.get(key))
                .is_some_and(|old| delivery(old) == delivery(object));
            let after = now.get(key);
            if !is_known
                && object["metadata"]["deletionTimestamp"].is_null()
                && after.map(content) != Some(content(object))
            {
                let how = if after.is_some() {
                    "changed"
                } else {
                    "deleted"
                };
                let subject = text(&object["metadata"]["name"]);
                self.report(
                    Rule::AccidentReachedMember,
                    subject,
                    None,
                    format!("is {how} in {cluster}, as {name}"),
                );
            }
        }
    }

    /// Checks that no single writer starts beside one that the members had `before` an accident.
    pub fn check_new_writers(
        &mut self,
        backup: Option<&Delivered>,
        before: &Delivered,
        now: &Delivered,
    ) {
        for ((cluster, name), object) in now.iter().filter(|(key, _)| !before.contains_key(key)) {
            let app = text(&object["metadata"]["name"]);
            let is_single_writer = object["spec"]["replicas"].as_i64() > Some(0)
                && (self.intent.now().apps.get(app)).is_some_and(|one| {
                    one.active.directly && !self.is_spread_by_autoscaler(one, name, before)
                });
            let is_unknown =
                |key: &(Cluster, String)| backup.is_none_or(|all| !all.contains_key(key));
            let rival = (before.keys())
                .find(|key| key.1 == *name && now.contains_key(key) && is_unknown(key));
            if let Some((other, _)) = rival.filter(|_| is_single_writer) {
                self.report(
                    Rule::AccidentStartedWriter,
                    app,
                    None,
                    format!("starts in {cluster}, while {other} has it"),
                );
            }
        }
    }

    /// Returns whether a FederatedHPA may give a divided application a further cluster, beside those that its binding has adopted.
    fn is_spread_by_autoscaler(&self, written: &Written, name: &str, before: &Delivered) -> bool {
        let Some(binding) = self.binding(written) else {
            return false;
        };
        let mut earlier = before.keys().filter(|key| key.1 == name);
        written.app.is_fleet_autoscaled
            && written.active.mode != Mode::Duplicated
            && earlier.all(|(cluster, _)| binding.clusters.contains_key(cluster))
    }

    /// Checks that the single writers which a restore has brought back into a member are gone again.
    pub fn check_restored_writers(&mut self, before: &Delivered, now: &Delivered) {
        for (key @ (cluster, name), object) in now {
            let app = text(&object["metadata"]["name"]);
            let is_single_writer = name.contains("/statefulsets ")
                || !self.was_ever(app, |written| !written.active.directly);
            let has_returned = object["spec"]["template"].is_object() && !before.contains_key(key);
            if has_returned
                && is_single_writer
                && self.written(app).is_some()
                && !self.intent.now().cut_off.contains(cluster)
            {
                let message = format!(
                    "is back in {cluster} after a restore of that member, and keeps running"
                );
                self.report(Rule::DeletedWriterReturned, app, None, message);
            }
        }
    }

    /// Checks that a stop has kept all Works. Karmada's agent knows no stop, and ours may see a deletion first.
    pub fn check_stopped_works(&mut self, before: &[Value], now: &[Value]) {
        let is_live = |work: &&Value| work["metadata"]["deletionTimestamp"].is_null();
        for work in before.iter().filter(is_live) {
            let metadata = &work["metadata"];
            if !now
                .iter()
                .filter(is_live)
                .any(|other| other["metadata"]["uid"] == metadata["uid"])
            {
                let message = format!(
                    "is deleted in {} during a stop",
                    text(&metadata["namespace"])
                );
                self.report(
                    Rule::DeletedDuringStop,
                    text(&metadata["name"]),
                    None,
                    message,
                );
            }
        }
    }

    /// Checks that `status` names each workload without a Work in the members that are not cut off. `works` has each Work's namespace and name.
    pub fn check_leftovers(&mut self, now: &Delivered, works: &[Value], status: &Value) {
        for ((cluster, name), object) in now
            .iter()
            .filter(|(_, one)| one["spec"]["template"].is_object())
        {
            let (metadata, marks) = (&object["metadata"], &object["metadata"]["annotations"]);
            let has_work = works.iter().any(|work| {
                work["metadata"]["name"] == marks["work.karmada.io/name"]
                    && work["metadata"]["namespace"] == marks["work.karmada.io/namespace"]
            });
            let is_named = super::world::items(&status["problems"]).any(|problem| {
                problem["name"] == metadata["name"]
                    && text(&problem["message"]).starts_with(&format!("{cluster} has"))
            });
            if marks["work.karmada.io/name"].is_string()
                && !has_work
                && !is_named
                && !self.intent.now().cut_off.contains(cluster)
            {
                let message = format!(
                    "runs in {cluster} as {name} without a Work, and status does not say so"
                );
                self.report(
                    Rule::LeftoverUnreported,
                    text(&metadata["name"]),
                    None,
                    message,
                );
            }
        }
    }
}
