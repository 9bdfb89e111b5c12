//! The format of the data under a prefix. Only replicas of that format write objects.

use bytes::Bytes;

use super::{
    EtcdEngine,
    client::engine_error,
    layout::{Layout, RETIRED},
    proto::{
        self, Compare, CompareValue, Op, PutRequest, RangeRequest, RangeResponse, RequestOp,
        Target, TxnRequest, TxnResponse,
    },
    txn::compare,
};
use crate::{
    FORMAT, Precondition,
    encryption::ACTIVE_KEY,
    engine::{Blob, EngineError},
};

fn current() -> Bytes {
    FORMAT.to_string().into()
}

/// Fails for a format that this version cannot read.
fn check(layout: &Layout, found: &[u8]) -> Result<(), String> {
    let found = String::from_utf8_lossy(found);
    if found
        .parse()
        .is_ok_and(|format| (1..=FORMAT).contains(&format))
    {
        return Ok(());
    }
    Err(format!(
        "the data under {} has format {found}, but this version supports format {FORMAT}: run the Evenkeel version that wrote it, or a \
         newer one",
        layout.prefix(),
    ))
}

/// Fails if a running replica sees the format change to another than its own. Its writes would all be rejected.
pub(super) fn check_change(layout: &Layout, found: &[u8]) -> Result<(), String> {
    check(layout, found)?;
    if found == current() {
        return Ok(());
    }
    Err(format!(
        "a replica of an earlier release has set the data under {} to format {}: stop that one, and start again",
        layout.prefix(),
        String::from_utf8_lossy(found),
    ))
}

fn has_format(layout: &Layout, format: Bytes) -> Compare {
    Compare {
        target: Target::Value.into(),
        key: layout.format(),
        expected: Some(CompareValue::Value(format)),
    }
}

/// Returns the condition that keeps this replica from writing once a newer one has raised the format.
pub(super) fn is_current(layout: &Layout) -> Compare {
    has_format(layout, current())
}

fn put(key: Bytes, value: Bytes) -> RequestOp {
    RequestOp {
        op: Some(Op::Put(PutRequest {
            key,
            value,
            lease: 0,
        })),
    }
}

impl EtcdEngine {
    /// Returns the format, if this version can read it. An empty prefix gets the current one. That write also moves an empty etcd past
    /// revision 1, which is special to clients.
    pub(super) async fn read_format(&self) -> Result<Bytes, EngineError> {
        let (found, _) = self.put_if_absent(self.layout.format(), current()).await?;
        check(&self.layout, &found).map_err(EngineError::failed)?;
        Ok(found)
    }

    /// Raises the format, and in the same transaction [retires](RETIRED) the replicas that do not watch it.
    pub(super) async fn raise_format(&self) -> Result<(), EngineError> {
        loop {
            let found = self.read_format().await?;
            if found == current() {
                return Ok(());
            }
            let old_key = self.layout.old_active_key();
            let read = RangeRequest {
                key: old_key.clone(),
                ..RangeRequest::default()
            };
            let call = self.client.call_with_retry(proto::RANGE, read);
            let response: RangeResponse = call.await.map_err(|status| engine_error(&status))?;
            let mut success = vec![put(self.layout.format(), current())];
            let mut as_read = Precondition::Absent;
            if let Some(active) = response.kvs.first() {
                as_read = Precondition::At(proto::revision(active.mod_revision));
                if active.value != RETIRED {
                    let moved_key = self.layout.blob(&Blob::State(ACTIVE_KEY.into()));
                    success.push(put(moved_key, active.value.clone()));
                }
            }
            success.push(put(old_key.clone(), RETIRED.into()));
            let request = TxnRequest {
                compare: vec![has_format(&self.layout, found), compare(old_key, as_read)],
                success,
                failure: Vec::new(),
            };
            // Whether this one has succeeded or another replica was faster, the next round reads the result.
            let call = self.client.call_with_retry(proto::TXN, request);
            let _: TxnResponse = call.await.map_err(|status| engine_error(&status))?;
        }
    }
}
