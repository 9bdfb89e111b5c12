//! Per-template cooldown: nine times the last planning time, at most 500 ms. Without it, each Work status update of a template
//! in hundreds of clusters would trigger a full reconcile.
//!
//! A script that exceeds a limit starts a cooldown of its whole kind, so that many such templates cannot occupy the controller.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::inputs::index::TemplateKey;

/// The cooldown as a multiple of the planning time.
const COOLDOWN_FACTOR: u32 = 9;
/// Shorter cooldowns are skipped, so most templates never have one.
const MIN_COOLDOWN: Duration = Duration::from_millis(10);
const MAX_COOLDOWN: Duration = Duration::from_millis(500);

/// The end of each template's cooldown.
#[derive(Default)]
pub(crate) struct Cooldowns(Mutex<HashMap<TemplateKey, Instant>>);

/// Returns the key that stands for a template's kind. No template has an empty name.
fn kind_key(key: &TemplateKey) -> TemplateKey {
    TemplateKey::new(key.resource.clone(), None, "")
}

impl Cooldowns {
    /// Starts a template's cooldown after planning that took `took`.
    pub(super) fn start(&self, key: &TemplateKey, took: Duration) {
        let cooldown = took.saturating_mul(COOLDOWN_FACTOR).min(MAX_COOLDOWN);
        if cooldown >= MIN_COOLDOWN {
            let now = Instant::now();
            let mut cooldowns = self.0.lock();
            // Drop expired entries here, because a deleted template is never looked up again.
            cooldowns.retain(|_, until| *until > now);
            cooldowns.insert(key.clone(), now + cooldown);
        }
    }

    /// Returns the remaining cooldown of a template.
    pub(super) fn remaining(&self, key: &TemplateKey) -> Option<Duration> {
        self.remaining_of(key)
            .or_else(|| self.remaining_of(&kind_key(key)))
    }

    /// Starts the cooldown of all templates of a template's kind.
    pub(crate) fn start_for_kind(&self, key: &TemplateKey, took: Duration) {
        self.start(&kind_key(key), took);
    }

    fn remaining_of(&self, key: &TemplateKey) -> Option<Duration> {
        let mut cooldowns = self.0.lock();
        let remaining = cooldowns
            .get(key)?
            .saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            cooldowns.remove(key);
            return None;
        }
        Some(remaining)
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_store::{Key, Resource};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn cooldown_grows_with_the_planning_time() {
        let key = Key::new(Resource::new("apps", "deployments"), Some("shop"), "web");
        let cooldowns = Cooldowns::default();
        let ms = Duration::from_millis;
        cooldowns.start(&key, ms(1));
        assert_eq!(cooldowns.remaining(&key), None);
        cooldowns.start(&key, ms(10));
        assert_eq!(cooldowns.remaining(&key), Some(ms(90)));
        tokio::time::advance(ms(90)).await;
        assert_eq!(cooldowns.remaining(&key), None);
        cooldowns.start(&key, Duration::from_mins(1));
        assert_eq!(cooldowns.remaining(&key), Some(MAX_COOLDOWN));
        let another = Key::new(Resource::new("apps", "deployments"), Some("shop"), "api");
        tokio::time::advance(MAX_COOLDOWN).await;
        cooldowns.start(&another, ms(10));
        assert_eq!(cooldowns.0.lock().len(), 1, "the expired entry is dropped");
    }
}
