//! Takes observations into the checker's view of the fleet, and has each change checked.

use std::{collections::BTreeSet, hash::Hash as _};

use serde_json::Value;

use super::{
    Checker, Rule,
    world::{Binding, Copy, Warning, items, text},
};
use crate::{
    fleet::Observation,
    history::{Behaviour, Cluster, app::Kind},
    kubelet::{Phase, Pod},
};

impl Checker {
    pub fn observe(&mut self, observation: &Observation) {
        let Observation {
            cluster,
            resource,
            object,
            is_deleted,
        } = observation;
        if *resource == crate::fleet::WRITES {
            self.check_write_at_restart(text(object));
            return self
                .reported
                .writes
                .entry(text(object).to_owned())
                .or_default()
                .push(self.now);
        }
        let metadata = &object["metadata"];
        (
            self.now,
            cluster.map(|cluster| cluster.0),
            &metadata["uid"],
            &metadata["resourceVersion"],
        )
            .hash(&mut self.digest);
        let (name, current) = (text(&metadata["name"]), (!is_deleted).then_some(object));
        let kind = Kind::ALL
            .into_iter()
            .find(|kind| kind.plural() == *resource);
        match (*cluster, *resource, kind) {
            (Some(cluster), _, Some(kind)) => self.observe_copy(cluster, kind, name, current),
            (Some(cluster), "pods", _) => self.observe_pod(cluster, object, *is_deleted),
            (Some(cluster), "trainings", _) => self.observe_training(cluster, object, *is_deleted),
            (Some(cluster), "endpointslices", _) => self.observe_slice(cluster, name, current),
            (Some(cluster), "ingresses" | "httproutes", _) => {
                self.observe_route(cluster, name, current);
            }
            (Some(cluster), ..) => self.observe_object(cluster, resource, object, *is_deleted),
            (None, "clusters", _) => self.observe_cluster(name, object),
            (None, "resourcebindings", _) => self.observe_binding(name, object, *is_deleted),
            (None, "stagedrollouts", _) => self.observe_rollout(name, object, *is_deleted),
            (None, "globalendpoints", _) => self.observe_endpoint(name, current),
            (None, crate::fleet::RECORDS, _) => self.observe_records(object),
            (None, "fleetupgrades", _) => self.observe_upgrade(current),
            (None, crate::cloud::REQUESTS, _) => self.check_cloud_request(object),
            (None, "federatedhpas", _) => {
                self.reported.autoscalers.remove(name);
                (self.reported.autoscalers)
                    .extend(current.map(|object| (name.to_owned(), object.clone())));
            }
            (None, ..) if object["type"] == "Warning" && !is_deleted => {
                let (about, message) = (
                    text(&object["involvedObject"]["name"]),
                    text(&object["message"]),
                );
                self.reported.warnings.push(Warning {
                    at: self.now,
                    object: about.to_owned(),
                    reason: text(&object["reason"]).to_owned(),
                    message: message.to_owned(),
                });
            }
            (None, ..) => {}
        }
    }

