//! The server that takes a zone's dynamic updates. Messages to it are signed with TSIG.

use std::{collections::BTreeSet, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use evenkeel_control_plane_common::clock;
use evenkeel_shared::traffic::{DynamicUpdates, KeyAlgorithm};
use evenkeel_store::{Key, Resource, Store};
use evenkeel_traffic::validate::server_address;
use hickory_proto::{
    op::{Message, OpCode, Query, ResponseCode, UpdateMessage as _},
    rr::{DNSClass, Name, RecordType, TSigner, rdata::tsig::TsigAlgorithm},
};
use serde_json::Value;

use super::{
    Network, absolute,
    change::{read_mark, whole_set},
    connection::Connection,
    plain,
};
use crate::traffic::read;

/// The seconds by which the clocks may differ, as RFC 8945 recommends.
const FUDGE: u16 = 300;
const TRANSFER_TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) fn read_key(store: &Store, updates: &DynamicUpdates) -> Result<Vec<u8>, String> {
    let reference = updates.secret_ref.clone().unwrap_or_default();
    let name = format!("the Secret {}/{}", reference.namespace, reference.name);
    let key = Key::new(
        Resource::new("", "secrets"),
        Some(&reference.namespace),
        &reference.name,
    );
    let secret: Value = read(store, &key).ok_or_else(|| format!("{name} does not exist"))?;
    let text = secret["data"]["secret"]
        .as_str()
        .and_then(|text| STANDARD.decode(text).ok());
    let key = text.and_then(|text| STANDARD.decode(text.trim_ascii()).ok());
    key.filter(|key| !key.is_empty())
        .ok_or_else(|| format!("{name} has no TSIG key in base64 under the key \"secret\""))
}

pub(crate) struct Primary<'a> {
    pub(super) connection: Connection<'a>,
    pub(super) zone: Name,
    signer: TSigner,
}

impl<'a> Primary<'a> {
    pub(crate) async fn connect(
        network: &'a dyn Network,
        zone: &str,
        updates: &DynamicUpdates,
        key: Vec<u8>,
    ) -> Result<Self, String> {
        let algorithm = match updates.algorithm {
            Some(KeyAlgorithm::Sha384) => TsigAlgorithm::HmacSha384,
            Some(KeyAlgorithm::Sha512) => TsigAlgorithm::HmacSha512,
            _ => TsigAlgorithm::HmacSha256,
        };
        let key_name = absolute(&updates.key_name)?.to_lowercase();
        let address = server_address(&updates.server).ok_or("its server is invalid")?;
        Ok(Self {
            signer: TSigner::new(key, algorithm, key_name, FUDGE)
                .map_err(|error| error.to_string())?,
            zone: absolute(zone)?,
            connection: Connection::open(network, &updates.server, address).await?,
        })
    }

    pub(super) fn empty_update(&self) -> Message {
        let mut message = Message::query();
        message.metadata.op_code = OpCode::Update;
        message.add_zone(Query::query(self.zone.clone(), RecordType::SOA));
        message
    }

    /// Signs and sends a message, and returns its verified answer.
    pub(super) async fn exchange(&mut self, mut message: Message) -> Result<Message, String> {
        let verifier = message
            .finalize(&self.signer, clock::now().as_second().unsigned_abs())
            .map_err(|error| format!("a message cannot be signed: {error}"))?;
        self.connection.send(&[message]).await?;
        let (answer, bytes) = self.connection.receive().await?;
        let server = &self.connection.label;
        if let Some(error) = answer
            .signature()
            .and_then(|signature| signature.data.error)
        {
            return Err(format!(
                "{server} rejects the TSIG key ({error:?}): check its name, its algorithm, its secret and both clocks"
            ));
        }
        let code = answer.response_code;
        if code == ResponseCode::NotAuth {
            return Err(format!(
                "{server} is not the primary server of {}, or does not allow the key this",
                plain(&self.zone)
            ));
        }
        if verifier.is_none_or(|mut verifier| verifier.verify(&bytes).is_err()) {
            return Err(format!(
                "{server} answers without a valid signature: {code}"
            ));
        }
        Ok(answer)
    }

    pub(super) fn describe_refusal(&self, code: ResponseCode) -> String {
        let server = &self.connection.label;
        match code {
            ResponseCode::Refused => {
                format!("{server} refuses the update: check the zone's update-policy")
            }
            code => format!("{server} answers: {code}"),
        }
    }

    /// Succeeds if the server takes updates with the key. It is sent one that changes nothing.
    pub(crate) async fn probe(mut self) -> Result<(), String> {
        let mut message = self.empty_update();
        message.add_pre_requisite(whole_set(&self.zone, RecordType::SOA, DNSClass::ANY));
        match self.exchange(message).await?.response_code {
            ResponseCode::NoError => Ok(()),
            code => Err(self.describe_refusal(code)),
        }
    }

    /// Transfers the zone, and returns the name and the GlobalEndpoint of each mark of one owner.
    pub(crate) async fn marked_names(
        mut self,
        owner: &str,
    ) -> Result<BTreeSet<(String, String)>, String> {
        let server = self.connection.label.clone();
        let transfer = async {
            let mut message = Message::query();
            message.add_query(Query::query(self.zone.clone(), RecordType::AXFR));
            let mut part = self.exchange(message).await?;
            let mut marked = BTreeSet::new();
            // A transfer begins and ends with the SOA record.
            let mut ends = 0;
            loop {
                if part.response_code != ResponseCode::NoError || part.answers.is_empty() {
                    return Err(format!(
                        "{server} refuses to transfer it: allow that for the key"
                    ));
                }
                ends += part
                    .answers
                    .iter()
                    .filter(|record| record.record_type() == RecordType::SOA)
                    .count();
                marked.extend(
                    part.answers
                        .iter()
                        .filter_map(|record| read_mark(record, owner)),
                );
                if ends >= 2 {
                    return Ok(marked);
                }
                part = self.connection.receive().await?.0;
            }
        };
        let ended = tokio::time::timeout(TRANSFER_TIMEOUT, transfer).await;
        ended.unwrap_or_else(|_| Err(format!("{server} has not transferred it within a minute")))
    }
}
