//! The name servers of one zone: a primary that takes dynamic updates, and a secondary that gets each change later than a TTL lasts.

use std::{io, sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use evenkeel_control_plane_workloads::traffic::dns::{Network, Stream};
use futures::future::BoxFuture;
use hickory_proto::{
    op::{Message, OpCode, ResponseCode},
    rr::{
        DNSClass, Name, RData, Record, RecordType, TSigResponseContext, TSigner,
        rdata::{NS, SOA, tsig::TsigAlgorithm},
    },
};
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use crate::{
    fleet::{self, Observation, Observer},
    history::traffic::{KEY, PRIMARY_SERVER, ZONE},
};

const SECONDARY_SERVER: &str = "192.0.2.54";
const TRANSFER_DELAY: Duration = Duration::from_secs(15);
const BUFFER_BYTES: usize = 1 << 16;

/// The records of the primary and of the secondary.
#[derive(Clone)]
pub struct NameServers {
    zones: Arc<Mutex<[Vec<Record>; 2]>>,
    observer: Observer,
}

fn name(prefix: &str) -> Name {
    Name::from_ascii(format!("{prefix}{ZONE}.")).expect("a name")
}

fn is_in_set(record: &Record, other: &Record) -> bool {
    record.name == other.name && record.record_type() == other.record_type()
}

/// Applies an update as RFC 2136 says, as far as the product uses it.
fn update(zone: &mut Vec<Record>, prerequisites: &[Record], updates: &[Record]) -> ResponseCode {
    for required in prerequisites {
        let data_of = |records: &[Record]| {
            let mut data: Vec<_> = records
                .iter()
                .filter(|record| is_in_set(record, required))
                .map(|record| record.data.to_string())
                .collect();
            data.sort();
            data
        };
        let found = data_of(zone);
        match required.dns_class {
            DNSClass::NONE if !found.is_empty() => return ResponseCode::YXRRSet,
            DNSClass::ANY if found.is_empty() => return ResponseCode::NXRRSet,
            DNSClass::IN if found != data_of(prerequisites) => return ResponseCode::NXRRSet,
            _ => {}
        }
    }
    for change in updates {
        if change.dns_class == DNSClass::ANY {
            zone.retain(|record| !is_in_set(record, change));
        } else {
            zone.push(change.clone());
        }
    }
    ResponseCode::NoError
}

impl NameServers {
    pub fn new(observer: Observer) -> Self {
        let start = SOA::new(name("ns1."), name("admin."), 1, 60, 60, 600, 1);
        let mut zone = vec![Record::from_rdata(name(""), 60, RData::SOA(start))];
        for (host, address) in [("ns1.", PRIMARY_SERVER), ("ns2.", SECONDARY_SERVER)] {
            zone.push(Record::from_rdata(name(""), 60, RData::NS(NS(name(host)))));
            zone.push(Record::from_rdata(
                name(host),
                60,
                RData::A(address.parse().expect("an address")),
            ));
        }
        Self {
            zones: Arc::new(Mutex::new([zone.clone(), zone])),
            observer,
        }
    }

    /// Tells the checker of all addresses that either server gives out.
    fn report(&self) {
        let zones = self.zones.lock();
        let addresses = zones
            .iter()
            .flatten()
            .filter(|record| record.record_type() == RecordType::A);
        let pairs =
            addresses.map(|record| json!([record.name.to_ascii(), record.data.to_string()]));
        drop(self.observer.send(Observation {
            cluster: None,
            resource: fleet::RECORDS,
            object: json!({"addresses": pairs.collect::<Vec<_>>()}),
            is_deleted: false,
        }));
    }

    fn transfer_later(&self) {
        let this = self.clone();
        let zone = self.zones.lock()[0].clone();
        tokio::spawn(async move {
            tokio::time::sleep(TRANSFER_DELAY).await;
            this.zones.lock()[1] = zone;
            this.report();
        });
    }

    fn answer(&self, server: usize, request: &Message) -> Vec<u8> {
        let mut response = Message::response(request.id, request.op_code);
        response.metadata.authoritative = true;
        response.add_queries(request.queries.clone());
        let query = &request.queries[0];
        let mut zones = self.zones.lock();
        let zone = &mut zones[server];
        if request.op_code == OpCode::Update {
            response.metadata.response_code = update(zone, &request.answers, &request.authorities);
        } else if query.query_type == RecordType::AXFR {
            response.add_answers(zone.iter().chain(zone.first()).cloned());
        } else {
            let found = zone.iter().filter(|record| {
                record.name == query.name && record.record_type() == query.query_type
            });
            response.add_answers(found.cloned());
        }
        drop(zones);
        if !request.authorities.is_empty() && response.response_code == ResponseCode::NoError {
            self.report();
            self.transfer_later();
        }
        if let Some(signature) = request.signature() {
            let key = STANDARD.decode(KEY).expect("a key");
            let signer = TSigner::new(key, TsigAlgorithm::HmacSha256, signature.name.clone(), 300)
                .expect("a signer");
            let context = TSigResponseContext::new(
                request.id,
                signature.data.time,
                signer,
                signature.data.mac.clone(),
                None,
            );
            response.set_signature(
                context
                    .sign(&response.to_vec().expect("a message"))
                    .expect("a signature"),
            );
        }
        response.to_vec().expect("a message")
    }

    async fn serve(self, server: usize, mut stream: DuplexStream) -> io::Result<()> {
        loop {
            let mut request = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut request).await?;
            let response = self.answer(
                server,
                &Message::from_vec(&request).map_err(io::Error::other)?,
            );
            stream
                .write_u16(response.len().try_into().map_err(io::Error::other)?)
                .await?;
            stream.write_all(&response).await?;
        }
    }
}

impl Network for NameServers {
    fn connect<'a>(&'a self, host: &'a str, _: u16) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let server = [PRIMARY_SERVER, SECONDARY_SERVER]
                .iter()
                .position(|address| *address == host);
            let server = server.ok_or(io::ErrorKind::HostUnreachable)?;
            tokio::time::sleep(Duration::from_millis(rand::random_range(1..50))).await;
            let (client, stream) = tokio::io::duplex(BUFFER_BYTES);
            tokio::spawn(self.clone().serve(server, stream));
            Ok(Box::new(client) as Box<dyn Stream>)
        })
    }
}