    fn observe_copy(&mut self, cluster: Cluster, kind: Kind, app: &str, object: Option<&Value>) {
        let before = self.members[cluster.0].copies.remove(app);
        let after = object.map(|object| {
            let same = before
                .as_ref()
                .filter(|before| *before.uid() == object["metadata"]["uid"]);
            Copy::of(kind, object, self.now, same)
        });
        self.members[cluster.0]
            .copies
            .extend(after.clone().map(|after| (app.to_owned(), after)));
        let [before, after] = [before, after].map(|copy| copy.filter(|copy| !copy.is_terminating));
        let held = &mut self.members[cluster.0];
        held.images.extend(
            after
                .as_ref()
                .map(|copy| (app.to_owned(), copy.image.version)),
        );
        let replicas = after.as_ref().map_or(0, |copy| copy.replicas);
        (held.replicas.entry(app.to_owned()).or_default()).set(self.now, replicas);
        held.record_proof(app, self.now);
        let essence = |copy: &Option<Copy>| {
            copy.as_ref().map(|Copy { object, .. }| {
                let metadata = &object["metadata"];
                [
                    &metadata["uid"],
                    &metadata["labels"],
                    &metadata["annotations"]["note"],
                    &object["spec"],
                ]
                .map(Value::clone)
            })
        };
        if essence(&before) != essence(&after) {
            self.changed.insert(app.to_owned(), self.now);
            self.note(match &after {
                Some(copy) => format!("{cluster} has {app}: {} of {}", copy.replicas, copy.image),
                None => format!("{cluster} deletes {app}"),
            });
            self.check_copy_change(cluster, app, before.as_ref(), after.as_ref());
            if replicas == 0 && before.is_some_and(|copy| copy.replicas > 0) {
                self.check_no_request_is_lost(cluster, app, "its pods");
            }
        }
    }

    fn observe_pod(&mut self, cluster: Cluster, object: &Value, is_deleted: bool) {
        let Some(pod) = Pod::of(object) else { return };
        let (held, uid, app) = (
            &mut self.members[cluster.0],
            object["metadata"]["uid"].to_string(),
            pod.app.clone(),
        );
        let before = held.pods.remove(&uid);
        let has_started =
            !is_deleted && pod.runs() && before.as_ref().is_none_or(|before| before.node.is_none());
        if pod.phase == Some(Phase::Succeeded)
            && before.is_none_or(|before| before.phase != pod.phase)
        {
            held.succeeded
                .entry(app.clone())
                .or_default()
                .push(self.now);
        }
        if object["status"]["conditions"][0]["reason"] == "Unschedulable" {
            held.unschedulable.insert(app.clone());
        }
        held.pods.extend((!is_deleted).then_some((uid, pod)));
        let (before, serving) = (held.serving(&app), held.count_pods(&app, Pod::serves));
        held.serving
            .entry(app.clone())
            .or_default()
            .set(self.now, serving);
        held.record_proof(&app, self.now);
        let total = self.members.iter().map(|held| held.serving(&app)).sum();
        (self.serving.entry(app.clone()).or_default()).set(self.now, total);
        self.changed.insert(app.clone(), self.now);
        if before != serving {
            self.observe_answering(&app);
            // Pods come and go in bursts, of which the end is enough.
            let line = format!("{cluster} serves {app} with ");
            let earlier = format!("{:>5} s  {line}", self.now);
            self.log.retain(|other| !other.starts_with(&earlier));
            self.note(format!("{line}{serving}"));
        }
        if has_started {
            self.check_pod_start(cluster, &app);
        }
    }

    fn observe_object(
        &mut self,
        cluster: Cluster,
        resource: &'static str,
        object: &Value,
        is_deleted: bool,
    ) {
        let key = (resource, text(&object["metadata"]["name"]).to_owned());
        let (before, mut writes) = self.members[cluster.0]
            .objects
            .remove(&key)
            .unwrap_or_default();
        if let Some(app) = object["metadata"]["labels"]["app"].as_str() {
            if before.is_null() || is_deleted {
                if is_deleted {
                    self.note(format!("{cluster} deletes {resource}/{}", key.1));
                }
                self.changed.insert(app.to_owned(), self.now);
            }
            let is_going = is_deleted || !object["metadata"]["deletionTimestamp"].is_null();
            if resource == "persistentvolumeclaims" && is_going {
                self.check_claim_deletion(
                    cluster,
                    app,
                    &key.1,
                    writes.first().copied().unwrap_or(self.now),
                );
            }
            if resource == "configmaps" && !before.is_null() && before["data"] != object["data"] {
                self.check_config_change(cluster, app, object);
            }
            let is_fought_over = resource == "serviceaccounts"
                && self.intent.ever(0, |intent| {
                    intent.behaves(cluster, Behaviour::AddsPullSecret)
                });
            if self.is_restarting && !is_fought_over {
                self.report(
                    Rule::RestartChangesMember,
                    app,
                    Some(cluster),
                    format!("has {resource}/{} written in {cluster}", key.1),
                );
            }
        }
        if resource == "secrets" && !before.is_null() && before["data"] != object["data"] {
            self.check_secret_change(cluster, object);
        }
        writes.push(self.now);
        let service = (resource == "services").then(|| key.1.clone());
        if !is_deleted {
            self.members[cluster.0]
                .objects
                .insert(key, (object.clone(), writes));
        }
        if let Some(app) = service {
            if is_deleted {
                self.check_no_request_is_lost(cluster, &app, "its Service");
            }
            self.observe_answering(&app);
        }
    }

