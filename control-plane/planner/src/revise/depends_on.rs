//! Keeps the content of a cluster for which `relations::order` has found an unmet prerequisite. Scaling and suspending go on.

use evenkeel_interpreter::Interpreter;
use evenkeel_render::work;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::Revision;
use crate::{input::depends_on::order_of, memory::TrackedWork, wait::Wait};

/// How many earlier contents a Work remembers.
const MAX_EARLIER: usize = 5;

/// Returns the manifest of a Work without its metadata, and without what says how many pods run.
pub(crate) fn body(work: &TrackedWork, interpreter: &Interpreter) -> Value {
    let mut manifest = work
        .spec
        .workload
        .manifests
        .first()
        .cloned()
        .unwrap_or_default();
    if work::replicas(work).is_some() {
        // A script that fails keeps the Work from being rendered at all.
        interpreter.revise_replicas(&mut manifest, 1).ok();
    }
    if let Some(Value::Object(spec)) = manifest.get_mut("spec") {
        spec.retain(|field, _| field != "suspend" && field != "paused");
    }
    if let Some(fields) = manifest.as_object_mut() {
        fields.remove("metadata");
    }
    manifest
}

pub(crate) fn digest(body: &Value) -> String {
    let mut first = [0; 8];
    first.copy_from_slice(&Sha256::digest(body.to_string())[..8]);
    format!("{:016x}", u64::from_be_bytes(first))
}

impl Revision<'_> {
    /// Returns the Work that a cluster may have, given the `next` that it is due.
    pub(super) fn in_order(
        &self,
        cluster: &str,
        mut next: TrackedWork,
    ) -> Result<TrackedWork, Wait> {
        let prerequisite = self.facts.snapshot.order.prerequisites.get(cluster);
        let Some(current) = self.facts.snapshot.works.get(cluster) else {
            return match prerequisite {
                Some(prerequisite) => Err(Wait::Prerequisite(prerequisite.clone())),
                None => Ok(next),
            };
        };
        if prerequisite.is_some() {
            return Ok(self.with_content_of(current, &next));
        }
        if current.spec != next.spec
            && order_of(self.binding).is_some_and(|order| !order.depends_on.is_empty())
        {
            let [before, after] =
                [current, &next].map(|work| digest(&body(work, &self.facts.snapshot.interpreter)));
            let earlier = &mut next.memory.earlier_contents;
            match earlier.iter().position(|known| *known == after) {
                // The content that is rolled back has to wait again.
                Some(position) => earlier.truncate(position),
                None if before != after => earlier.push(before),
                None => {}
            }
            earlier.drain(..earlier.len().saturating_sub(MAX_EARLIER));
        }
        Ok(next)
    }
}
