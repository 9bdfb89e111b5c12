//! Counts the devices that dynamic resource allocation supplies, and adds them to the allocatable resources of their nodes.
//!
//! Each DeviceClass is the resource `deviceclass.resource.kubernetes.io/CLASS`, and also its `extendedResourceName`, as for Kubernetes'
//! scheduler. A member without a DeviceClass gets no watch of slices or claims.

mod selector;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use evenkeel_shared::{
    capacity::{DEVICE_CLASS_PREFIX, MAX_DEVICE_CLASSES},
    cluster::ResourceList,
    quantity::Quantity,
};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::watch;

use self::selector::Selectors;
use super::{cache::NodePodCache, capacity::CapacityInputs, watchers::DiscoveryState};
use crate::{
    client::{ApiClient, RequestError},
    metrics::Metrics,
    watcher::{Event, Sink, WatchTarget, list_and_watch},
};

const API_VERSION: &str = "resource.k8s.io/v1";
/// Marks the claim that the scheduler has made for a pod's extended resources.
const EXTENDED_CLAIM_ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";

/// The driver, the pool and the name of a device.
type DeviceId = [String; 3];
/// What is kept of the objects of one kind, by namespace and name.
type Parts<T> = BTreeMap<String, T>;

struct Device {
    id: DeviceId,
    node: String,
    classes: Vec<String>,
}

struct Allocation {
    devices: Vec<DeviceId>,
    /// Whether a pod requests these devices as an extended resource, and so is counted with them.
    is_requested: bool,
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the devices of a slice that belong to one node, and that new pods can get.
fn devices_of(slice: &Value, selectors: &Selectors) -> Vec<Device> {
    let spec = &slice["spec"];
    let driver = text(&spec["driver"]);
    let mut devices = Vec::new();
    for device in items(&spec["devices"]) {
        let is_tainted = items(&device["taints"]).any(|taint| taint["effect"] != "None");
        let node = spec["nodeName"].as_str().or(device["nodeName"].as_str());
        if let Some(node) = node
            && !is_tainted
        {
            devices.push(Device {
                id: [
                    driver.clone(),
                    text(&spec["pool"]["name"]),
                    text(&device["name"]),
                ],
                node: node.to_owned(),
                classes: selectors.classes_of(&driver, device),
            });
        }
    }
    devices
}

fn allocation_of(claim: &Value) -> Allocation {
    let results = items(&claim["status"]["allocation"]["devices"]["results"]);
    Allocation {
        devices: results
            .filter(|result| result["adminAccess"] != true)
            .map(|result| ["driver", "pool", "device"].map(|field| text(&result[field])))
            .collect(),
        is_requested: claim["metadata"]["annotations"][EXTENDED_CLAIM_ANNOTATION] == "true",
    }
}

/// Returns the resources that the devices add to each node. `classes` has the extended resource of each, which may be empty.
fn count(
    classes: &BTreeMap<String, String>,
    slices: &Parts<Vec<Device>>,
    claims: &Parts<Allocation>,
) -> HashMap<String, ResourceList> {
    let mut is_requested = HashMap::new();
    for claim in claims.values() {
        is_requested.extend(claim.devices.iter().map(|id| (id, claim.is_requested)));
    }
    let mut nodes = HashMap::<String, ResourceList>::new();
    // While a driver replaces the slices of a pool, two of them have a device.
    let mut seen = HashSet::new();
    for device in slices.values().flatten() {
        let allocation = is_requested.get(&device.id);
        if !seen.insert(&device.id) || allocation == Some(&false) {
            continue;
        }
        let mut resources = BTreeSet::new();
        for class in &device.classes {
            if allocation.is_none() {
                resources.insert(format!("{DEVICE_CLASS_PREFIX}{class}"));
            }
            resources.extend(classes.get(class).filter(|name| !name.is_empty()).cloned());
        }
        let amounts = nodes.entry(device.node.clone()).or_default();
        for resource in resources {
            *amounts.entry(resource).or_default() += Quantity::from_units(1);
        }
    }
    nodes
}

/// Keeps a part of each object of one kind in a channel.
struct PartSink<T, F> {
    parts: watch::Sender<Parts<T>>,
    read: F,
    /// The objects of a list that is not complete yet.
    listed: Parts<T>,
    has_warned: bool,
}

impl<T: Send + Sync, F: Fn(&Value) -> T + Send> Sink<Value> for PartSink<T, F> {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<Value>) {
        let key = |object: &Value| match object["metadata"]["namespace"].as_str() {
            Some(namespace) => format!("{namespace}/{}", text(&object["metadata"]["name"])),
            None => text(&object["metadata"]["name"]),
        };
        match event {
            Event::Restart => self.listed.clear(),
            Event::Listed(object) => {
                self.listed.insert(key(&object), (self.read)(&object));
            }
            Event::Synced => {
                self.parts.send_replace(std::mem::take(&mut self.listed));
            }
            Event::Changed(object) => {
                let part = (self.read)(&object);
                self.parts.send_modify(|parts| {
                    parts.insert(key(&object), part);
                });
            }
            Event::Deleted(object) => self.parts.send_modify(|parts| {
                parts.remove(&key(&object));
            }),
        }
    }