    fn observe_cluster(&mut self, name: &str, object: &Value) {
        let Some(cluster) = Cluster::named(name) else {
            return;
        };
        let is_ready = items(&object["status"]["conditions"])
            .any(|one| one["type"] == "Ready" && one["status"] == "True");
        let mut ready: BTreeSet<_> = self.reported.ready.now().clone();
        if if is_ready {
            ready.insert(cluster)
        } else {
            ready.remove(&cluster)
        } {
            self.note(format!(
                "{cluster} is {}Ready",
                if is_ready { "" } else { "not " }
            ));
            self.reported.ready.push(self.now, ready);
            self.disturbed = self.now;
        }
    }

    fn observe_binding(&mut self, name: &str, object: &Value, is_deleted: bool) {
        let before = self.reported.bindings.remove(name).unwrap_or_default();
        let after = if is_deleted {
            Binding::default()
        } else {
            Binding::of(object)
        };
        self.reported
            .bindings
            .extend((!is_deleted).then(|| (name.to_owned(), after.clone())));
        let app = text(&object["spec"]["resource"]["name"]);
        if self
            .written(app)
            .is_none_or(|written| written.app.binding_name() != name)
        {
            return;
        }
        let is_routine = |complaint: &str| {
            ["Work not created", "the agent"]
                .iter()
                .any(|text| complaint.contains(text))
        };
        for complaint in after
            .complaints
            .iter()
            .filter(|one| !before.complaints.contains(one) && !is_routine(one))
        {
            self.note(format!("the binding of {app} says {complaint}"));
        }
        if (&before.clusters, &before.evictions) != (&after.clusters, &after.evictions) {
            let evictions: Vec<_> = after
                .evictions
                .iter()
                .map(|(cluster, (why, _))| format!(", leaving {cluster} ({why})"))
                .collect();
            self.note(format!(
                "the binding of {app} has {:?}{}",
                after.clusters,
                evictions.concat()
            ));
            self.changed.insert(app.to_owned(), self.now);
            self.moves.entry(app.to_owned()).or_default().push(self.now);
            if before.evictions.is_empty() {
                self.placed_before_move
                    .insert(app.to_owned(), before.clusters.values().sum());
            }
            self.check_binding_change(app, &before, &after);
        }
    }

    fn observe_rollout(&mut self, name: &str, object: &Value, is_deleted: bool) {
        let (app, status) = (text(&object["spec"]["resource"]["name"]), &object["status"]);
        // A rollout excuses waits, so it counts only if a user has asked for one.
        if !self.was_ever(app, |written| written.app.policy.strategy.is_some()) {
            return;
        }
        let before = self.reported.rollouts.remove(name).unwrap_or_default();
        self.reported
            .rollouts
            .extend((!is_deleted).then(|| (name.to_owned(), status.clone())));
        if ["phase", "revision", "stage", "message"]
            .iter()
            .any(|field| before[field] != status[field])
        {
            self.note(format!(
                "revision {} of {app} is {}: {}",
                status["revision"],
                text(&status["phase"]),
                text(&status["message"])
            ));
            self.changed.insert(app.to_owned(), self.now);
        }
    }
}
