//! The template whose relations are resolved, and the questions that all rules ask about other templates.

use std::collections::BTreeSet;

use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::key::Key;
use jiff::Timestamp;
use serde_json::Value;

use super::source::Source;
use crate::{
    memory::TrackedBinding,
    objects::{
        binding::Claim,
        lazy::DigestKey,
        policies::{self, ClaimState},
    },
};

#[derive(Clone, Copy)]
pub struct Subject<'a> {
    pub key: &'a Key,
    pub source: &'a dyn Source,
    pub digest_key: DigestKey,
    pub now: Timestamp,
}

/// What has to lead to the next plan of a template, besides its own changes.
#[derive(Default)]
pub struct Watched {
    /// The templates whose bindings and Works it waits for.
    pub awaited: BTreeSet<Key>,
    /// The workloads whose pod labels a Service follows.
    pub selected: BTreeSet<Key>,
    /// The workloads whose rollouts its own waits for.
    pub holding: BTreeSet<Key>,
    /// The seconds after which a wait ends by itself.
    pub seconds: Option<i64>,
}

impl Watched {
    pub(super) fn within(&mut self, seconds: i64) {
        self.seconds = Some(self.seconds.map_or(seconds, |known| known.min(seconds)));
    }
}

impl Subject<'_> {
    pub(super) fn namespace(&self) -> &str {
        self.key.namespace().unwrap_or_default()
    }

    /// Returns another template. One that cannot be decoded counts as missing, and its own plan reports that.
    pub(super) fn template(&self, key: &Key) -> Option<Value> {
        self.source.template(key).ok().flatten()
    }

    /// Returns the binding of another template, in the same way.
    pub(super) fn binding(&self, key: &Key) -> Option<TrackedBinding> {
        self.source.binding_of(key).ok().flatten()
    }

    /// Returns the policy that would claim a template which has none yet.
    pub(super) fn best_match(&self, template: &TemplateInfo) -> Option<Claim> {
        policies::best_match(&self.source.policies_for(template), template)
    }

    /// Returns the policy that claims a template, or else the name of a `Lazy` one that waits for its next edit.
    pub fn claim_of(
        &self,
        template: &Value,
        info: &TemplateInfo,
        binding: Option<&TrackedBinding>,
    ) -> Result<ClaimState, String> {
        policies::activated(
            &self.source.policies_for(info),
            Some(template),
            info,
            binding.map(|binding| &binding.object),
            &self.digest_key,
        )
    }

    /// Names another template to the readers of this one, who may have no rights in its namespace.
    pub(super) fn title(&self, other: &Key) -> String {
        let kind = self
            .source
            .template_kind(other)
            .map_or("", |kind| kind.kind);
        if other.namespace().is_some() && other.namespace() != self.key.namespace() {
            return format!("a {kind} of another namespace");
        }
        format!("{kind} {}", other.name())
    }
}
