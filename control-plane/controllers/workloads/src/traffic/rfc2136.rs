//! Writes records by [dynamic updates](https://www.rfc-editor.org/rfc/rfc2136), signed with TSIG.
//!
//! A TXT record marks the owner of a name. Every update has that mark, or the absence of all addresses, as its prerequisite, so the server
//! itself keeps us from touching other records. An update that has only prerequisites compares the records: unlike a query, it takes
//! many names at once, and no wildcard answers for them. A message that fails is halved until the name at fault is found.

use std::time::Duration;

use evenkeel_control_plane_common::clock;
use evenkeel_shared::traffic::{DynamicUpdates, KeyAlgorithm};
use evenkeel_traffic::{input::Failure, records::RecordType as Type, validate::server_address};
use hickory_proto::{
    op::{Message, OpCode, Query, ResponseCode, UpdateMessage as _},
    rr::{
        DNSClass, Name, RData, Record, RecordType, TSigner,
        rdata::{CNAME, TXT, tsig::TsigAlgorithm},
    },
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::orders::{Guess, Job, Outcome};

const TIMEOUT: Duration = Duration::from_secs(5);
/// The seconds by which the clocks may differ, as RFC 8945 recommends.
const FUDGE: u16 = 300;
/// The most bytes of a message's records if no name were compressed. A message has at most 65,535.
const MAX_BYTES: usize = 60_000;
const OWN_TYPES: [RecordType; 3] = [RecordType::A, RecordType::AAAA, RecordType::CNAME];
/// The types that commonly stand beside addresses. A server would delete our addresses, and then drop a CNAME record for them in silence.
const OTHER_TYPES: [RecordType; 5] = [
    RecordType::TXT,
    RecordType::MX,
    RecordType::CAA,
    RecordType::SRV,
    RecordType::HTTPS,
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    /// Changes nothing, and succeeds if the name has the mark and exactly the records.
    Compare,
    /// Changes nothing, and succeeds if the name has the mark.
    Find,
    /// Changes nothing, and succeeds if no other record is in the way.
    Inspect,
    /// Marks a name again that has exactly the records.
    Mark,
    /// Writes a name that has the mark.
    Replace,
    /// Writes a name that has neither a mark nor an address.
    Claim,
}

/// The records of one name.
struct Change {
    name: Name,
    mark: Record,
    records: Vec<Record>,
}

fn absolute(name: &str) -> Result<Name, String> {
    Name::from_ascii(format!("{}.", name.trim_end_matches('.')))
        .map_err(|error| format!("{name} is no DNS name: {error}"))
}

/// Returns a record without data. Of the class `NONE` it requires a set to be absent, and of the class `ANY` it deletes one.
fn whole_set(name: &Name, type_: RecordType, class: DNSClass) -> Record {
    let mut record = Record::update0(name.clone(), 0, type_).into_record_of_rdata();
    record.dns_class = class;
    record
}

/// Returns the prerequisite that a record exists, and that its set has only those that the message names.
fn present(record: &Record) -> Record {
    Record::from_rdata(record.name.clone(), 0, record.data.clone())
}

impl Change {
    fn new(job: &Job, owner_id: &str) -> Result<Self, String> {
        let (name, ttl) = (
            absolute(&job.hostname)?,
            job.order.records.ttl.try_into().unwrap_or(0),
        );
        let marked = match job.hostname.strip_prefix("*.") {
            Some(parent) => format!("_evenkeel-wildcard.{parent}"),
            None => format!("_evenkeel.{}", job.hostname),
        };
        let (namespace, own) = (
            job.endpoint.namespace().unwrap_or_default(),
            job.endpoint.name(),
        );
        let owner = format!("owner={owner_id} endpoint={namespace}/{own}");
        let text = TXT::try_new(owner.as_bytes().chunks(255)).map_err(|error| error.to_string())?;
        let addresses = job
            .order
            .records
            .sets
            .iter()
            .flat_map(|((type_, _), set)| set.iter().map(move |one| (type_, one)));
        let records = addresses.map(|(type_, address)| {
            let data = match (type_, address.parse::<std::net::IpAddr>()) {
                (Type::A | Type::Aaaa, Ok(ip)) => ip.into(),
                _ => RData::CNAME(CNAME(absolute(address)?)),
            };
            Ok(Record::from_rdata(name.clone(), ttl, data))
        });
        Ok(Self {
            records: records.collect::<Result<_, String>>()?,
            mark: Record::from_rdata(absolute(&marked)?, ttl, RData::TXT(text)),
            name,
        })
    }

    fn has(&self, type_: RecordType) -> bool {
        self.records.iter().any(|one| one.record_type() == type_)
    }

    /// Returns an upper bound of its bytes in any message.
    fn size(&self) -> usize {
        let (sets, data) = if self.has(RecordType::CNAME) {
            (15, 255)
        } else {
            (9, 0)
        };
        (self.records.len() + sets + usize::from(self.name.num_labels()))
            * (self.mark.name.len() + 28)
            + data
            + 2 * self.mark.data.to_string().len()
    }

    fn add_to(&self, message: &mut Message, operation: Operation, zone: &Name) {
        let absent = |type_| whole_set(&self.name, type_, DNSClass::NONE);
        let unmarked = whole_set(&self.mark.name, RecordType::TXT, DNSClass::NONE);
        match operation {
            Operation::Claim => {
                message.add_pre_requisites(OWN_TYPES.map(absent).into_iter().chain([unmarked]));
            }
            Operation::Mark => message.add_pre_requisite(unmarked),
            Operation::Inspect => {}
            _ => message.add_pre_requisite(present(&self.mark)),
        }
        // A server takes records below a delegation, and never gives them out.
        let parents = std::iter::successors(Some(self.name.clone()), |name| Some(name.base_name()));
        let parents =
            parents.take_while(|name| name != zone && !name.is_root() && !self.records.is_empty());
        message.add_pre_requisites(
            parents.map(|name| whole_set(&name, RecordType::NS, DNSClass::NONE)),
        );
        if self.has(RecordType::CNAME) {
            message.add_pre_requisites(OTHER_TYPES.map(absent));
        }
        if matches!(operation, Operation::Compare | Operation::Mark) {
            message.add_pre_requisites(self.records.iter().map(present));
            message.add_pre_requisites(
                OWN_TYPES
                    .into_iter()
                    .filter(|one| !self.has(*one))
                    .map(absent),
            );
        }
        if matches!(operation, Operation::Mark | Operation::Claim) {
            message.add_update(self.mark.clone());
        }
        if !matches!(operation, Operation::Replace | Operation::Claim) {
            return;
        }
        message.add_updates(OWN_TYPES.map(|type_| whole_set(&self.name, type_, DNSClass::ANY)));
        message.add_updates(self.records.iter().cloned());
        if self.records.is_empty() {
            message.add_update(whole_set(&self.mark.name, RecordType::TXT, DNSClass::ANY));
        }
    }
}

struct Session<'a> {
    stream: TcpStream,
    server: &'a str,
    zone: Name,
    signer: TSigner,
    changes: Vec<Change>,
    /// The outcome of each change, once it is known.
    outcomes: &'a mut [Option<Outcome>],
}

