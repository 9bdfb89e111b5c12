//! The prerequisites and the updates for one name.
//!
//! A TXT record marks the owner of a name. Every update has that mark, or the absence of all addresses, as its prerequisite, so the server
//! itself keeps us from touching other records. A mark is written only together with the records.

use std::{collections::BTreeSet, net::IpAddr, ops::RangeInclusive};

use hickory_proto::{
    op::{Message, UpdateMessage as _},
    rr::{
        DNSClass, Name, RData, Record, RecordType,
        rdata::{CNAME, TXT},
    },
};

use super::{absolute, plain};
use crate::traffic::orders::Job;

const MARK: &str = "_evenkeel.";
/// It stands in the place of `*.`.
const WILDCARD_MARK: &str = "_evenkeel-wildcard.";
const OWN_TYPES: [RecordType; 3] = [RecordType::A, RecordType::AAAA, RecordType::CNAME];
/// The numbers that IANA has assigned to types of data.
const ASSIGNED_TYPES: [RangeInclusive<u16>; 5] =
    [1..=40, 42..=68, 99..=109, 256..=264, 32768..=32769];
/// SIG, KEY, NXT, RRSIG and NSEC, which may stand beside a CNAME record, and NSEC3, which BIND refuses to be asked about.
const DNSSEC_TYPES: [u16; 6] = [24, 25, 30, 46, 47, 50];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    /// Changes nothing, and succeeds if the name has the mark and exactly the records.
    Compare,
    /// Changes nothing, and succeeds if the name has the mark.
    Find,
    /// Changes nothing, and succeeds if no other record is in the way.
    Inspect,
    /// Replaces the mark of the former owner.
    Remark,
    /// Deletes the addresses of a name that has the mark, and keeps that.
    Clear,
    /// Writes a name that has the mark.
    Replace,
    /// Writes a name that has neither a mark nor an address.
    Claim,
}

/// The records of one name.
pub(super) struct Change {
    pub name: Name,
    pub records: Vec<Record>,
    mark: Record,
    former_mark: Option<Record>,
    /// The types that the name must not have. A server would delete our addresses, and then drop a CNAME record for them in silence.
    excluded: BTreeSet<u16>,
}

/// Returns a record without data. As a prerequisite it requires a set to be absent in the class `NONE`, and present in the class `ANY`.
/// As an update it deletes a set in the class `ANY`.
pub(super) fn whole_set(name: &Name, type_: RecordType, class: DNSClass) -> Record {
    let mut record = Record::update0(name.clone(), 0, type_).into_record_of_rdata();
    record.dns_class = class;
    record
}

/// Returns the prerequisite that a record exists, and that its set has only those that the message names.
fn present(record: &Record) -> Record {
    Record::from_rdata(record.name.clone(), 0, record.data.clone())
}

fn mark(job: &Job, owner: &str, ttl: u32) -> Result<Record, String> {
    let name = match job.hostname.strip_prefix("*.") {
        Some(parent) => format!("{WILDCARD_MARK}{parent}"),
        None => format!("{MARK}{}", job.hostname),
    };
    let text = format!("owner={owner} endpoint={}", job.endpoint.path);
    let text = TXT::try_new(text.as_bytes().chunks(255)).map_err(|error| error.to_string())?;
    Ok(Record::from_rdata(absolute(&name)?, ttl, RData::TXT(text)))
}

/// Returns the name and the GlobalEndpoint of a record that is a mark of this owner.
pub(super) fn read_mark(record: &Record, owner: &str) -> Option<(String, String)> {
    let RData::TXT(text) = &record.data else {
        return None;
    };
    let name = plain(&record.name);
    let hostname = match name.strip_prefix(WILDCARD_MARK) {
        Some(parent) => format!("*.{parent}"),
        None => name.strip_prefix(MARK)?.to_owned(),
    };
    let text = text.to_string();
    let endpoint = text.strip_prefix(&format!("owner={owner} endpoint="))?;
    Some((hostname, format!("{endpoint:.320}")))
}

