//! An agent's report of the delivered objects in its member that the control plane does not know.

use serde::{Deserialize, Serialize};

use crate::witness::RememberedStop;

/// The name of the ConfigMap with the report, in the namespace of the cluster's Works. It exists only once there was something to report.
pub const CONFIG_MAP: &str = "evenkeel-holdings";
/// The key of the [`Holdings`] in that ConfigMap, as JSON.
pub const KEY: &str = "holdings.json";
/// The most bytes of a report. A ConfigMap takes 1 MiB.
const MAX_BYTES: usize = 900 << 10;

/// How a member differs from the Works of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Holdings {
    /// The objects that no Work names, workloads first.
    pub leftovers: Vec<Leftover>,
    /// The number of further ones, for which the report has no room.
    pub omitted: usize,
    /// The Cluster's annotation [`crate::pause::RESTORED_ANNOTATION`], if the next fields answer it.
    pub restored: String,
    /// The Works whose objects were changed by a Work that the backup lacks.
    pub newer: Vec<String>,
    /// The Works whose objects the member lacks.
    pub missing: Vec<String>,
    /// Whether the report has no room for all that is newer. All Works of the cluster then count as that.
    pub has_more_newer: bool,
    /// The emergency stop that the cluster had before the restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop: Option<RememberedStop>,
    /// The [keepsake](crate::witness) that the agent had before the restore.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub keepsake: String,
}

/// A delivered object that no Work names.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Leftover {
    /// The object's `apiVersion`.
    pub api_version: String,
    /// The object's kind.
    pub kind: String,
    /// The object's namespace, or the empty string.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// The name of the Work that delivered it. The Works of one template have the same name in all clusters.
    pub work: String,
    /// The UID of its template.
    pub template: String,
    /// The revision of that Work when its manifest last changed.
    pub revision: u64,
}

impl Holdings {
    /// Reads a report from the JSON of its ConfigMap.
    pub fn of_config_map(json: &[u8]) -> Option<Self> {
        let config_map: serde_json::Value = serde_json::from_slice(json).ok()?;
        serde_json::from_str(config_map["data"][KEY].as_str()?).ok()
    }

    /// Returns the report as JSON, shortened to fit its ConfigMap.
    pub fn encode(mut self) -> String {
        loop {
            let text = serde_json::to_string(&self).unwrap_or_default();
            if text.len() <= MAX_BYTES {
                return text;
            }
            let (count, names) = (self.leftovers.len(), self.newer.len() + self.missing.len());
            if count + names == 0 {
                return text;
            } else if count * 4 > names {
                self.leftovers.truncate(count * 3 / 4);
                self.omitted += count - self.leftovers.len();
            } else {
                (self.has_more_newer, self.newer, self.missing) = (true, Vec::new(), Vec::new());
            }
        }
    }
}

impl std::fmt::Display for Leftover {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.namespace.as_str() {
            "" => write!(formatter, "{} {}", self.kind, self.name),
            namespace => write!(formatter, "{} {namespace}/{}", self.kind, self.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_report_fits_and_says_what_it_omits() {
        let holdings = Holdings {
            leftovers: vec![Leftover::default(); 20_000],
            newer: vec!["w".repeat(60); 20_000],
            ..Holdings::default()
        };
        let text = holdings.encode();
        let read: Holdings = serde_json::from_str(&text).unwrap();
        assert!(text.len() <= MAX_BYTES && read.has_more_newer);
        assert!(!read.leftovers.is_empty());
        assert_eq!(read.leftovers.len() + read.omitted, 20_000);
    }
}
