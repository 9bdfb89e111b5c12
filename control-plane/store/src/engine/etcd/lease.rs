//! This process as the others see it: a lease of etcd that it renews, on which its notices hang, and the leadership that it
//! may win. When it is not heard of any more, all of that goes.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use tokio::{sync::Mutex, time::Instant};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::Status;

use super::{
    client::{Client, refusal},
    layout::Layout,
    proto,
    proto::{
        Answer, Compare, DeleteRequest, Done, Expected, GrantRequest, OfLease, Op, PutRequest,
        RangeRequest, RequestOp, Target, TxnRequest, TxnResponse,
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

/// How long etcd waits for a sign of life before the lease ends, in seconds. Somebody else leads so long after a crash.
const LIFETIME: i64 = 3;
/// Between two signs of life.
const RENEWAL: Duration = Duration::from_secs(1);
/// After one that failed. The next one goes to another member of etcd.
const AGAIN: Duration = Duration::from_millis(200);
/// For how long etcd may be out of reach before the lease is taken for ended. What is written is fenced, so this is no matter
/// of safety: an etcd that stalls for a moment does not make anyone stop.
const PATIENCE: Duration = Duration::from_secs(10);
/// Between two looks whether somebody leads.
const LOOK: Duration = Duration::from_millis(500);

/// A lease that this process renews.
struct Session {
    lease: i64,
    ended: CancellationToken,
    _keeper: AbortOnDropHandle<()>,
}

/// See the [module](self).
pub struct Presence {
    client: Arc<Client>,
    layout: Layout,
    session: Mutex<Option<Session>>,
}

impl Presence {
    pub fn new(client: Arc<Client>, layout: Layout) -> Self {
        Self {
            client,
            layout,
            session: Mutex::default(),
        }
    }

    /// The lease that is in force, and what tells of its end. A new one, where there was none.
    pub async fn lease(&self) -> Result<(i64, CancellationToken), EngineError> {
        let mut session = self.session.lock().await;
        if let Some(session) = session
            .as_ref()
            .filter(|session| !session.ended.is_cancelled())
        {
            return Ok((session.lease, session.ended.clone()));
        }
        let call = self
            .client
            .call(proto::GRANT, GrantRequest { ttl: LIFETIME });
        let granted: proto::Lease = call.await.map_err(|status| refusal(&status))?;
        let ended = CancellationToken::new();
        let keeper = tokio::spawn(keep(Arc::clone(&self.client), granted.id, ended.clone()));
        *session = Some(Session {
            lease: granted.id,
            ended: ended.clone(),
            _keeper: AbortOnDropHandle::new(keeper),
        });
        Ok((granted.id, ended))
    }

    /// Leads, or says who does.
    async fn try_to_lead(&self, name: &str) -> Result<Result<Leadership, String>, EngineError> {
        let (lease, ended) = self.lease().await?;
        let key = self.layout.leader();
        let question = TxnRequest {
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
        let call = self.client.call(proto::TXN, question);
        let answer: TxnResponse = call.await.map_err(|status| refusal(&status))?;
        let standing = answer.responses.iter().find_map(|response| {
            let Answer::Range(range) = response.answer.as_ref()?;
            range.kvs.first()
        });
        let term = match standing {
            _ if answer.succeeded => proto::at(answer.header.as_ref()),
            // An earlier try won and its answer was lost, or a resignation did not arrive. Nobody else can lead while this
            // lease is renewed.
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
        Ok(Ok(Leadership::won(fence, resignation)))
    }

    /// Waits until it leads.
    pub async fn campaign(&self, name: &str) -> Leadership {
        let mut told = None;
        loop {
            let why = match self.try_to_lead(name).await {
                Ok(Ok(leadership)) => return leadership,
                Ok(Err(leader)) => format!("{leader} leads"),
                Err(error) => error.to_string(),
            };
            if told.as_ref() != Some(&why) {
                tracing::info!(%why, "standing by");
                told = Some(why);
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Takes everything back that hangs on this process.
    pub async fn leave(&self) {
        let Some(session) = self.session.lock().await.take() else {
            return;
        };
        session.ended.cancel();
        let id = session.lease;
        let ended: Result<Done, Status> = self.client.call(proto::REVOKE, OfLease { id }).await;
        if let Err(status) = ended {
            tracing::debug!(error = %refusal(&status), "the lease ends by itself");
        }
    }
}

/// Renews a lease until it has ended.
async fn keep(client: Arc<Client>, lease: i64, ended: CancellationToken) {
    let mut heard = Instant::now();
    let mut pause = RENEWAL;
    loop {
        tokio::time::sleep(pause).await;
        match client.keep_alive(lease).await {
            Ok(lease) if lease.ttl > 0 => {
                heard = Instant::now();
                pause = RENEWAL;
            }
            Ok(_) => {
                tracing::warn!("etcd did not hear of this process in time: its lease has ended");
                break;
            }
            Err(status) if heard.elapsed() > PATIENCE => {
                tracing::warn!(error = %refusal(&status), "etcd is out of reach for too long: the lease is given up");
                break;
            }
            Err(_) => pause = AGAIN,
        }
    }
    ended.cancel();
}

async fn resign(client: Arc<Client>, fence: Fence) {
    let question = TxnRequest {
        compare: vec![holds(&fence)],
        success: vec![RequestOp {
            op: Some(Op::Delete(DeleteRequest {
                key: fence.key.clone(),
            })),
        }],
        failure: Vec::new(),
    };
    let resigned: Result<TxnResponse, Status> = client.call(proto::TXN, question).await;
    if let Err(status) = resigned {
        tracing::debug!(error = %refusal(&status), "the leadership ends with the lease");
    }
}

/// That nobody else has led since.
pub fn holds(fence: &Fence) -> Compare {
    Compare {
        target: Target::Create.into(),
        key: fence.key.clone(),
        expected: Some(Expected::Create(proto::signed(fence.term))),
    }
}