    fn trouble(&mut self, failure: &RequestError) {
        if failure.code() != Some(403) {
            tracing::debug!(error = %failure, "failed to watch devices in the member cluster");
        } else if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                "the role for the member cluster may not list and watch DeviceClasses, ResourceSlices and ResourceClaims, so their devices are not counted"
            );
        }
    }
}

pub(crate) struct DeviceCounter {
    pub member: ApiClient,
    pub metrics: Metrics,
    pub cache: Arc<Mutex<NodePodCache>>,
    pub capacity: Arc<CapacityInputs>,
}

impl DeviceCounter {
    /// Returns a channel with a part of each object of a resource, and the future that keeps it current.
    fn follow<T: Send + Sync, F: Fn(&Value) -> T + Send>(
        &self,
        plural: &str,
        read: F,
    ) -> (
        watch::Receiver<Parts<T>>,
        impl Future<Output = ()> + use<T, F>,
    ) {
        let (parts, receiver) = watch::channel(Parts::new());
        let target = WatchTarget {
            path: format!("/apis/{API_VERSION}/{plural}"),
            selector: String::new(),
        };
        let sink = PartSink {
            parts,
            read,
            listed: Parts::new(),
            has_warned: false,
        };
        let client = self.member.client().clone();
        let watching = list_and_watch(client, target, self.metrics.clone(), sink);
        (receiver, watching)
    }

    /// Counts the member's devices until the task is aborted.
    pub(crate) async fn run(self, mut discovery: watch::Receiver<DiscoveryState>) {
        let is_served =
            |state: &DiscoveryState| state.catalogue.find(API_VERSION, "DeviceClass").is_some();
        if discovery.wait_for(is_served).await.is_err() {
            return;
        }
        let (mut classes, watching) = self.follow("deviceclasses", |class| class["spec"].clone());
        let counting = async {
            loop {
                // The attributes of devices are not kept, so another class needs a new list of the slices.
                let current = classes.borrow_and_update().clone();
                tokio::select! {
                    _ = classes.wait_for(|next| *next != current) => {}
                    () = self.count_for(&current) => {}
                }
            }
        };
        tokio::join!(watching, counting);
    }

    async fn count_for(&self, classes: &Parts<Value>) {
        if classes.is_empty() {
            self.cache.lock().set_devices(HashMap::new());
            self.capacity.device_classes.lock().clear();
            return std::future::pending().await;
        }
        let selectors = Selectors::new(classes.iter());
        let (mut slices, watching_slices) =
            self.follow("resourceslices", move |slice| devices_of(slice, &selectors));
        let (mut claims, watching_claims) = self.follow("resourceclaims", allocation_of);
        let counting = async {
            // Before both lists are complete, allocated devices would pass for free ones.
            let _ = tokio::join!(slices.changed(), claims.changed());
            loop {
                self.publish(
                    classes,
                    &slices.borrow_and_update(),
                    &claims.borrow_and_update(),
                );
                tokio::select! {
                    _ = slices.changed() => {}
                    _ = claims.changed() => {}
                }
            }
        };
        tokio::join!(watching_slices, watching_claims, counting);
    }

    fn publish(
        &self,
        classes: &Parts<Value>,
        slices: &Parts<Vec<Device>>,
        claims: &Parts<Allocation>,
    ) {
        let devices = slices.values().flatten();
        let supplied: BTreeSet<_> = devices.flat_map(|device| &device.classes).collect();
        let names: BTreeMap<_, _> = supplied
            .into_iter()
            .take(MAX_DEVICE_CLASSES)
            .map(|class| (class.clone(), text(&classes[class]["extendedResourceName"])))
            .collect();
        self.cache.lock().set_devices(count(&names, slices, claims));
        *self.capacity.device_classes.lock() = names;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_allocated_device_is_left_only_for_the_resource_that_its_pod_requests() {
        let specs = Parts::from([("gpu".to_owned(), json!({}))]);
        let devices = json!([{"name": "a"}, {"name": "b"}, {"name": "c"}, {"name": "d", "taints": [{"effect": "NoSchedule"}]}]);
        let slice = json!({"spec": {"driver": "x.io", "nodeName": "n", "pool": {"name": "p"}, "devices": devices}});
        let slices = Parts::from([(
            String::new(),
            devices_of(&slice, &Selectors::new(specs.iter())),
        )]);
        let claims = [("a", "true"), ("b", "false")].map(|(device, is_extended)| {
            let claim = json!({
                "metadata": {"annotations": {EXTENDED_CLAIM_ANNOTATION: is_extended}},
                "status": {"allocation": {"devices": {"results": [{"driver": "x.io", "pool": "p", "device": device}]}}},
            });
            (device.to_owned(), allocation_of(&claim))
        });
        let classes = BTreeMap::from([("gpu".to_owned(), "x.io/gpu".to_owned())]);
        assert_eq!(
            json!(count(&classes, &slices, &claims.into())),
            json!({"n": {"x.io/gpu": "2", "deviceclass.resource.kubernetes.io/gpu": "1"}})
        );
    }
}
