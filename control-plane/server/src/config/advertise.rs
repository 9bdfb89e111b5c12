//! The addresses under which clients and agents reach the control plane.

use std::net::{IpAddr, Ipv6Addr};

use http::{Uri, uri::Authority};

/// One entry of `--advertise`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advertised {
    /// A DNS name or an IP address, without brackets.
    pub host: String,
    /// The port, if it is not that of `--bind`, as behind a load balancer.
    pub port: Option<u16>,
}

impl Advertised {
    /// Parses the entries of `--advertise`.
    pub(crate) fn parse_all(entries: &[String]) -> Result<Vec<Self>, String> {
        let all = evenkeel_program::list::normalize(entries);
        if all.is_empty() && !entries.is_empty() {
            return Err("the name is empty".to_owned());
        }
        let parse = |text: &String| {
            Self::parse(text).ok_or_else(|| format!("{text:?} is not NAME or NAME:PORT, such as fleet.example.com:443 or [2001:db8::1]:443"))
        };
        all.iter().map(parse).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        if text.parse::<Ipv6Addr>().is_ok() {
            return Some(Self {
                host: text.to_owned(),
                port: None,
            });
        }
        let in_url = text
            .strip_prefix("https://")
            .map(|rest| rest.trim_end_matches('/'));
        let authority: Authority = in_url.unwrap_or(text).parse().ok()?;
        let port = match authority.as_str().strip_prefix(authority.host())? {
            "" => in_url.map(|_| 443),
            _ => Some(authority.port_u16().filter(|port| *port != 0)?),
        };
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        (!host.is_empty()).then_some(Self { host, port })
    }

    /// Returns the URL, with `bound` as the default port.
    pub(crate) fn url(&self, bound: u16) -> String {
        let (host, port) = (&self.host, self.port.unwrap_or(bound));
        if host.contains(':') {
            format!("https://[{host}]:{port}")
        } else {
            format!("https://{host}:{port}")
        }
    }
}

/// Returns whether a URL leads to the machine that dials it.
pub fn is_loopback(url: &str) -> bool {
    let url = url.parse::<Uri>().unwrap_or_default();
    let host = url
        .host()
        .unwrap_or_default()
        .trim_matches(['[', ']'])
        .to_lowercase();
    host.rsplit('.').next() == Some("localhost")
        || host
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback() || address.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_may_have_a_port() {
        let table = [
            ("a.example", Some("https://a.example:6443")),
            (" a.example:443, b", Some("https://a.example:443")),
            ("https://a.example/", Some("https://a.example:443")),
            ("2001:db8::1", Some("https://[2001:db8::1]:6443")),
            ("[2001:db8::1]:1", Some("https://[2001:db8::1]:1")),
            ("a.example:", None),
            ("a.example:70000", None),
            ("http://a.example", None),
            ("me@a.example", None),
            (" ", None),
        ];
        for (text, url) in table {
            let parsed = Advertised::parse_all(&[text.to_owned()]).ok();
            assert_eq!(parsed.map(|all| all[0].url(6443)).as_deref(), url, "{text}");
        }
    }
}
