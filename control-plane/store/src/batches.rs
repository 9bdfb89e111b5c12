//! Divides objects that are written again into transactions.

use crate::Handle;

/// The maximum number of writes per transaction. etcd allows 128 by default.
const MAX_WRITES: usize = 100;
/// The maximum bytes per transaction, unless a single object is larger. etcd allows 1.5 MiB by default.
const MAX_BYTES: usize = 512 << 10;

/// Returns the objects in the order of their revisions, with one resource in each batch. So the new revisions still say whether a
/// template was written after its `Lazy` policy.
pub(crate) fn batches(mut objects: Vec<Handle>) -> Vec<Vec<Handle>> {
    objects.sort_by_key(Handle::revision);
    let mut batches: Vec<Vec<Handle>> = Vec::new();
    let mut bytes = 0;
    for object in objects {
        bytes += object.json_len();
        match batches.last_mut() {
            Some(batch)
                if batch.len() < MAX_WRITES
                    && bytes <= MAX_BYTES
                    && batch[0].key().resource == object.key().resource =>
            {
                batch.push(object);
            }
            _ => {
                bytes = object.json_len();
                batches.push(vec![object]);
            }
        }
    }
    batches
}
