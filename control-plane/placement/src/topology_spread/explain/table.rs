//! Formats explanations as messages and tables.

use std::fmt::{self, Write as _};

use super::{ConstraintReport, DomainReport, Explanation, NodeOutcome, NodeReport};

impl fmt::Display for NodeOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open => f.write_str("had capacity for more replicas"),
            Self::Full => f.write_str("had no free capacity"),
            Self::NotAccepted => f.write_str("did not match the pod's node selector or affinity"),
            Self::Tainted { taint } => write!(f, "had untolerated taint {taint}"),
            Self::MissingKey { topology_key } => {
                write!(f, "had no label {topology_key} (the topologyKey)")
            }
            Self::Skewed {
                topology_key,
                domain,
                count,
                minimum,
                skew,
                max_skew,
            } => write!(
                f,
                "would exceed maxSkew {max_skew} in {topology_key}={domain} ({count} pods, global minimum {minimum}, skew would be {skew})"
            ),
        }
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let placed = self.replicas - self.unplaced.min(self.replicas);
        write!(f, "{placed} of {} replicas placed", self.replicas)?;
        if self.unplaced > 0 {
            write!(f, ", {} unplaced", self.unplaced)?;
        }
        writeln!(f, "\n")?;
        write_table(
            f,
            ["NODE", "REPLICAS", "PREVIOUS", "CAPACITY", "NEXT REPLICA"],
            self.places.iter().map(node_row),
        )?;
        for constraint in &self.constraints {
            writeln!(f, "\n{constraint}")?;
            write_table(
                f,
                ["DOMAIN", "PODS", "REPLICAS", "NODES", "NOTE"],
                constraint
                    .domains
                    .iter()
                    .map(|each| domain(constraint, each)),
            )?;
        }
        Ok(())
    }
}

impl fmt::Display for ConstraintReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} by {}: skew {}, maxSkew {}, global minimum {}",
            self.when_unsatisfiable, self.topology_key, self.skew, self.max_skew, self.minimum
        )?;
        if i64::try_from(self.counted_domains).is_ok_and(|count| count < self.min_domains) {
            write!(
                f,
                ", because there are only {} eligible domains and minDomains is {}",
                self.counted_domains, self.min_domains
            )?;
        }
        Ok(())
    }
}

fn node_row(node_row: &NodeReport) -> [String; 5] {
    [
        node_row.name.clone(),
        node_row.replicas.to_string(),
        node_row.previous.to_string(),
        node_row
            .capacity
            .map_or_else(|| "-".to_owned(), |capacity| capacity.to_string()),
        node_row.reason.clone(),
    ]
}

fn domain(constraint: &ConstraintReport, domain: &DomainReport) -> [String; 5] {
    let note = if domain.empty {
        "known, has no nodes yet"
    } else if !domain.counted {
        "excluded by a node inclusion policy or a missing label"
    } else if domain.count - constraint.minimum > constraint.max_skew {
        "exceeds maxSkew"
    } else if domain.count <= constraint.minimum {
        "at the global minimum"
    } else {
        ""
    };
    [
        domain.value.clone(),
        domain.count.to_string(),
        domain.replicas.to_string(),
        domain.places.to_string(),
        note.to_owned(),
    ]
}

/// Writes a table whose columns are as wide as their widest entry, without trailing spaces.
fn write_table<const N: usize>(
    f: &mut fmt::Formatter<'_>,
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> fmt::Result {
    let mut lines = vec![head.map(str::to_owned)];
    lines.extend(rows);
    let width = |column: usize| {
        let widths = lines.iter().map(|line| line[column].chars().count());
        widths.max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..N).map(width).collect();
    for line in &lines {
        let mut text = String::new();
        for (entry, width) in line.iter().zip(&widths) {
            write!(text, "{entry:<width$}  ")?;
        }
        writeln!(f, "{}", text.trim_end())?;
    }
    Ok(())
}
