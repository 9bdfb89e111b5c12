//! A compact map from resource name to amount.

use super::{CPU, MEMORY};

/// Resource amounts: millicores for CPU, whole units for everything else. Every scheduling decision reads CPU and memory of
/// every cluster, so these two are stored inline to avoid a pointer dereference.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amounts {
    cpu: Option<i64>,
    memory: Option<i64>,
    /// All other resources, sorted by name.
    others: Vec<(Box<str>, i64)>,
}

impl Amounts {
    pub(crate) fn get(&self, name: &str) -> Option<i64> {
        match name {
            CPU => self.cpu,
            MEMORY => self.memory,
            _ => self.find_index(name).ok().map(|at| self.others[at].1),
        }
    }

    /// Sets the amount of a resource, or removes the resource if `amount` is `None`.
    pub(crate) fn set(&mut self, name: &str, amount: Option<i64>) {
        match name {
            CPU => self.cpu = amount,
            MEMORY => self.memory = amount,
            _ => match (self.find_index(name), amount) {
                (Ok(at), Some(amount)) => self.others[at].1 = amount,
                (Ok(at), None) => drop(self.others.remove(at)),
                (Err(at), Some(amount)) => self.others.insert(at, (name.into(), amount)),
                (Err(_), None) => {}
            },
        }
    }

    /// Adds to the amount of a resource, and removes the resource if the sum is zero.
    pub(crate) fn add(&mut self, name: &str, amount: i64) {
        let sum = self.get(name).unwrap_or(0).saturating_add(amount);
        self.set(name, (sum != 0).then_some(sum));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, i64)> {
        let inline = [(CPU, self.cpu), (MEMORY, self.memory)].into_iter();
        (inline.filter_map(|(name, amount)| Some((name, amount?))))
            .chain(self.others.iter().map(|(name, amount)| (&**name, *amount)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.cpu.is_none() && self.memory.is_none() && self.others.is_empty()
    }

    fn find_index(&self, name: &str) -> Result<usize, usize> {
        self.others
            .binary_search_by(|(known, _)| (**known).cmp(name))
    }
}

impl<'a> FromIterator<(&'a str, i64)> for Amounts {
    fn from_iter<I: IntoIterator<Item = (&'a str, i64)>>(all: I) -> Self {
        let mut amounts = Self::default();
        for (name, amount) in all {
            amounts.set(name, Some(amount));
        }
        amounts.others.shrink_to_fit();
        amounts
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn amounts_behave_like_a_map(changes in prop::collection::vec((0..5_usize, any::<Option<i64>>()), 0..20)) {
            let names = [CPU, MEMORY, "pods", "example.com/gpu", "ephemeral-storage"];
            let (mut amounts, mut model) = (Amounts::default(), BTreeMap::new());
            for (at, amount) in changes {
                amounts.set(names[at], amount);
                model.remove(names[at]);
                model.extend(amount.map(|amount| (names[at], amount)));
            }
            for name in names {
                prop_assert_eq!(amounts.get(name), model.get(name).copied());
            }
            prop_assert_eq!(amounts.is_empty(), model.is_empty());
            prop_assert_eq!(amounts, model.into_iter().collect::<Amounts>());
        }
    }
}
