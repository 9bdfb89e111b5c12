//! This replica's etcd lease, and leader election. The replica's broadcasts and the leader key are attached to the lease, so etcd
//! deletes them when the replica stops renewing it.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use tokio::{sync::Mutex, time::Instant};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::Status;

use super::{
    client::{Client, engine_error},
    layout::Layout,
    proto,
    proto::{
        Compare, CompareValue, DeleteRequest, GrantRequest, HeaderResponse, LeaseRequest, Op,
        OpResponse, PutRequest, RangeRequest, RequestOp, Target, TxnRequest, TxnResponse,
    },
    txn::compare,
};
use crate::{
    Precondition,
    engine::{
        EngineError,
        leadership::{Fence, Leadership},
    },
};

/// The lease TTL in seconds. After a crash of the leader, another replica takes over after this time.
const LEASE_TTL_SECONDS: i64 = 3;
/// The interval between lease renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after a failed renewal. The retry goes to another etcd member.
const RENEW_RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long etcd may be unreachable before the lease is considered lost. Writes are fenced, so safety does not depend on this
/// value; it only keeps a short etcd stall from stopping the leader.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
/// The interval between attempts to become the leader.
const CAMPAIGN_INTERVAL: Duration = Duration::from_millis(500);

/// A lease that this process renews.
struct Session {
    lease: i64,
    ended: CancellationToken,
    _renew_task: AbortOnDropHandle<()>,
}

/// Manages this replica's lease and runs leader election with it.
pub(crate) struct LeaseManager {
    client: Arc<Client>,
    layout: Layout,
    session: Mutex<Option<Session>>,
}

impl LeaseManager {
    pub(super) fn new(client: Arc<Client>, layout: Layout) -> Self {
        Self {
            client,
            layout,
            session: Mutex::default(),
        }
    }

    /// Returns the lease ID and a token that is cancelled when the lease ends. Requests a new lease if none is active.
    pub(super) async fn lease(&self) -> Result<(i64, CancellationToken), EngineError> {
        let mut session = self.session.lock().await;
        if let Some(session) = session
            .as_ref()
            .filter(|session| !session.ended.is_cancelled())
        {
            return Ok((session.lease, session.ended.clone()));
        }
        let call = self.client.call(
            proto::GRANT,
            GrantRequest {
                ttl: LEASE_TTL_SECONDS,
            },
        );
        let granted: proto::LeaseResponse = call.await.map_err(|status| engine_error(&status))?;
        let ended = CancellationToken::new();
        let renew_task = tokio::spawn(renew_loop(
            Arc::clone(&self.client),
            granted.id,
            ended.clone(),
        ));
        *session = Some(Session {
            lease: granted.id,
            ended: ended.clone(),
            _renew_task: AbortOnDropHandle::new(renew_task),
        });
        Ok((granted.id, ended))
    }

    /// Tries once to become the leader. The inner error is the name of the current leader.
    async fn try_acquire_leadership(
        &self,
        name: &str,
    ) -> Result<Result<Leadership, String>, EngineError> {
        let (lease, ended) = self.lease().await?;
        let key = self.layout.leader();
        let request = TxnRequest {
            compare: vec![compare(key.clone(), Precondition::Absent)],
            success: vec![RequestOp {
                op: Some(Op::Put(PutRequest {
                    key: key.clone(),
                    value: name.to_owned().into(),
                    lease,
                })),
            }],
            failure: vec![RequestOp {
                op: Some(Op::Range(RangeRequest {
                    key: key.clone(),
                    ..RangeRequest::default()
                })),
            }],
        };
        let call = self.client.call(proto::TXN, request);
        let txn_response: TxnResponse = call.await.map_err(|status| engine_error(&status))?;
        let leader_kv = txn_response.responses.iter().find_map(|response| {
            let OpResponse::Range(range) = response.response.as_ref()?;
            range.kvs.first()
        });
        let term = match leader_kv {
            _ if txn_response.succeeded => proto::header_revision(txn_response.header.as_ref()),
            // The leader key already has our lease: an earlier attempt won but its response was lost, or a resignation did not
            // reach etcd. No other replica can win while this lease is renewed.
            Some(own) if own.lease == lease => proto::revision(own.create_revision),
            other => {
                let name = other.map(|kv| String::from_utf8_lossy(&kv.value).into_owned());
                return Ok(Err(name.unwrap_or_default()));
            }
        };
        let fence = Fence {
            key,
            term,
            lost: ended.child_token(),
        };
        let (client, own) = (Arc::clone(&self.client), fence.clone());
        let resignation = Box::new(move || resign(client, own).boxed());
        Ok(Ok(Leadership::elected(fence, resignation)))
    }

    /// Waits until this replica is the leader.
    pub(super) async fn campaign(&self, name: &str) -> Leadership {
        let mut last_logged = None;
        loop {
            let why = match self.try_acquire_leadership(name).await {
                Ok(Ok(leadership)) => return leadership,
                Ok(Err(leader)) => format!("{leader} is the leader"),
                Err(error) => error.to_string(),
            };
            if last_logged.as_ref() != Some(&why) {
                tracing::info!(%why, "standing by until this replica is elected leader");
                last_logged = Some(why);
            }
            tokio::time::sleep(CAMPAIGN_INTERVAL).await;
        }
    }

    /// Revokes the lease, which deletes this replica's broadcasts and releases its leadership.
    pub(super) async fn revoke(&self) {
        let Some(session) = self.session.lock().await.take() else {
            return;
        };
        session.ended.cancel();
        let id = session.lease;
        let ended: Result<HeaderResponse, Status> =
            self.client.call(proto::REVOKE, LeaseRequest { id }).await;
        if let Err(status) = ended {
            tracing::debug!(error = %engine_error(&status), "failed to revoke the etcd lease; it will expire");
        }
    }
}

/// Renews a lease until it expires or etcd is unreachable for too long, then cancels `ended`.
async fn renew_loop(client: Arc<Client>, lease: i64, ended: CancellationToken) {
    let mut last_renewed = Instant::now();
    let mut delay = RENEW_INTERVAL;
    loop {
        tokio::time::sleep(delay).await;
        match client.keep_alive(lease).await {
            Ok(lease) if lease.ttl > 0 => {
                last_renewed = Instant::now();
                delay = RENEW_INTERVAL;
            }
            Ok(_) => {
                tracing::warn!("etcd lease expired because this replica did not renew it in time");
                break;
            }
            Err(status) if last_renewed.elapsed() > RENEW_DEADLINE => {
                tracing::warn!(error = %engine_error(&status), "failed to renew the etcd lease because etcd is unreachable; treating the lease as lost");
                break;
            }
            Err(_) => delay = RENEW_RETRY_DELAY,
        }
    }
    ended.cancel();
}

async fn resign(client: Arc<Client>, fence: Fence) {
    let request = TxnRequest {
        compare: vec![fence_condition(&fence)],
        success: vec![RequestOp {
            op: Some(Op::Delete(DeleteRequest {
                key: fence.key.clone(),
            })),
        }],
        failure: Vec::new(),
    };
    let resigned: Result<TxnResponse, Status> = client.call(proto::TXN, request).await;
    if let Err(status) = resigned {
        tracing::debug!(error = %engine_error(&status), "failed to release leadership; it ends when the etcd lease expires");
    }
}

/// Returns the transaction condition that the leader key still belongs to the term of `fence`.
pub(crate) fn fence_condition(fence: &Fence) -> Compare {
    Compare {
        target: Target::Create.into(),
        key: fence.key.clone(),
        expected: Some(CompareValue::Create(proto::to_etcd_revision(fence.term))),
    }
}
