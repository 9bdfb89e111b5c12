//! Fast lookup of a type's fields by name. A PodSpec has forty fields, and every stage of every write looks them up.

/// A map keyed by name, sorted by name length and then by name.
#[derive(Clone, Debug)]
pub(crate) struct ByName<Name, T> {
    /// The [`tag`] of each entry. Searching this compact array nearly always leaves only one name to compare.
    tags: Vec<u32>,
    entries: Vec<(Name, T)>,
}

/// Packs the length and the first two bytes of a name into an integer.
fn tag(name: &str) -> u32 {
    let length = u16::try_from(name.len()).unwrap_or(u16::MAX);
    let byte = |at| u32::from(name.as_bytes().get(at).copied().unwrap_or_default());
    u32::from(length) << 16 | byte(0) << 8 | byte(1)
}

impl<Name: AsRef<str>, T> ByName<Name, T> {
    /// Returns the index of a name, or as an error the index at which to insert it.
    fn search(&self, name: &str) -> Result<usize, usize> {
        let name_tag = tag(name);
        let from = self.tags.partition_point(|tag| *tag < name_tag);
        if self.tags.get(from) != Some(&name_tag) {
            return Err(from);
        }
        if self.entries[from].0.as_ref() == name {
            return Ok(from);
        }
        let same_tag_count = self.tags[from..].partition_point(|tag| *tag == name_tag);
        self.entries[from..][..same_tag_count]
            .binary_search_by(|(known, _)| known.as_ref().cmp(name))
            .map(|at| from + at)
            .map_err(|at| from + at)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&T> {
        self.search(name).ok().map(|at| &self.entries[at].1)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(Name, T)> {
        self.entries.iter()
    }

    /// Adds an entry, or replaces the one of that name.
    pub(crate) fn insert(&mut self, name: Name, value: T) {
        match self.search(name.as_ref()) {
            Ok(at) => self.entries[at].1 = value,
            Err(at) => {
                self.tags.insert(at, tag(name.as_ref()));
                self.entries.insert(at, (name, value));
            }
        }
    }
}

impl<Name, T> Default for ByName<Name, T> {
    fn default() -> Self {
        Self {
            tags: Vec::new(),
            entries: Vec::new(),
        }
    }
}

impl<Given: Into<Name>, Name: AsRef<str>, T> FromIterator<(Given, T)> for ByName<Name, T> {
    fn from_iter<I: IntoIterator<Item = (Given, T)>>(given: I) -> Self {
        let given = given.into_iter().map(|(name, value)| (name.into(), value));
        let mut entries: Vec<(Name, T)> = given.collect();
        entries.sort_by(|(a, _), (b, _)| {
            let (a, b) = (a.as_ref(), b.as_ref());
            (tag(a), a).cmp(&(tag(b), b))
        });
        let tags = entries.iter().map(|(name, _)| tag(name.as_ref())).collect();
        Self { tags, entries }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection, prelude::*};

    use super::*;

    const NAME: &str = "[ab]{0,4}";

    proptest! {
        #[test]
        fn behaves_like_a_btree_map(
            mut map in collection::btree_map(NAME, any::<u8>(), 0..16),
            later in collection::vec((NAME, any::<u8>()), 0..32),
        ) {
            let mut names: ByName<String, u8> = map.clone().into_iter().collect();
            for (name, value) in later {
                prop_assert_eq!(names.get(&name), map.get(&name));
                names.insert(name.clone(), value);
                map.insert(name, value);
            }
        }
    }
}
