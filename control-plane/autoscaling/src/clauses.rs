//! Says each thing about some clusters once, however many they are.

use std::collections::{BTreeMap, BTreeSet};

const MAX_NAMED: usize = 5;

/// The names of clusters, by a predicate such as `is not Ready`.
#[derive(Debug, Default)]
pub(crate) struct Clauses(BTreeMap<String, BTreeSet<String>>);

impl Clauses {
    pub(crate) fn add(&mut self, cluster: &str, predicate: String) {
        self.0
            .entry(predicate)
            .or_default()
            .insert(cluster.to_owned());
    }

    pub(crate) fn extend(&mut self, other: Self) {
        for (predicate, clusters) in other.0 {
            self.0.entry(predicate).or_default().extend(clusters);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the first clauses, as in `each of a, b is not Ready; c omits a metric`.
    pub(crate) fn text(&self) -> Option<String> {
        let clause = |(predicate, clusters): (&String, &BTreeSet<String>)| {
            let names = first(clusters.iter().cloned(), ", ");
            format!(
                "{}{names} {predicate}",
                if clusters.len() > 1 { "each of " } else { "" }
            )
        };
        (!self.is_empty()).then(|| first(self.0.iter().map(clause), "; "))
    }
}

/// Joins the first few items, and counts the others.
pub(crate) fn first(items: impl ExactSizeIterator<Item = String>, separator: &str) -> String {
    let (more, named) = (
        items.len().saturating_sub(MAX_NAMED),
        items.take(MAX_NAMED).collect::<Vec<_>>(),
    );
    match more {
        0 => named.join(separator),
        more => format!("{} and {more} more", named.join(separator)),
    }
}
