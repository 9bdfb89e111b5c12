//! The open questions to agents. They live in the leader's memory only, because an asker that has lost its answer asks again.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Weak},
    time::Duration,
};

use evenkeel_control_plane_common::cache::fleet::Fleet;
use evenkeel_runtime::WorkQueue;
use evenkeel_shared::{
    gates::inquiry::{Answer, Question, Questions, SUPPORT_ANNOTATION},
    json::limits::Extent,
};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::Instant};

use super::ANSWER_TIMEOUT;

/// How long an agent goes on fetching questions after its last one.
const LINGER: Duration = Duration::from_secs(70);
/// The least time between an idle agent's reports, and what each agent adds to it. All together send at most 200 a second.
const PERIOD: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(5));
/// The most questions and bytes in one response. The first question is sent whatever its size.
const MAX_BATCH: (usize, usize) = (32, 4 << 20);

struct Mailbox {
    open: VecDeque<(Question, oneshot::Sender<Answer>)>,
    last_asked: Instant,
}

pub(super) struct Exchange {
    pub fleet: Arc<Fleet>,
    mailboxes: Mutex<BTreeMap<String, Mailbox>>,
    /// Receives a cluster when it gets a mailbox.
    pub clusters: WorkQueue<Arc<str>>,
}

impl Exchange {
    pub(super) fn new(fleet: Arc<Fleet>) -> Self {
        Self {
            fleet,
            mailboxes: Mutex::default(),
            clusters: WorkQueue::default(),
        }
    }

    fn with_mailbox(&self, cluster: &str, change: impl FnOnce(&mut Mailbox)) {
        let mut mailboxes = self.mailboxes.lock();
        let mailbox = mailboxes.entry(cluster.to_owned()).or_insert_with(|| {
            self.clusters.add(cluster.into());
            Mailbox {
                open: VecDeque::new(),
                last_asked: Instant::now(),
            }
        });
        mailbox.last_asked = Instant::now();
        change(mailbox);
    }

    /// Lets an agent go on fetching questions, as it did for an earlier leader.
    pub(crate) fn keep_open(&self, cluster: &str) {
        self.with_mailbox(cluster, |_| {});
    }

    /// Returns for how much longer an agent is to fetch questions, and forgets its cluster after that.
    pub(crate) fn open_for(&self, cluster: &str) -> Option<Duration> {
        let mut mailboxes = self.mailboxes.lock();
        let left = LINGER.saturating_sub(mailboxes.get(cluster)?.last_asked.elapsed());
        if left.is_zero() {
            mailboxes.remove(cluster);
        }
        (!left.is_zero()).then_some(left)
    }

    /// Asks the agent of a cluster, and waits for its answer.
    pub(super) async fn ask(&self, cluster: &str, mut question: Question) -> Answer {
        match self.fleet.get(cluster) {
            Some(one)
                if one.view.ready
                    && one.is_pulled()
                    && !one.annotations.contains_key(SUPPORT_ANNOTATION) =>
            {
                return Answer::failed(
                    "the agent answers no questions; install Evenkeel's current agent",
                );
            }
            Some(one) if one.view.ready => {}
            _ => return Answer::failed("the cluster is not Ready"),
        }
        // An answer to an earlier leader must match no question of this one.
        question.id = uuid::Uuid::new_v4().to_string();
        let (sender, answer) = oneshot::channel();
        self.with_mailbox(cluster, |mailbox| {
            mailbox.open.retain(|(_, asker)| !asker.is_closed());
            mailbox.open.push_back((question, sender));
        });
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, answer)
            .await
            .ok()
            .and_then(Result::ok);
        answer.unwrap_or_else(|| Answer::failed("the agent has not answered in time"))
    }

    /// Hands an agent's answers to their askers, and returns its oldest open questions.
    fn report(&self, cluster: &str, answers: Vec<Answer>) -> Questions {
        let mut mailboxes = self.mailboxes.lock();
        let period = PERIOD
            .0
            .max(PERIOD.1 * mailboxes.len().try_into().unwrap_or(0));
        let (mut questions, mut bytes) = (Vec::new(), 0);
        if let Some(Mailbox { open, .. }) = mailboxes.get_mut(cluster) {
            for answer in answers.into_iter().take(MAX_BATCH.0) {
                let position = open
                    .iter()
                    .position(|(question, _)| question.id == answer.id);
                if let Some((_, asker)) = position.and_then(|position| open.remove(position)) {
                    asker.send(answer).ok();
                }
            }
            open.retain(|(_, asker)| !asker.is_closed());
            for (question, _) in open.iter().take(MAX_BATCH.0) {
                bytes += question.query.len()
                    + question
                        .manifests
                        .iter()
                        .map(|one| Extent::of(one).bytes)
                        .sum::<usize>();
                if bytes > MAX_BATCH.1 && !questions.is_empty() {
                    break;
                }
                questions.push(question.clone());
            }
        }
        Questions {
            period_milliseconds: period
                .min(ANSWER_TIMEOUT / 5)
                .as_millis()
                .try_into()
                .unwrap_or(0),
            questions,
        }
    }
}

/// Where requests reach the exchange of the present term. It outlives each term.
#[derive(Clone, Default)]
pub struct Endpoint(Arc<Mutex<Weak<Exchange>>>);

impl Endpoint {
    pub(super) fn lead(&self, exchange: &Arc<Exchange>) {
        *self.0.lock() = Arc::downgrade(exchange);
    }

    /// Takes the answers of a cluster and returns its questions, if this replica leads.
    pub fn report(&self, cluster: &str, answers: &mut Vec<Answer>) -> Option<Questions> {
        let exchange = self.0.lock().upgrade()?;
        Some(exchange.report(cluster, std::mem::take(answers)))
    }

    /// Asks the agent of a cluster, if this replica leads.
    pub async fn ask(&self, cluster: &str, question: &Question) -> Option<Answer> {
        let exchange = self.0.lock().upgrade()?;
        Some(exchange.ask(cluster, question.clone()).await)
    }
}
