//! Builds a Work that belongs to no binding.

use std::collections::BTreeMap;

use evenkeel_render::{
    overrides::{self, AppliedOverrides},
    work::{derived_id, with_tracking_metadata},
};
use evenkeel_shared::{
    names, well_known,
    work::{WorkSpec, WorkloadTemplate},
};
use serde_json::Value;

use crate::memory::TrackedWork;

pub(crate) struct Standalone<'a> {
    /// The name of the Work.
    pub name: &'a str,
    /// The text from which, with the cluster, its permanent ID is derived.
    pub id_seed: &'a str,
    /// The metadata of the object in the control plane.
    pub metadata: &'a Value,
    pub conflict_resolution: &'a str,
}

impl Standalone<'_> {
    /// Returns the Work for a manifest. It keeps the metadata that others have given to the `current` one.
    pub(crate) fn work(
        &self,
        manifest: Value,
        applied: &AppliedOverrides,
        cluster: &str,
        current: Option<&TrackedWork>,
    ) -> TrackedWork {
        let namespace = names::execution_namespace(cluster);
        let ids = BTreeMap::from([(
            well_known::WORK_ID_LABEL.to_owned(),
            derived_id(self.id_seed, cluster),
        )]);
        let mut manifest_annotations = BTreeMap::from([(
            well_known::CONFLICT_RESOLUTION_ANNOTATION.to_owned(),
            self.conflict_resolution.to_owned(),
        )]);

        let mut work = current.cloned().unwrap_or_default();
        work.status = None;
        let metadata = &mut work.metadata;
        metadata.name = Some(self.name.to_owned());
        metadata.namespace = Some(namespace.clone());
        metadata.labels.get_or_insert_default().extend(ids.clone());
        let annotations = metadata.annotations.get_or_insert_default();
        annotations.extend(manifest_annotations.clone());
        annotations.retain(|key, _| !overrides::APPLIED_ANNOTATIONS.contains(&key.as_str()));
        annotations.extend(overrides::applied_annotations(applied));
        let finalizers = metadata.finalizers.get_or_insert_default();
        if !finalizers
            .iter()
            .any(|name| name == well_known::EXECUTION_FINALIZER)
        {
            finalizers.push(well_known::EXECUTION_FINALIZER.to_owned());
        }
        manifest_annotations.insert(well_known::WORK_NAMESPACE_ANNOTATION.to_owned(), namespace);
        manifest_annotations.insert(
            well_known::WORK_NAME_ANNOTATION.to_owned(),
            self.name.to_owned(),
        );
        work.object.spec = WorkSpec {
            workload: WorkloadTemplate {
                manifests: vec![with_tracking_metadata(
                    manifest,
                    self.metadata,
                    ids,
                    manifest_annotations,
                )],
            },
            ..WorkSpec::default()
        };
        work
    }
}