impl Session<'_> {
    /// Sends one update, and returns the code of its verified answer.
    async fn send(
        &mut self,
        operation: Operation,
        indices: &[usize],
    ) -> Result<ResponseCode, String> {
        let mut message = Message::query();
        message.metadata.op_code = OpCode::Update;
        message.add_zone(Query::query(self.zone.clone(), RecordType::SOA));
        for index in indices {
            self.changes[*index].add_to(&mut message, operation, &self.zone);
        }
        let invalid = |error| format!("the update cannot be encoded: {error}");
        let verifier = message
            .finalize(&self.signer, clock::now().as_second().unsigned_abs())
            .map_err(invalid)?;
        let request = message.to_vec().map_err(invalid)?;
        let exchange = async {
            let length = u16::try_from(request.len()).map_err(std::io::Error::other)?;
            self.stream
                .write_all(&[&length.to_be_bytes()[..], &request].concat())
                .await?;
            let mut answer = vec![0; self.stream.read_u16().await?.into()];
            self.stream.read_exact(&mut answer).await.map(|_| answer)
        };
        let (answer, server) = (within_timeout(exchange).await, self.server);
        let answer = answer.map_err(|error| format!("{server} does not answer: {error}"))?;
        let parsed =
            Message::from_vec(&answer).map_err(|_| format!("{server} does not answer in DNS"))?;
        let is_signed = verifier.is_some_and(|mut verifier| verifier.verify(&answer).is_ok());
        let key_error = parsed.signature().and_then(|one| one.data.error);
        match (parsed.response_code, key_error) {
            (_, Some(error)) => Err(format!(
                "{server} rejects the TSIG key ({error:?}): check its name, its algorithm, its secret and both clocks"
            )),
            (ResponseCode::NotAuth, None) => Err(format!(
                "{server} is not the primary server of {}",
                self.zone.to_string().trim_end_matches('.')
            )),
            (code, None) if is_signed => Ok(code),
            (code, None) => Err(format!(
                "{server} answers without a valid signature: {code}"
            )),
        }
    }

    /// Applies an operation to some changes. Returns those for which it has succeeded, and those whose prerequisites have failed.
    async fn apply(
        &mut self,
        operation: Operation,
        indices: Vec<usize>,
    ) -> Result<[Vec<usize>; 2], String> {
        let (mut batches, mut bytes) = (Vec::<Vec<usize>>::new(), MAX_BYTES);
        for index in indices {
            let size = self.changes[index].size();
            if bytes + size > MAX_BYTES {
                batches.push(Vec::new());
                bytes = 0;
            }
            bytes += size;
            batches
                .last_mut()
                .into_iter()
                .for_each(|batch| batch.push(index));
        }
        let (mut done, mut unmet) = (Vec::new(), Vec::new());
        while let Some(mut batch) = batches.pop() {
            match self.send(operation, &batch).await? {
                ResponseCode::NoError => done.extend(batch),
                _ if batch.len() > 1 => batches.extend([batch.split_off(batch.len() / 2), batch]),
                ResponseCode::NXRRSet | ResponseCode::YXRRSet => unmet.extend(batch),
                code => {
                    let why = match code {
                        ResponseCode::Refused => {
                            "refuses the update: check the zone's update-policy".to_owned()
                        }
                        code => format!("answers: {code}"),
                    };
                    self.settle(
                        &batch,
                        &Err(Failure::Provider(format!("{} {why}", self.server))),
                    );
                }
            }
        }
        Ok([done, unmet])
    }

    fn settle(&mut self, indices: &[usize], outcome: &Outcome) {
        for index in indices {
            self.outcomes[*index] = Some(outcome.clone());
        }
    }

    /// Writes some changes, and compares the result. Returns those whose prerequisites have failed.
    async fn write(
        &mut self,
        operation: Operation,
        indices: Vec<usize>,
    ) -> Result<Vec<usize>, String> {
        let [written, unmet] = self.apply(operation, indices).await?;
        let (removed, written): (Vec<_>, _) = written
            .into_iter()
            .partition(|one| self.changes[*one].records.is_empty());
        let [equal, different] = self.apply(Operation::Compare, written).await?;
        self.settle(&[removed, equal].concat(), &Ok(true));
        let why = format!(
            "{} has accepted the update, and has other records",
            self.server
        );
        self.settle(&different, &Err(Failure::Provider(why)));
        Ok(unmet)
    }

    async fn run(&mut self, jobs: &[&Job]) -> Result<(), String> {
        let those = |select: &dyn Fn(&Job) -> bool| {
            (0..jobs.len())
                .filter(|one| select(jobs[*one]))
                .collect::<Vec<_>>()
        };
        let written = |guess| {
            those(&|job| !job.order.records.is_empty() && job.order.may_write && job.guess == guess)
        };
        let compared = those(&|job| {
            !job.order.records.is_empty()
                && (job.guess == Guess::TheseRecords || !job.order.may_write)
        });
        let (changed, new) = (written(Guess::EarlierRecords), written(Guess::Nothing));

        // Changes go first, because a withdrawal is among them.
        let mut unmarked = self.write(Operation::Replace, changed).await?;
        let mut others = self.write(Operation::Claim, new).await?;
        // A server refuses to delete what it has refused to write.
        let [removed, gone] = self
            .apply(Operation::Find, those(&|job| job.order.records.is_empty()))
            .await?;
        let also_gone = self.write(Operation::Replace, removed).await?;
        self.settle(&[gone, also_gone].concat(), &Ok(false));
        let [equal, different] = self.apply(Operation::Compare, compared).await?;
        let different = self.write(Operation::Mark, different).await?;
        let (different, kept): (Vec<_>, Vec<_>) = different
            .into_iter()
            .partition(|one| jobs[*one].order.may_write);
        self.settle(&equal, &Ok(false));
        self.settle(&kept, &Err(Failure::Differs));
        others.extend(different);
        unmarked.extend(self.write(Operation::Replace, others).await?);
        let foreign = self.write(Operation::Claim, unmarked).await?;
        let [foreign, obstructed] = self.apply(Operation::Inspect, foreign).await?;
        self.settle(&foreign, &Err(Failure::Foreign));
        self.settle(&obstructed, &Err(Failure::Obstructed));
        Ok(())
    }
}

