//! Writes values in etcd again: those that lack the active key, and those that were damaged.
//!
//! Every envelope names its own key, so this is a series of ordinary writes that can stop and resume anywhere.

use std::sync::Arc;

use bytes::Bytes;

use super::{ALL_SEALED, cipher::Cipher};
use crate::{
    Change, CommitError, Fence, Handle, Precondition, Store, Write, batches::batches,
    repair::Repair,
};

impl Store {
    fn outdated_objects(&self, cipher: &Cipher) -> Vec<Handle> {
        let up_to = cipher.outdated_up_to();
        if up_to.0 == 0 {
            return Vec::new();
        }
        let mut objects = self.snapshot().objects;
        objects.retain(|object| object.revision() <= up_to);
        objects
    }

    fn outdated_states(&self, cipher: &Cipher) -> Vec<(Arc<str>, Bytes)> {
        let mut states = self.states();
        states.retain(|(name, _)| cipher.is_state_outdated(name));
        states
    }

    /// Returns the number of values that may not be encrypted with the active key yet.
    pub fn awaiting_encryption(&self) -> usize {
        self.cipher().map_or(0, |cipher| {
            self.outdated_objects(cipher).len() + self.outdated_states(cipher).len()
        })
    }

    /// Writes the values again that are not encrypted with the active key, and returns their number. The objects get new
    /// revisions, in the order of their old ones. The call is cheap if nothing is left to do.
    pub async fn reencrypt(&self, leader: Option<&Fence>) -> Result<usize, CommitError> {
        let Some(cipher) = self.cipher() else {
            return Ok(0);
        };
        let up_to = cipher.outdated_up_to();
        let objects = self.outdated_objects(cipher);
        let mut count = objects.len();
        for batch in batches(objects) {
            self.rewrite(leader, batch).await?;
        }
        cipher.forget_up_to(up_to);
        for (name, _) in self.outdated_states(cipher) {
            // It is read again, because a controller may have replaced it meanwhile.
            if let Some(value) = self.state(&name) {
                self.set_state_as(leader, &name, value).await?;
                count += 1;
            }
        }
        if self.state(ALL_SEALED).is_none() {
            self.set_state_as(leader, ALL_SEALED, "true".into()).await?;
        }
        Ok(count)
    }

    async fn rewrite(
        &self,
        leader: Option<&Fence>,
        mut objects: Vec<Handle>,
    ) -> Result<(), CommitError> {
        loop {
            let writes = objects.iter().map(|handle| Write {
                key: handle.key().clone(),
                precondition: Precondition::At(handle.revision()),
                change: Change::Put(handle.object().without_revision()),
            });
            match self.commit_as(leader, writes.collect()).await {
                // The write that came first has encrypted that object.
                Err(CommitError::Conflict { key, .. }) => {
                    objects.retain(|other| *other.key() != key);
                }
                outcome => return outcome.map(drop),
            }
        }
    }

    /// Puts back what memory has of the values that were changed in etcd, and removes those that memory never had.
    pub(crate) async fn repair_values(&self) -> Result<(), CommitError> {
        let Some(cipher) = self.cipher() else {
            return Ok(());
        };
        let objects = cipher.damaged.lock().objects.clone();
        for (key, revision) in objects {
            let change = match self.get(&key) {
                Some(good) => Change::Put(good.without_revision()),
                None => Change::Delete,
            };
            let write = Write {
                key: key.clone(),
                precondition: Precondition::At(revision),
                change,
            };
            match self.commit(vec![write]).await {
                // After a conflict, another replica has repaired it.
                Ok(_) | Err(CommitError::Conflict { .. }) => {}
                Err(error) => return Err(error),
            }
            let mut damaged = cipher.damaged.lock();
            if damaged.objects.get(&key) == Some(&revision) {
                damaged.objects.remove(&key);
            }
            self.repairs().record(Repair::of(vec![format!("{key:?}")]));
        }
        let states = cipher.damaged.lock().states.clone();
        for name in states {
            self.set_state(&name, self.state(&name).unwrap_or_default())
                .await?;
            cipher.damaged.lock().states.retain(|other| *other != name);
            self.repairs()
                .record(Repair::of(vec![format!("the state {name}")]));
        }
        Ok(())
    }
}
