//! Per-template cooldown: nine times the last planning time, at most 500 ms. Without it, each Work status update of a template
//! in hundreds of clusters would trigger a full reconcile.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::index::TemplateKey;

/// The cooldown as a multiple of the planning time.
const SHARE: u32 = 9;
/// Shorter cooldowns are skipped, so most templates never have one.
const LEAST: Duration = Duration::from_millis(10);
const MOST: Duration = Duration::from_millis(500);

/// The end of each template's cooldown.
#[derive(Default)]
pub struct Rests(Mutex<HashMap<TemplateKey, Instant>>);

impl Rests {
    /// Starts a template's cooldown after planning that took `took`.
    pub fn note(&self, key: &TemplateKey, took: Duration) {
        let rest = took.saturating_mul(SHARE).min(MOST);
        if rest >= LEAST {
            let now = Instant::now();
            let mut rests = self.0.lock();
            // Drop expired entries here, because a deleted template is never looked up again.
            rests.retain(|_, until| *until > now);
            rests.insert(key.clone(), now + rest);
        }
    }

    /// Returns the remaining cooldown of a template.
    pub fn left(&self, key: &TemplateKey) -> Option<Duration> {
        let mut rests = self.0.lock();
        let left = rests.get(key)?.saturating_duration_since(Instant::now());
        if left.is_zero() {
            rests.remove(key);
            return None;
        }
        Some(left)
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_store::{Key, Resource};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn who_takes_long_rests_long() {
        let key = Key::new(Resource::new("apps", "deployments"), Some("shop"), "web");
        let rests = Rests::default();
        let ms = Duration::from_millis;
        rests.note(&key, ms(1));
        assert_eq!(rests.left(&key), None);
        rests.note(&key, ms(10));
        assert_eq!(rests.left(&key), Some(ms(90)));
        tokio::time::advance(ms(90)).await;
        assert_eq!(rests.left(&key), None);
        rests.note(&key, Duration::from_mins(1));
        assert_eq!(rests.left(&key), Some(MOST));
        let another = Key::new(Resource::new("apps", "deployments"), Some("shop"), "api");
        tokio::time::advance(MOST).await;
        rests.note(&another, ms(10));
        assert_eq!(rests.0.lock().len(), 1, "the expired entry is dropped");
    }
}
