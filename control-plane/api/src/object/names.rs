//! Validation and generation of object names.

use evenkeel_shared::validate::names;
use rand::RngExt;

use crate::kind::NameRule;

/// The length in bytes of the random suffix that is appended to a `generateName`.
pub(crate) const SUFFIX: usize = 5;

/// Validates a name and returns kube-apiserver's messages. With `prefix` it is a `generateName`, which may end in a dash.
pub(crate) fn check(rule: NameRule, name: &str, prefix: bool) -> Vec<String> {
    match rule {
        NameRule::DnsSubdomain => names::subdomain(&mask_trailing_dash(name, prefix)),
        NameRule::DnsLabel => names::dns_label(&mask_trailing_dash(name, prefix)),
        // A prefix is validated as if the suffix had been appended.
        NameRule::PathSegment if prefix => names::path_segment(&format!("{name}a")),
        NameRule::PathSegment => names::path_segment(name),
    }
}

/// Replaces the trailing dash of a prefix with a letter, because the suffix will follow it.
fn mask_trailing_dash(name: &str, prefix: bool) -> String {
    match name.strip_suffix('-') {
        Some(head) if prefix && !head.is_empty() => format!("{head}a"),
        _ => name.to_owned(),
    }
}

/// Returns a name for a `generateName`. As in Kubernetes, the prefix is cut so that the name has at most 63 bytes.
pub(crate) fn generate(prefix: &str) -> String {
    let end = prefix.floor_char_boundary(63 - SUFFIX);
    format!("{}{}", &prefix[..end], suffix())
}

/// Returns a random suffix of five characters without vowels or look-alikes, as kube-apiserver does.
pub(crate) fn suffix() -> String {
    const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let mut random = rand::rng();
    (0..SUFFIX)
        .map(|_| char::from(LETTERS[random.random_range(0..LETTERS.len())]))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_name_fits_into_a_label() {
        for (prefix, kept) in [
            ("web-".to_owned(), 4),
            ("a".repeat(63), 58),
            (format!("a{}", "é".repeat(40)), 57),
        ] {
            let name = generate(&prefix);
            assert_eq!(
                (&name[..kept], name.len()),
                (&prefix[..kept], kept + SUFFIX)
            );
        }
    }

    #[test]
    fn names() {
        let table = [
            (NameRule::DnsSubdomain, "a.b-c.d1", false, true),
            (NameRule::DnsSubdomain, "gen-", true, true),
            (NameRule::DnsSubdomain, "gen-", false, false),
            (NameRule::DnsSubdomain, "gen.", true, false),
            (NameRule::DnsLabel, "1a", false, true),
            (NameRule::DnsLabel, "a.b", false, false),
            (NameRule::PathSegment, "system:My_Role", false, true),
            (NameRule::PathSegment, "..", false, false),
            (NameRule::PathSegment, "a/b", false, false),
            (NameRule::PathSegment, "a%b", false, false),
        ];
        for (rule, name, prefix, good) in table {
            assert_eq!(
                check(rule, name, prefix).is_empty(),
                good,
                "{rule:?} {name} {prefix}"
            );
        }
    }
}
