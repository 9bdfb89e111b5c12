//! Compares the records that a GlobalEndpoint has ordered with what the zone's name servers give out.

use std::collections::BTreeSet;

use crate::records::Records;

/// The percentage of the requests from which a weighted set has to show in the answers. A smaller one may be missed by chance.
const NOTICEABLE_SHARE: i64 = 10;

/// What a zone is to have under one name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Order {
    pub records: Records,
    /// The addresses of the clusters that are being withdrawn.
    pub withdrawn: BTreeSet<String>,
    /// Whether one of those has lost its load balancer, so that the earlier records have to go even if the new ones are refused.
    pub must_withdraw: bool,
    /// The owner in the name's mark.
    pub owner: String,
    /// The owner that the mark may still have.
    pub former_owner: Option<String>,
    /// It is false while no cluster is available, and no change is under way. The records are then only compared: after a restore, they
    /// know better.
    pub may_write: bool,
}

impl Order {
    /// Returns whether the answer about this order is one about a later order too.
    pub fn covers(&self, later: &Self) -> bool {
        self.records == later.records
            && self.owner == later.owner
            && self.withdrawn.is_superset(&later.withdrawn)
    }
}

/// Why a zone does not have the wanted records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The name has addresses or a mark that are not this GlobalEndpoint's.
    Foreign,
    /// It has records of other types, which keep it from getting a CNAME record, or it is delegated to other servers.
    Obstructed,
    /// The records differ, and may not be written.
    Differs,
    /// external-dns has yet to read the DNSEndpoint of this name.
    Unread(String),
    /// The records were handed over, and a name server has others.
    NotServed(Difference),
    /// The text says why a name server cannot be asked.
    NameServer(String),
    /// The text says why the records cannot be handed over.
    Provider(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub server: String,
    pub kind: DifferenceKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DifferenceKind {
    /// The name has no records of its own.
    Missing,
    /// It has earlier ones of this GlobalEndpoint.
    Outdated,
    /// Those were to be deleted.
    NotDeleted,
    /// It has only addresses that this GlobalEndpoint has not ordered.
    Unknown,
}

/// The last that is known about an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub order: Order,
    pub result: Result<(), Failure>,
    /// The addresses that the name servers give out for a name that cannot be written.
    pub served: Option<BTreeSet<String>>,
}

/// The TTLs with which the name servers have given out a GlobalEndpoint's addresses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ttls {
    /// The longest one in their last answers.
    pub served: Option<i64>,
    /// The second until which resolvers may have answers with a longer one.
    pub earlier_until: Option<i64>,
}

impl Ttls {
    /// Takes the TTL that is served now, and the one that a write has just replaced.
    pub fn see(&mut self, replaced: Option<i64>, served: Option<i64>, now: i64) {
        let earlier = self.served.max(replaced);
        if earlier > served {
            self.earlier_until = self.earlier_until.max(earlier.map(|ttl| now + ttl));
        }
        self.served = served;
    }
}

/// What one server gives out for a name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Served {
    pub addresses: BTreeSet<String>,
    pub ttl: i64,
}

/// The answers of all name servers about one name.
pub struct Survey<'a> {
    pub records: &'a Records,
    /// All addresses that the GlobalEndpoint is known to have ordered.
    pub own: &'a BTreeSet<String>,
    /// What the name would lead to without the GlobalEndpoint, as under a wildcard.
    pub baseline: &'a BTreeSet<String>,
    /// By the name of the server.
    pub answers: &'a [(String, Served)],
    /// Whether the servers were asked so often that each weighted set had its chance.
    pub is_sampled: bool,
}

impl Survey<'_> {
    pub fn served(&self) -> BTreeSet<String> {
        let all = self
            .answers
            .iter()
            .flat_map(|(_, served)| &served.addresses);
        all.cloned().collect()
    }

    pub fn ttl(&self) -> Option<i64> {
        self.answers
            .iter()
            .filter(|(_, served)| !served.addresses.is_disjoint(self.own))
            .map(|(_, served)| served.ttl)
            .max()
    }

    /// Returns the first server that does not have the records.
    pub fn difference(&self) -> Option<Difference> {
        let (server, served) = self
            .answers
            .iter()
            .find(|(_, served)| !self.is_as_wanted(&served.addresses))?;
        let addresses = &served.addresses;
        let kind = if self.records.is_empty() {
            DifferenceKind::NotDeleted
        } else if addresses.is_empty() || addresses == self.baseline {
            DifferenceKind::Missing
        } else if addresses.is_disjoint(self.own) {
            DifferenceKind::Unknown
        } else {
            DifferenceKind::Outdated
        };
        Some(Difference {
            server: server.clone(),
            kind,
        })
    }

    fn is_as_wanted(&self, served: &BTreeSet<String>) -> bool {
        if self.records.is_empty() {
            return served
                .intersection(self.own)
                .all(|address| self.baseline.contains(address));
        }
        let wanted = self.records.addresses(1);
        if !self.records.is_weighted() {
            return *served == wanted;
        }
        // Each answer has one set, which the server draws by the weights.
        let is_complete =
            !self.is_sampled || served.is_superset(&self.records.addresses(NOTICEABLE_SHARE));
        !served.is_empty() && served.is_subset(&wanted) && is_complete
    }
}
