//! Keeps a Service's selector in step with the pods that it is for. The module is internal.
//!
//! A rollout or a quota may keep a cluster's copy of a workload at other pod labels than its template has. If the Service's selector
//! then selects no copy there, the cluster gets an earlier selector that does. Each Work records the earlier ones.

use std::collections::BTreeMap;

use evenkeel_shared::work::Work;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Snapshot;

/// On the Work of a Service whose selector has changed: its [`Record`].
pub(super) const ANNOTATION: &str = "work.evenkeel.io/selectors";
const MAX_SELECTORS: usize = 12;
/// All annotations of an object share 256 KiB.
const MAX_RECORD_BYTES: usize = 64 << 10;

/// The pod labels of a workload.
#[derive(Clone, Debug)]
pub struct PodLabels {
    /// The workload's kind and name.
    pub workload: String,
    pub in_template: Value,
    pub by_cluster: BTreeMap<String, Value>,
}

/// The fields of a Service that refer to its pods.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Backend {
    selector: Value,
    /// The keys are as in `80/TCP`.
    target_ports: BTreeMap<String, Value>,
    /// The workload that the selector has selected, or has waited for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    workload: Option<String>,
}

/// What a Service has selected in one cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// One entry for each selector. The first is the one that the cluster is to get.
    backends: Vec<Backend>,
}

/// Returns whether the selector of a Service selects pods with these labels.
pub fn selects(selector: &Value, labels: &Value) -> bool {
    (selector.as_object()).is_some_and(|pairs| {
        !pairs.is_empty() && pairs.iter().all(|(key, value)| labels[key] == *value)
    })
}

fn port_key(port: &Value) -> String {
    format!(
        "{}/{}",
        port["port"],
        port["protocol"].as_str().unwrap_or("TCP")
    )
}

impl Backend {
    fn of(work: &Work) -> Option<Self> {
        let spec = &work.spec.workload.manifests.first()?["spec"];
        let ports = spec["ports"].as_array().into_iter().flatten();
        let target = |port: &Value| port.get("targetPort").unwrap_or(&port["port"]).clone();
        Some(Self {
            selector: spec["selector"].clone(),
            target_ports: ports.map(|port| (port_key(port), target(port))).collect(),
            workload: None,
        })
    }

    fn write_to(&self, work: &mut Work) {
        let spec = &mut work.spec.workload.manifests[0]["spec"];
        spec["selector"] = self.selector.clone();
        let ports = spec.get_mut("ports").and_then(Value::as_array_mut);
        for port in ports.into_iter().flatten().filter(|port| port.is_object()) {
            if let Some(target) = self.target_ports.get(&port_key(port)) {
                port["targetPort"] = target.clone();
            }
        }
    }

    /// Returns whether a copy lacks only labels that its template has. Those that it has may come from overrides.
    fn awaits(&self, labels: &Value, in_template: &Value) -> bool {
        (self.selector.as_object()).is_some_and(|pairs| {
            !pairs.is_empty()
                && (pairs.iter())
                    .all(|(key, value)| labels[key] == *value || in_template[key] == *value)
        })
    }

    /// Returns whether the selector leaves out a label by which `next` tells these pods from its own.
    fn is_wider(&self, next: &Self, labels: &Value) -> bool {
        (next.selector.as_object().into_iter().flatten()).any(|(key, value)| {
            self.selector[key].is_null() && labels.get(key).is_some_and(|own| own != value)
        })
    }
}

impl Record {
    pub fn of(work: &Work) -> Self {
        let stored = (work.metadata.annotations.as_ref()).and_then(|all| all.get(ANNOTATION));
        (stored.and_then(|text| serde_json::from_str(text).ok())).unwrap_or_else(|| Self {
            backends: Backend::of(work).into_iter().collect(),
        })
    }

    pub fn selectors(&self) -> impl Iterator<Item = &Value> {
        self.backends.iter().map(|one| &one.selector)
    }

    pub fn workloads(&self) -> impl Iterator<Item = &String> {
        self.backends.iter().flat_map(|one| &one.workload)
    }

    fn workload_of(&self, selector: &Value) -> Option<&String> {
        (self.backends.iter().find(|one| one.selector == *selector))?
            .workload
            .as_ref()
    }

    fn write_to(mut self, work: &mut Work) {
        self.backends.truncate(MAX_SELECTORS);
        let annotations = work.metadata.annotations.get_or_insert_default();
        annotations.remove(ANNOTATION);
        while self.backends.len() > 1 {
            let text = serde_json::to_string(&self).unwrap_or_default();
            if text.len() <= MAX_RECORD_BYTES {
                annotations.insert(ANNOTATION.to_owned(), text);
                return;
            }
            self.backends.pop();
        }
    }
}

/// What decides on the selectors of one Service.
pub(super) struct Selectors<'a> {
    /// The template's selector.
    latest: &'a Value,
    workloads: &'a [PodLabels],
    /// The different records of all Works. A cluster that has just joined, or has skipped a revision, lacks what they have.
    records: Vec<Record>,
}

impl<'a> Selectors<'a> {
    /// Returns `None` unless the template is a Service whose selector changes or has changed. Only then are there `workloads`.
    pub fn of(
        snapshot: &Snapshot<'_>,
        template: &'a Value,
        workloads: Option<&'a [PodLabels]>,
    ) -> Option<Self> {
        let (workloads, mut records) = (workloads?, Vec::new());
        for record in snapshot.works.values().map(Record::of) {
            if !records.contains(&record) {
                records.push(record);
            }
        }
        Some(Self {
            latest: &template["spec"]["selector"],
            workloads,
            records,
        })
    }

