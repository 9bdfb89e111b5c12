//! The parts of a transaction, and whose fault it is that one was refused.

use bytes::Bytes;

use super::{
    proto,
    proto::{Compare, Expected, Op, PutRequest, RangeRequest, RequestOp, Target},
};
use crate::{Change, Key, Precondition, Revision};

/// The write whose precondition does not hold, and the revision that stands there.
pub fn culprit(
    conditions: &[(Key, Precondition)],
    heads: impl Iterator<Item = Option<Revision>>,
) -> (Key, Option<Revision>) {
    let failed = conditions
        .iter()
        .zip(heads)
        .find(|((_, precondition), head)| {
            *head
                != match precondition {
                    Precondition::Absent => None,
                    Precondition::At(revision) => Some(*revision),
                }
        });
    match failed {
        Some(((key, _), head)) => (key.clone(), head),
        // etcd looks at the keys in the transaction that it refuses, so there is one.
        None => (conditions[0].0.clone(), None),
    }
}

pub fn compare(key: Bytes, precondition: Precondition) -> Compare {
    let (target, expected) = match precondition {
        Precondition::Absent => (Target::Create, Expected::Create(0)),
        Precondition::At(revision) => (Target::Mod, Expected::Mod(proto::signed(revision))),
    };
    Compare {
        target: target.into(),
        key,
        expected: Some(expected),
    }
}

pub fn operation(key: Bytes, change: Change) -> RequestOp {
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

/// Asks at which revision a key stands.
pub fn head(key: Bytes) -> RequestOp {
    RequestOp {
        op: Some(Op::Range(RangeRequest {
            key,
            keys_only: true,
            ..RangeRequest::default()
        })),
    }
}
