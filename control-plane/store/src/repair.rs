//! The record of the damage that a running store has found, and has repaired from memory.

use std::{fmt, sync::Arc};

use parking_lot::Mutex;

/// The most objects that a repair names.
const MAX_NAMED: usize = 10;

/// One repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repair {
    /// The objects whose stored values were damaged. It is empty if only the file's own structure or its free space was.
    pub objects: Vec<String>,
}

impl Repair {
    pub(crate) fn of(objects: Vec<String>) -> Self {
        Self { objects }
    }
}

impl fmt::Display for Repair {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = &self.objects[..self.objects.len().min(MAX_NAMED)];
        match self.objects.len() - named.len() {
            _ if named.is_empty() => write!(formatter, "a page that names no object"),
            0 => write!(formatter, "{}", named.join(", ")),
            more => write!(formatter, "{} and {more} more", named.join(", ")),
        }
    }
}

/// The number of repairs since the store was opened, and the last one. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Repairs(Arc<Mutex<(u64, Option<Repair>)>>);

impl Repairs {
    pub(crate) fn record(&self, repair: Repair) {
        tracing::error!(damaged = %repair, "the stored data was damaged, and has been repaired from memory");
        let mut repairs = self.0.lock();
        *repairs = (repairs.0 + 1, Some(repair));
    }

    pub fn count(&self) -> u64 {
        self.0.lock().0
    }

    pub fn last(&self) -> Option<Repair> {
        self.0.lock().1.clone()
    }
}