    /// Records the selector of a rendered Work. Replaces it with an earlier one if that is needed, and returns the workload that needs it.
    pub fn follow_pods(
        &self,
        work: &mut Work,
        current: Option<&Work>,
        cluster: &str,
    ) -> Option<&'a str> {
        let (next, own) = (
            Backend::of(work)?,
            current.map(Record::of).unwrap_or_default(),
        );
        let copies =
            || (self.workloads.iter()).filter_map(|one| Some((one, one.by_cluster.get(cluster)?)));
        let known = ([&own].into_iter().chain(&self.records))
            .find_map(|record| record.workload_of(&next.selector));
        let selected = (copies().filter(|(_, labels)| selects(&next.selector, labels)))
            .map(|(one, _)| &one.workload)
            .max_by_key(|workload| Some(*workload) == known);
        let (mut backends, in_use) = (
            self.backends_for(&next, &own),
            current.and_then(Backend::of),
        );
        // A user who changes only the selector, or only the labels, may mean to take the pods out of service.
        let held = copies()
            .filter(|_| selected.is_none())
            .find_map(|(one, labels)| {
                let is_behind = next.awaits(labels, &one.in_template);
                let has_returned = |to: &Backend| {
                    known == Some(&one.workload)
                        && (!to.is_wider(&next, labels)
                            || in_use
                                .as_ref()
                                .is_some_and(|used| used.selector == to.selector))
                };
                let fits =
                    |to: &Backend| selects(&to.selector, labels) && (is_behind || has_returned(to));
                Some((&one.workload, backends.iter().position(fits)?))
            });
        if let Some((_, index)) = held {
            backends[index].write_to(work);
            // The selector that is in use is the last to be forgotten.
            backends[1..=index].rotate_right(1);
        }
        let held = held.map(|(workload, _)| workload);
        backends[0].workload = selected.or(held).or(known).cloned();
        Record { backends }.write_to(work);
        held.map(String::as_str)
    }

    /// Returns `next`, the cluster's earlier backends, and the earlier ones that only other clusters have had.
    fn backends_for(&self, next: &Backend, own: &Record) -> Vec<Backend> {
        // A cluster must not get from another what the Service's own rollout still keeps from it.
        let is_latest = next.selector == *self.latest;
        let borrowed = (self.records.iter())
            .flat_map(|record| {
                (record.backends.iter())
                    .skip_while(|one| !is_latest && one.selector != next.selector)
            })
            .filter(|one| one.selector != *self.latest);
        let mut backends = vec![next.clone()];
        for backend in own.backends.iter().chain(borrowed) {
            if backends.iter().all(|one| one.selector != backend.selector) {
                backends.push(backend.clone());
            }
        }
        backends
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Gives a cluster the `selectors` one after the other, and returns the one that it has in the end.
    fn delivered(selectors: &[Value], in_template: &Value, in_cluster: &Value) -> Value {
        let workloads = [PodLabels {
            workload: "Deployment web".to_owned(),
            in_template: in_template.clone(),
            by_cluster: [("m1".to_owned(), in_cluster.clone())].into(),
        }];
        let mut current: Option<Work> = None;
        for selector in selectors {
            let mut work = Work::default();
            work.spec.workload.manifests = vec![json!({"spec": {"selector": selector}})];
            let all = Selectors {
                latest: selector,
                workloads: &workloads,
                records: Vec::new(),
            };
            all.follow_pods(&mut work, current.as_ref(), "m1");
            current = Some(work);
        }
        current.unwrap().spec.workload.manifests[0]["spec"]["selector"].clone()
    }

    #[test]
    fn a_selector_waits_only_for_labels_that_the_template_has() {
        let (old, template) = (
            json!({"v": "a", "region": "eu"}),
            json!({"v": "b", "region": "default"}),
        );
        let after = |next: &Value| delivered(&[old.clone(), next.clone()], &template, &old);
        assert_eq!(after(&json!({"v": "b", "region": "eu"})), old);
        for next in [
            json!({"v": "b", "drain": "true"}),
            json!({"v": "none"}),
            Value::Null,
        ] {
            assert_eq!(after(&next), next);
        }
    }

    #[test]
    fn a_wider_selector_does_not_return_for_pods_that_are_taken_out_of_service() {
        let (wide, live) = (
            json!({"app": "web"}),
            json!({"app": "web", "track": "live"}),
        );
        let mut work = Work::default();
        work.spec.workload.manifests = vec![json!({"spec": {"selector": wide}})];
        for track in ["live", "off"] {
            let labels = json!({"app": "web", "track": track});
            let workloads = [PodLabels {
                workload: "Deployment web".to_owned(),
                in_template: labels.clone(),
                by_cluster: [("m1".to_owned(), labels)].into(),
            }];
            let current = work.clone();
            work.spec.workload.manifests[0]["spec"]["selector"] = live.clone();
            let all = Selectors {
                latest: &live,
                workloads: &workloads,
                records: Vec::new(),
            };
            assert_eq!(all.follow_pods(&mut work, Some(&current), "m1"), None);
            assert_eq!(Record::of(&work).workloads().count(), 1);
        }
    }
}
