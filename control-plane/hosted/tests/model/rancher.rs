//! A baseline sync without a merge base. A refresh overwrites the whole config unless it has unapplied edits, and applying
//! overwrites the whole cloud state.

use serde_json::Value;

use crate::model::world::start;

pub struct Rancher {
    pub config: Value,
    applied: Value,
    pub cloud: Value,
}

impl Rancher {
    pub fn new() -> Self {
        Self {
            config: start(),
            applied: start(),
            cloud: start(),
        }
    }

    pub fn refresh(&mut self) {
        if self.config == self.applied {
            self.config = self.cloud.clone();
            self.applied = self.cloud.clone();
        }
    }

    pub fn operate(&mut self) {
        if self.config != self.applied {
            self.cloud = self.config.clone();
            self.applied = self.config.clone();
        }
    }

    pub fn settle(&mut self) {
        self.operate();
        self.refresh();
    }
}
