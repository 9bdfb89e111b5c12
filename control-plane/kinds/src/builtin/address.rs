//! Strict IP address and CIDR validation, which rejects spellings that different programs parse differently.

use std::net::IpAddr;

use crate::field_errors::{FieldErrors, FieldPath};

impl FieldErrors {
    /// Validates an IP address.
    pub(crate) fn ip_address(&mut self, at: FieldPath<'_>, text: &str) {
        match text.parse::<IpAddr>() {
            Ok(IpAddr::V6(address)) if address.to_ipv4_mapped().is_some() => {
                self.invalid(at, text, "must not be an IPv4-mapped IPv6 address");
            }
            Ok(_) => {}
            Err(_) if strip_leading_zeros(text).parse::<IpAddr>().is_ok() => {
                self.invalid(at, text, "must not have leading 0s");
            }
            Err(_) => {
                let why = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";
                self.invalid(at, text, why);
            }
        }
    }

    /// Rejects addresses that cannot be an endpoint: unspecified, loopback, link-local and link-local multicast.
    pub(crate) fn endpoint_ip(&mut self, at: FieldPath<'_>, text: &str) {
        let Ok(address) = text.parse::<IpAddr>() else {
            return;
        };
        let (is_local, is_local_multicast) = match address {
            IpAddr::V4(address) => {
                let group = address.octets()[..3] == [224, 0, 0];
                (address.is_link_local(), group)
            }
            IpAddr::V6(address) => {
                let group = address.segments()[0] & 0xff0f == 0xff02;
                (address.is_unicast_link_local(), group)
            }
        };
        let unspecified = format!("may not be unspecified ({text})");
        for (is_wrong, why) in [
            (address.is_unspecified(), unspecified.as_str()),
            (
                address.is_loopback(),
                "may not be in the loopback range (127.0.0.0/8, ::1/128)",
            ),
            (
                is_local,
                "may not be in the link-local range (169.254.0.0/16, fe80::/10)",
            ),
            (
                is_local_multicast,
                "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)",
            ),
        ] {
            if is_wrong {
                self.invalid(at, text, why);
            }
        }
    }

    /// Validates a CIDR.
    pub(crate) fn cidr(&mut self, at: FieldPath<'_>, text: &str) {
        let strict = parse_cidr(text);
        match strict.or_else(|| parse_cidr(&strip_leading_zeros(text))) {
            None => {
                let why = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";
                self.invalid(at, text, why);
            }
            Some(_) if strict.is_none() => {
                let why = "must not have leading 0s in IP or prefix length";
                self.invalid(at, text, why);
            }
            Some((IpAddr::V6(address), _)) if address.to_ipv4_mapped().is_some() => {
                self.invalid(at, text, "must not have an IPv4-mapped IPv6 address");
            }
            Some((address, length)) if bits(address) != masked(address, length) => {
                self.invalid(at, text, "must not have bits set beyond the prefix length");
            }
            Some(_) => {}
        }
    }
}

/// Parses an IP address, allowing leading zeros.
fn parse_lenient(text: &str) -> Option<IpAddr> {
    let strictly = text.parse::<IpAddr>();
    strictly.or_else(|_| strip_leading_zeros(text).parse()).ok()
}

/// Returns whether `text` is an IP address, allowing leading zeros.
pub(crate) fn is_address(text: &str) -> bool {
    parse_lenient(text).is_some()
}

/// Returns a warning if an IP address is not in canonical form.
pub(crate) fn ip_warning(at: FieldPath<'_>, text: &str) -> Option<String> {
    match (text.parse::<IpAddr>(), parse_lenient(text)?) {
        (Ok(IpAddr::V4(_)), _) => None,
        (Ok(IpAddr::V6(address)), _) if address.to_ipv4_mapped().is_none() => {
            let canonical = address.to_string();
            (canonical != text).then(|| {
                format!(
                    "{at}: IPv6 address {text:?} should be in RFC 5952 canonical format ({canonical:?})"
                )
            })
        }
        (_, address) => {
            let canonical = address.to_canonical();
            Some(format!(
                "{at}: non-standard IP address {text:?} is invalid: use \"{canonical}\""
            ))
        }
    }
}

