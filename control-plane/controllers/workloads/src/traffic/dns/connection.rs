//! One connection to a name server.

use std::{io, time::Duration};

use evenkeel_traffic::evidence::Served;
use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RData, RecordType},
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use super::{Network, Stream, plain};

const TIMEOUT: Duration = Duration::from_secs(5);
/// The queries that are sent before their answers are read, as RFC 7766 allows.
const PIPELINED: usize = 64;

/// What is asked about one name.
#[derive(Clone, Debug)]
pub(super) struct Question {
    pub name: Name,
    pub types: [RecordType; 2],
    /// How often it is asked.
    pub samples: usize,
}

impl Question {
    /// Asks for the addresses of a name. A CNAME record is in the answer for any type.
    pub(super) fn addresses(name: Name) -> Self {
        Self {
            name,
            types: [RecordType::A, RecordType::AAAA],
            samples: 1,
        }
    }
}

pub(super) struct Connection<'a> {
    /// The server, for messages.
    pub label: String,
    /// Whether the server may be a resolver.
    pub may_recurse: bool,
    network: &'a dyn Network,
    address: (String, u16),
    stream: BufReader<Box<dyn Stream>>,
}

pub(super) async fn within_timeout<T>(
    future: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::time::timeout(TIMEOUT, future)
        .await
        .map_err(|_| io::ErrorKind::TimedOut)?
}

/// A zone gives out nothing for a name that it delegates.
fn is_referral(answer: &Message) -> bool {
    let mut authorities = answer.authorities.iter();
    answer.response_code == ResponseCode::NoError
        && authorities.any(|record| record.record_type() == RecordType::NS)
}

fn framed(message: &Message) -> io::Result<Vec<u8>> {
    let bytes = message.to_vec().map_err(io::Error::other)?;
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    Ok([&length.to_be_bytes()[..], &bytes].concat())
}

impl<'a> Connection<'a> {
    pub(super) async fn open(
        network: &'a dyn Network,
        label: &str,
        address: (String, u16),
    ) -> Result<Self, String> {
        let stream = within_timeout(network.connect(&address.0, address.1)).await;
        Ok(Self {
            label: label.to_owned(),
            may_recurse: false,
            network,
            stream: BufReader::new(
                stream.map_err(|error| format!("{label} cannot be reached: {error}"))?,
            ),
            address,
        })
    }

    fn silence(&self, error: &io::Error) -> String {
        format!("{} does not answer: {error}", self.label)
    }

    pub(super) async fn send(&mut self, messages: &[Message]) -> Result<(), String> {
        let frames: io::Result<Vec<_>> = messages.iter().map(framed).collect();
        let bytes = frames
            .map_err(|error| format!("a message cannot be encoded: {error}"))?
            .concat();
        let written = within_timeout(self.stream.write_all(&bytes)).await;
        written.map_err(|error| self.silence(&error))
    }

    /// Returns the next message with its bytes, which a signature covers.
    pub(super) async fn receive(&mut self) -> Result<(Message, Vec<u8>), String> {
        let read = async {
            let mut bytes = vec![0; self.stream.read_u16().await?.into()];
            self.stream.read_exact(&mut bytes).await.map(|_| bytes)
        };
        let bytes = within_timeout(read)
            .await
            .map_err(|error| self.silence(&error))?;
        let message = Message::from_vec(&bytes)
            .map_err(|_| format!("{} does not answer in DNS", self.label))?;
        Ok((message, bytes))
    }

    /// Returns the answer to each query.
    pub(super) async fn query(&mut self, queries: &[Query]) -> Result<Vec<Message>, String> {
        let mut all = Vec::new();
        for window in queries.chunks(PIPELINED) {
            let mut answers = vec![None; window.len()];
            let mut is_new = all.is_empty();
            loop {
                let missing = answers.iter().filter(|answer| answer.is_none()).count();
                let Err(error) = self.fill(window, &mut answers).await else {
                    break;
                };
                // A server may close a connection after any answer.
                if is_new && answers.iter().filter(|answer| answer.is_none()).count() == missing {
                    return Err(error);
                }
                self.stream = Self::open(self.network, &self.label, self.address.clone())
                    .await?
                    .stream;
                is_new = true;
            }
            all.extend(answers.into_iter().flatten());
        }
        Ok(all)
    }

    /// Asks the queries that have no answer yet. The ID of each is its index, because the answers may come in any order.
    async fn fill(
        &mut self,
        queries: &[Query],
        answers: &mut [Option<Message>],
    ) -> Result<(), String> {
        let mut messages = Vec::new();
        for (id, query) in (0..)
            .zip(queries)
            .filter(|(id, _)| answers[usize::from(*id)].is_none())
        {
            let mut message = Message::query();
            message.metadata.id = id;
            message.metadata.recursion_desired = self.may_recurse;
            message.add_query(query.clone());
            messages.push(message);
        }
        self.send(&messages).await?;
        for _ in &messages {
            let (answer, _) = self.receive().await?;
            match answers.get_mut(usize::from(answer.id)) {
                Some(slot @ None) => *slot = Some(answer),
                _ => return Err(format!("{} answers what was not asked", self.label)),
            }
        }
        Ok(())
    }

    /// Returns why an answer says nothing about its name.
    pub(super) fn check(&self, answer: &Message, name: &Name) -> Result<(), String> {
        let code = answer.response_code;
        if !matches!(code, ResponseCode::NoError | ResponseCode::NXDomain) {
            return Err(format!(
                "{} answers a query for {} with {code}",
                self.label,
                plain(name)
            ));
        }
        if answer.authoritative || (self.may_recurse && answer.recursion_available) {
            return Ok(());
        }
        Err(format!(
            "{} is not authoritative for {}",
            self.label,
            plain(name)
        ))
    }

    /// Returns what the server gives out for each name.
    pub(super) async fn ask(
        &mut self,
        questions: &[Question],
    ) -> Result<Vec<Result<Served, String>>, String> {
        let mut queries = Vec::new();
        for question in questions {
            for type_ in question.types {
                queries.extend(vec![
                    Query::query(question.name.clone(), type_);
                    question.samples
                ]);
            }
        }
        let mut answers = self.query(&queries).await?.into_iter();
        let mut all = Vec::new();
        for question in questions {
            let own: Vec<_> = answers
                .by_ref()
                .take(question.types.len() * question.samples)
                .collect();
            all.push(self.read(&question.name, &own));
        }
        Ok(all)
    }

    fn read(&self, name: &Name, answers: &[Message]) -> Result<Served, String> {
        let mut served = Served::default();
        let mut is_alias = false;
        for record in answers
            .iter()
            .flat_map(|answer| &answer.answers)
            .filter(|record| record.name == *name)
        {
            served.addresses.insert(match &record.data {
                RData::A(address) => address.to_string(),
                RData::AAAA(address) => address.to_string(),
                RData::CNAME(target) => {
                    is_alias = true;
                    plain(target)
                }
                _ => continue,
            });
            served.ttl = served.ttl.max(record.ttl.into());
        }
        // The code of an answer with a CNAME record is about its target.
        if !is_alias {
            for answer in answers.iter().filter(|answer| !is_referral(answer)) {
                self.check(answer, name)?;
            }
        }
        Ok(served)
    }
}
