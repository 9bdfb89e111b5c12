//! The etcd keys that are not API objects: state blobs and replica broadcasts.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    EtcdEngine,
    client::engine_error,
    lease,
    proto::{
        self, HeaderResponse, Op, OpResponse, PutRequest, RangeRequest, RangeResponse, RequestOp,
        TxnRequest, TxnResponse,
    },
    txn::compare,
};
use crate::{
    Precondition, Revision, Timeline,
    engine::{Blob, EngineError, leadership::Fence},
    timeline::TIMELINE,
};

impl EtcdEngine {
    /// Stores a blob and waits until the cache has it. With a fence, the write fails if that leadership has ended.
    pub(super) async fn put_blob(
        &self,
        name: Blob,
        value: Bytes,
        fence: Option<Fence>,
    ) -> Result<(), EngineError> {
        self.check_open()?;
        let lease = match &name {
            Blob::State(_) => 0,
            Blob::Notice(_) => self.leases.lease().await?.0,
        };
        let key = self.layout.blob(&name);
        let put = PutRequest { key, value, lease };
        let revision = if let Some(fence) = fence {
            self.put_fenced(&fence, put).await?
        } else {
            let call = self.client.call(proto::PUT, put);
            let done: HeaderResponse = call.await.map_err(|status| engine_error(&status))?;
            proto::header_revision(done.header.as_ref())
        };
        self.wait_for(revision).await
    }

    /// Stores a state blob if it is absent, and returns the stored value.
    pub(super) async fn put_state_if_absent(
        &self,
        name: Arc<str>,
        value: Bytes,
    ) -> Result<Bytes, EngineError> {
        self.check_open()?;
        let name = Blob::State(name);
        let key = self.layout.blob(&name);
        let (existing, revision) = self.put_if_absent(key, value).await?;
        self.wait_for(revision).await?;
        Ok(existing)
    }

    /// Stores a timeline, unless the stored one has another current epoch than that which starts at `after`.
    pub(super) async fn put_timeline(
        &self,
        after: Revision,
        timeline: Timeline,
    ) -> Result<bool, EngineError> {
        self.check_open()?;
        // An epoch starts with the write of its timeline.
        let as_read = match after {
            Revision(0) => Precondition::Absent,
            _ => Precondition::At(self.layout.etcd_revision_of(after)),
        };
        let key = self.layout.blob(&Blob::State(TIMELINE.into()));
        let put = PutRequest {
            key: key.clone(),
            value: timeline.encode(),
            lease: 0,
        };
        let request = TxnRequest {
            compare: vec![compare(key, as_read)],
            success: vec![RequestOp {
                op: Some(Op::Put(put)),
            }],
            failure: Vec::new(),
        };
        let call = self.client.call_with_retry(proto::TXN, request);
        let response: TxnResponse = call.await.map_err(|status| engine_error(&status))?;
        if response.succeeded {
            self.wait_for(proto::header_revision(response.header.as_ref()))
                .await?;
        }
        Ok(response.succeeded)
    }

    /// Creates a key if it is absent. Returns the stored value and its modification revision.
    pub(super) async fn put_if_absent(
        &self,
        key: Bytes,
        value: Bytes,
    ) -> Result<(Bytes, Revision), EngineError> {
        let read = RangeRequest {
            key: key.clone(),
            ..RangeRequest::default()
        };
        let found = |range: &RangeResponse| {
            let kv = range.kvs.first()?;
            Some((kv.value.clone(), proto::revision(kv.mod_revision)))
        };
        // Try a plain read first, because an etcd that is over its quota rejects every transaction that contains a put.
        let call = self.client.call_with_retry(proto::RANGE, read.clone());
        let existing: RangeResponse = call.await.map_err(|status| engine_error(&status))?;
        if let Some(existing) = found(&existing) {
            return Ok(existing);
        }
        let put = PutRequest {
            key: key.clone(),
            value: value.clone(),
            lease: 0,
        };
        let request = TxnRequest {
            compare: vec![compare(key, Precondition::Absent)],
            success: vec![RequestOp {
                op: Some(Op::Put(put)),
            }],
            failure: vec![RequestOp {
                op: Some(Op::Range(read)),
            }],
        };
        let call = self.client.call_with_retry(proto::TXN, request);
        let txn_response: TxnResponse = call.await.map_err(|status| engine_error(&status))?;
        let existing = txn_response.responses.iter().find_map(|response| {
            let OpResponse::Range(range) = response.response.as_ref()?;
            found(range)
        });
        Ok(existing.unwrap_or((value, proto::header_revision(txn_response.header.as_ref()))))
    }

    /// Puts a key, unless the leadership of `fence` has ended.
    async fn put_fenced(&self, fence: &Fence, put: PutRequest) -> Result<Revision, EngineError> {
        let request = TxnRequest {
            compare: vec![lease::fence_condition(fence)],
            success: vec![RequestOp {
                op: Some(Op::Put(put)),
            }],
            failure: Vec::new(),
        };
        let call = self.client.call(proto::TXN, request);
        let txn_response: TxnResponse = call.await.map_err(|status| engine_error(&status))?;
        if txn_response.succeeded {
            Ok(proto::header_revision(txn_response.header.as_ref()))
        } else {
            Err(self.reject_fenced_write(fence))
        }
    }
}