/// Returns a warning if an IPv6 CIDR is not in canonical form.
pub(crate) fn cidr_warning(at: FieldPath<'_>, text: &str) -> Option<String> {
    let (address, length) = parse_cidr(text)?;
    let canonical = format!("{address}/{length}");
    (address.is_ipv6() && canonical != text).then(|| {
        format!(
            "{at}: IPv6 CIDR value {text:?} should be in RFC 5952 canonical format ({canonical:?})"
        )
    })
}

/// Strips the leading zeros, which some parsers read as octal, from an IPv4 address and from a prefix length.
fn strip_leading_zeros(text: &str) -> String {
    let (address, length) = match text.split_once('/') {
        Some((address, length)) => (address, Some(length)),
        None => (text, None),
    };
    let short = |number: &str| match number.trim_start_matches('0') {
        "" if !number.is_empty() => "0".to_owned(),
        rest => rest.to_owned(),
    };
    let address = if address.contains(':') {
        address.to_owned()
    } else {
        address.split('.').map(short).collect::<Vec<_>>().join(".")
    };
    match length {
        Some(length) => format!("{address}/{}", short(length)),
        None => address,
    }
}

/// Parses a CIDR into its address and prefix length.
pub(crate) fn parse_cidr(text: &str) -> Option<(IpAddr, u32)> {
    let (address, length) = text.split_once('/')?;
    let address = address.parse::<IpAddr>().ok()?;
    let is_plain = length == "0" || !length.starts_with(['0', '+']);
    let length = length.parse::<u32>().ok().filter(|_| is_plain)?;
    (length <= width(address)).then_some((address, length))
}

fn width(address: IpAddr) -> u32 {
    if address.is_ipv4() { 32 } else { 128 }
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Returns the address with all bits beyond the prefix length cleared.
pub(crate) fn masked(address: IpAddr, length: u32) -> u128 {
    let beyond = width(address) - length;
    bits(address)
        .checked_shr(beyond)
        .and_then(|prefix| prefix.checked_shl(beyond))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(check: impl FnOnce(&mut FieldErrors)) -> String {
        let mut errors = FieldErrors::default();
        check(&mut errors);
        let texts = errors
            .into_vec()
            .into_iter()
            .map(|expected| expected.to_string());
        texts.collect()
    }

    #[test]
    fn ambiguous_addresses_are_rejected() {
        for (text, expected) in [
            ("10.0.0.1", ""),
            ("::1", ""),
            ("FE80::0abc", ""),
            ("010.0.0.1", "leading 0s"),
            ("::ffff:1.2.3.4", "IPv4-mapped"),
            ("10.0.0", "valid IP"),
            ("", "valid IP"),
        ] {
            let found = found(|errors| errors.ip_address(FieldPath::Root("a"), text));
            assert_eq!(found.is_empty(), expected.is_empty(), "{text}: {found}");
            assert!(found.contains(expected), "{text}: {found}");
        }
        for (text, expected) in [
            ("10.0.0.0/8", ""),
            ("0.0.0.0/0", ""),
            ("::/0", ""),
            ("2001:db8::/64", ""),
            ("10.0.0.1/8", "bits set"),
            ("10.0.0.0/08", "leading 0s"),
            ("010.0.0.0/8", "leading 0s"),
            ("10.0.0.0/33", "valid CIDR"),
            ("10.0.0.0", "valid CIDR"),
        ] {
            let found = found(|errors| errors.cidr(FieldPath::Root("a"), text));
            assert_eq!(found.is_empty(), expected.is_empty(), "{text}: {found}");
            assert!(found.contains(expected), "{text}: {found}");
        }
    }

    #[test]
    fn non_canonical_spellings_get_a_warning() {
        let at = FieldPath::Root("a");
        for (text, canonical) in [
            ("10.0.0.1", ""),
            ("2001:db8::1", ""),
            ("2001:DB8:0::1", "\"2001:db8::1\""),
            ("010.0.0.1", "use \"10.0.0.1\""),
            ("::ffff:1.2.3.4", "use \"1.2.3.4\""),
            ("x", ""),
        ] {
            let warning = ip_warning(at, text).unwrap_or_default();
            assert_eq!(
                warning.is_empty(),
                canonical.is_empty(),
                "{text}: {warning}"
            );
            assert!(warning.contains(canonical), "{text}: {warning}");
        }
        assert_eq!(cidr_warning(at, "2001:db8::/64"), None);
        assert!(cidr_warning(at, "2001:DB8::/64").is_some());
    }
}