impl Change {
    pub(super) fn new(job: &Job) -> Result<Self, String> {
        let order = &job.order;
        let name = absolute(&job.hostname)?;
        let ttl = order.records.ttl.try_into().unwrap_or(0);
        let mut records = Vec::new();
        for address in order.records.addresses(0) {
            let data = match address.parse::<IpAddr>() {
                Ok(ip) => ip.into(),
                Err(_) => RData::CNAME(CNAME(absolute(&address)?)),
            };
            records.push(Record::from_rdata(name.clone(), ttl, data));
        }
        Ok(Self {
            name,
            records,
            mark: mark(job, &order.owner, ttl)?,
            former_mark: order
                .former_owner
                .as_ref()
                .map(|owner| mark(job, owner, ttl))
                .transpose()?,
            excluded: BTreeSet::new(),
        })
    }

    pub(super) fn has(&self, type_: RecordType) -> bool {
        self.records
            .iter()
            .any(|record| record.record_type() == type_)
    }

    /// Requires that the name has nothing that would keep a CNAME record out. `seen` adds private types to the assigned ones.
    pub(super) fn exclude_other_types(&mut self, seen: impl Iterator<Item = RecordType>) {
        self.excluded = ASSIGNED_TYPES
            .into_iter()
            .flatten()
            .chain(seen.map(u16::from))
            .collect();
        for number in OWN_TYPES.map(u16::from).iter().chain(&DNSSEC_TYPES) {
            self.excluded.remove(number);
        }
    }

    /// Returns an upper bound of its bytes in any message, if no name were compressed.
    pub(super) fn size(&self) -> usize {
        let sets =
            self.records.len() + self.excluded.len() + 2 * usize::from(self.name.num_labels()) + 10;
        let target = if self.has(RecordType::CNAME) { 255 } else { 0 };
        sets * (self.mark.name.len() + 28) + target + 2 * self.mark.data.to_string().len() + 64
    }

    pub(super) fn add_to(&self, message: &mut Message, operation: Operation, zone: &Name) {
        let absent = |name: &Name, type_| whole_set(name, type_, DNSClass::NONE);
        let mark_name = &self.mark.name;
        match operation {
            Operation::Remark => {
                message.add_pre_requisites(self.former_mark.iter().map(present));
                message.add_update(whole_set(mark_name, RecordType::TXT, DNSClass::ANY));
                message.add_update(self.mark.clone());
                return;
            }
            Operation::Clear => {
                message.add_pre_requisite(present(&self.mark));
                message.add_updates(
                    OWN_TYPES.map(|type_| whole_set(&self.name, type_, DNSClass::ANY)),
                );
                return;
            }
            Operation::Claim => {
                message.add_pre_requisites(OWN_TYPES.map(|type_| absent(&self.name, type_)));
                // The server would drop a mark beside a CNAME record.
                message.add_pre_requisites(
                    [RecordType::TXT, RecordType::CNAME].map(|type_| absent(mark_name, type_)),
                );
                message.add_update(self.mark.clone());
            }
            Operation::Inspect => {}
            Operation::Compare | Operation::Find | Operation::Replace => {
                message.add_pre_requisite(present(&self.mark));
            }
        }
        if operation == Operation::Compare {
            message.add_pre_requisites(self.records.iter().map(present));
            let unwanted = OWN_TYPES.into_iter().filter(|type_| !self.has(*type_));
            message.add_pre_requisites(unwanted.map(|type_| absent(&self.name, type_)));
        } else {
            message.add_pre_requisites(
                self.excluded
                    .iter()
                    .map(|number| absent(&self.name, (*number).into())),
            );
        }
        if !self.records.is_empty() {
            self.require_no_delegation(message, zone);
        }
        if matches!(operation, Operation::Replace | Operation::Claim) {
            message.add_updates(OWN_TYPES.map(|type_| whole_set(&self.name, type_, DNSClass::ANY)));
            message.add_updates(self.records.iter().cloned());
            if self.records.is_empty() {
                message.add_update(whole_set(mark_name, RecordType::TXT, DNSClass::ANY));
            }
        }
    }

    /// A server takes records at or below an NS record, and below a DNAME record, and never gives them out.
    fn require_no_delegation(&self, message: &mut Message, zone: &Name) {
        const DNAME: u16 = 39;
        let mut name = self.name.clone();
        while name != *zone && !name.is_root() {
            message.add_pre_requisite(whole_set(&name, RecordType::NS, DNSClass::NONE));
            name = name.base_name();
            message.add_pre_requisite(whole_set(&name, DNAME.into(), DNSClass::NONE));
        }
    }
}
