//! A baseline sync without a merge base. A refresh overwrites the whole config unless it has unapplied edits, and applying
//! overwrites the whole cloud state.

use serde_json::Value;

use crate::model::world::initial_config;

pub struct Baseline {
    pub config: Value,
    applied: Value,
    pub cloud: Value,
}

impl Baseline {
    pub fn new() -> Self {
        Self {
            config: initial_config(),
            applied: initial_config(),
            cloud: initial_config(),
        }
    }

    pub fn refresh(&mut self) {
        if self.config == self.applied {
            self.config = self.cloud.clone();
            self.applied = self.cloud.clone();
        }
    }

    pub fn apply(&mut self) {
        if self.config != self.applied {
            self.cloud = self.config.clone();
            self.applied = self.config.clone();
        }
    }

    pub fn converge(&mut self) {
        self.apply();
        self.refresh();
    }
}
