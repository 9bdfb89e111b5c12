//! Templates rest after a turn, for longer the longer it took: one that is in hundreds of clusters hears of every copy, and
//! would else be looked at as a whole for each of them.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::index::TemplateKey;

/// How many times as long as its turn a template rests.
const SHARE: u32 = 9;
/// Shorter rests are none: most templates never have any.
const LEAST: Duration = Duration::from_millis(10);
const MOST: Duration = Duration::from_millis(500);

/// Until when templates rest.
#[derive(Default)]
pub struct Rests(Mutex<HashMap<TemplateKey, Instant>>);

impl Rests {
    /// A turn took so long to decide.
    pub fn note(&self, key: &TemplateKey, took: Duration) {
        let rest = took.saturating_mul(SHARE).min(MOST);
        if rest >= LEAST {
            let now = Instant::now();
            let mut rests = self.0.lock();
            // Of one that is gone nobody asks again.
            rests.retain(|_, until| *until > now);
            rests.insert(key.clone(), now + rest);
        }
    }

    /// What is left of a template's rest.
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
        assert_eq!(rests.0.lock().len(), 1, "the first is forgotten");
    }
}
