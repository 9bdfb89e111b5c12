//! Builders for the parts of an etcd transaction, and the lookup of the precondition that failed.

use bytes::Bytes;

use super::{
    proto,
    proto::{Compare, CompareValue, Op, PutRequest, RangeRequest, RequestOp, Target},
};
use crate::{Change, Key, Precondition, Revision};

/// Returns the key whose precondition failed, and its current revision.
pub(crate) fn find_conflict(
    conditions: &[(Key, Precondition)],
    current_revisions: impl Iterator<Item = Option<Revision>>,
) -> (Key, Option<Revision>) {
    let failed =
        conditions
            .iter()
            .zip(current_revisions)
            .find(|((_, precondition), current_revision)| {
                *current_revision
                    != match precondition {
                        Precondition::Absent => None,
                        Precondition::At(revision) => Some(*revision),
                    }
            });
    match failed {
        Some(((key, _), current_revision)) => (key.clone(), current_revision),
        // The format has been raised, and this replica is about to stop.
        None => (conditions[0].0.clone(), None),
    }
}

pub(super) fn compare(key: Bytes, precondition: Precondition) -> Compare {
    let (target, expected) = match precondition {
        Precondition::Absent => (Target::Create, CompareValue::Create(0)),
        Precondition::At(revision) => (
            Target::Mod,
            CompareValue::Mod(proto::to_etcd_revision(revision)),
        ),
    };
    Compare {
        target: target.into(),
        key,
        expected: Some(expected),
    }
}

pub(super) fn operation(key: Bytes, change: Change) -> RequestOp {
    RequestOp {
        op: Some(match change {
            Change::Put(body) => Op::Put(PutRequest {
                key,
                value: body.json.into(),
                lease: 0,
            }),
            Change::Delete => Op::Delete(proto::DeleteRequest { key }),
        }),
    }
}

/// Returns an operation that reads the revisions of a key without its value.
pub(crate) fn current_revision(key: Bytes) -> RequestOp {
    RequestOp {
        op: Some(Op::Range(RangeRequest {
            key,
            keys_only: true,
            ..RangeRequest::default()
        })),
    }
}