async fn within_timeout<T>(future: impl Future<Output = std::io::Result<T>>) -> std::io::Result<T> {
    tokio::time::timeout(TIMEOUT, future)
        .await
        .map_err(|_| std::io::ErrorKind::TimedOut)?
}

/// Returns the outcome of each job.
pub(super) async fn publish(
    (zone, settings): (&str, &DynamicUpdates),
    key: Vec<u8>,
    jobs: &[&Job],
) -> Vec<Outcome> {
    if jobs.is_empty() {
        return Vec::new();
    }
    let (server, mut outcomes) = (settings.server.as_str(), vec![None; jobs.len()]);
    let algorithm = match settings.algorithm {
        Some(KeyAlgorithm::Sha384) => TsigAlgorithm::HmacSha384,
        Some(KeyAlgorithm::Sha512) => TsigAlgorithm::HmacSha512,
        _ => TsigAlgorithm::HmacSha256,
    };
    let run = async {
        let address = server_address(server).ok_or("its server is invalid")?;
        let stream = within_timeout(TcpStream::connect(address)).await;
        let mut session = Session {
            stream: stream.map_err(|error| format!("{server} cannot be reached: {error}"))?,
            server,
            zone: absolute(zone)?,
            signer: TSigner::new(
                key,
                algorithm,
                absolute(&settings.key_name)?.to_lowercase(),
                FUDGE,
            )
            .map_err(|error| error.to_string())?,
            changes: jobs
                .iter()
                .map(|job| Change::new(job, &settings.owner_id))
                .collect::<Result<_, _>>()?,
            outcomes: &mut outcomes,
        };
        session.run(jobs).await
    };
    let failure = Err(Failure::Provider(run.await.err().unwrap_or_default()));
    outcomes
        .into_iter()
        .map(|one| one.unwrap_or_else(|| failure.clone()))
        .collect()
}
