//! Validates `--store` and the `--etcd-*` flags.

use std::path::{Path, PathBuf};

use evenkeel_store::engine::etcd::{EtcdCredentials, EtcdOptions, Retention};

use super::{
    flags::ServeFlags,
    settings::{SettingsError, invalid_flag},
};

/// The default key prefix in etcd.
const DEFAULT_PREFIX: &str = "evenkeel";

/// The store to open.
#[derive(Clone, Debug, Default)]
pub enum Storage {
    /// A file in the data directory, used by this process only.
    #[default]
    Embedded,
    /// An etcd cluster, shared by all control planes with the same prefix.
    Etcd(Box<EtcdOptions>),
}

impl Storage {
    pub fn resolve(flags: &ServeFlags) -> Result<Self, SettingsError> {
        let url = match flags.store.as_deref().unwrap_or("embedded").parse() {
            Ok(url) => url,
            Err(reason) => return invalid_flag("store", reason),
        };
        let StoreUrl::Etcd {
            endpoints,
            prefix,
            secure,
        } = url
        else {
            return match etcd_flags(flags).into_iter().find(|(_, given)| *given) {
                Some((flag, _)) => invalid_flag(flag, "needs --store etcd://… or etcds://…"),
                None => Ok(Self::Embedded),
            };
        };
        let mut options = EtcdOptions::new(endpoints, &prefix);
        let mut tls_flags = etcd_flags(flags).into_iter().take(3);
        if let Some((flag, _)) = tls_flags.find(|(_, given)| *given && !secure) {
            return invalid_flag(flag, "needs --store etcds://…: etcd:// does not use TLS");
        }
        EtcdTlsFiles::of(flags).read_into(&mut options)?;
        options.login = match (&flags.etcd_user, &flags.etcd_password_file) {
            (None, None) => None,
            (Some(user), Some(path)) => Some(EtcdCredentials {
                user: user.clone(),
                password: password(path)?,
            }),
            (Some(_), None) => {
                return invalid_flag("etcd-password-file", "is required with --etcd-user");
            }
            (None, Some(_)) => {
                return invalid_flag("etcd-user", "is required with --etcd-password-file");
            }
        };
        if let Some(text) = &flags.etcd_compaction {
            options.compaction = match evenkeel_program::duration::parse(text) {
                // YAML 1.1 reads an unquoted `off` as false.
                _ if ["off", "false"].contains(&text.as_str()) => None,
                Err(why) if text.contains('M') => return invalid_flag("etcd-compaction", why),
                Ok(time) if time.as_secs() > 0 => Some(Retention {
                    time,
                    ..Retention::default()
                }),
                _ => {
                    return invalid_flag(
                        "etcd-compaction",
                        format!(
                            "{text:?} is neither `off` nor a duration of at least 1s, such as 5m"
                        ),
                    );
                }
            };
        }
        Ok(Self::Etcd(Box::new(options)))
    }
}

/// The files of `--etcd-ca`, `--etcd-cert` and `--etcd-key`.
#[derive(Clone, Debug)]
pub struct EtcdTlsFiles {
    ca: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
}

impl EtcdTlsFiles {
    pub(crate) fn of(flags: &ServeFlags) -> Self {
        Self {
            ca: flags.etcd_ca.clone(),
            certificate: flags.etcd_cert.clone(),
            key: flags.etcd_key.clone(),
        }
    }

    /// Sets the options to what the files have now.
    pub(crate) fn read_into(&self, options: &mut EtcdOptions) -> Result<(), SettingsError> {
        options.ca = self
            .ca
            .as_ref()
            .map(|path| read("etcd-ca", path))
            .transpose()?;
        options.identity = match (&self.certificate, &self.key) {
            (None, None) => None,
            (Some(certificate), Some(key)) => {
                Some((read("etcd-cert", certificate)?, read("etcd-key", key)?))
            }
            (Some(_), None) => return invalid_flag("etcd-key", "is required with --etcd-cert"),
            (None, Some(_)) => return invalid_flag("etcd-cert", "is required with --etcd-key"),
        };
        Ok(())
    }
}

/// Returns each `--etcd-*` flag and whether it is set. The three TLS flags come first.
fn etcd_flags(flags: &ServeFlags) -> [(&'static str, bool); 6] {
    [
        ("etcd-ca", flags.etcd_ca.is_some()),
        ("etcd-cert", flags.etcd_cert.is_some()),
        ("etcd-key", flags.etcd_key.is_some()),
        ("etcd-user", flags.etcd_user.is_some()),
        ("etcd-password-file", flags.etcd_password_file.is_some()),
        ("etcd-compaction", flags.etcd_compaction.is_some()),
    ]
}

fn read_text(flag: &'static str, path: &Path) -> Result<String, SettingsError> {
    evenkeel_program::text::read(path)
        .or_else(|error| invalid_flag(flag, format!("{}: {error}", path.display())))
}

fn read(flag: &'static str, path: &Path) -> Result<Vec<u8>, SettingsError> {
    read_text(flag, path).map(String::into_bytes)
}

fn password(path: &Path) -> Result<String, SettingsError> {
    Ok(read_text("etcd-password-file", path)?
        .trim_end_matches('\n')
        .to_owned())
}

#[derive(Debug, PartialEq, Eq)]
enum StoreUrl {
    Embedded,
    Etcd {
        endpoints: Vec<String>,
        prefix: String,
        secure: bool,
    },
}

impl std::str::FromStr for StoreUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "embedded" {
            return Ok(Self::Embedded);
        }
        let (secure, rest) = match text.split_once("://") {
            Some(("etcd", rest)) => (false, rest),
            Some(("etcds", rest)) => (true, rest),
            _ => {
                return Err(format!(
                    "{text:?} is not valid: expected `embedded`, etcd://HOST:PORT,…/PREFIX or etcds://…"
                ));
            }
        };
        let (members, prefix) = rest.split_once('/').unwrap_or((rest, DEFAULT_PREFIX));
        let prefix = prefix.trim_matches('/');
        let scheme = if secure { "https" } else { "http" };
        let endpoints = members
            .split(',')
            .map(str::trim)
            .map(|member| {
                let uri = format!("{scheme}://{member}");
                match uri.parse::<http::Uri>() {
                    Ok(parsed) if parsed.port().is_some() && !member.contains('@') => Ok(uri),
                    _ => Err(format!("{member:?} is not a valid HOST:PORT")),
                }
            })
            .collect::<Result<_, _>>()?;
        Ok(Self::Etcd {
            endpoints,
            prefix: if prefix.is_empty() {
                DEFAULT_PREFIX
            } else {
                prefix
            }
            .to_owned(),
            secure,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(change: impl FnOnce(&mut ServeFlags)) -> ServeFlags {
        let mut flags = ServeFlags::default();
        change(&mut flags);
        flags
    }

    #[test]
    fn store_urls_are_parsed() {
        let etcd = |endpoints: &[&str], prefix: &str, secure| {
            Ok(StoreUrl::Etcd {
                endpoints: endpoints.iter().map(ToString::to_string).collect(),
                prefix: prefix.into(),
                secure,
            })
        };
        let table = [
            ("embedded", Ok(StoreUrl::Embedded)),
            ("etcd://a:2379", etcd(&["http://a:2379"], "evenkeel", false)),
            (
                "etcd://a:2379/",
                etcd(&["http://a:2379"], "evenkeel", false),
            ),
            (
                "etcds://a:2379,[::1]:2379/fleets/one/",
                etcd(
                    &["https://a:2379", "https://[::1]:2379"],
                    "fleets/one",
                    true,
                ),
            ),
            ("etcd://a", Err(r#""a" is not a valid HOST:PORT"#)),
            ("etcd://a:2379,", Err(r#""" is not a valid HOST:PORT"#)),
            (
                "etcd://u:p@a:1",
                Err(r#""u:p@a:1" is not a valid HOST:PORT"#),
            ),
        ];
        for (text, expected) in table {
            let expected = expected.map_err(str::to_owned);
            assert_eq!(text.parse::<StoreUrl>(), expected, "{text}");
        }
        assert!("postgres://a".parse::<StoreUrl>().is_err());
    }

    #[test]
    fn errors_name_the_missing_or_unusable_flag() {
        let file = || Some("/nonexistent".into());
        let table = [
            (flags(|f| f.store = Some("x".into())), "--store: "),
            (flags(|f| f.etcd_ca = file()), "--etcd-ca: needs --store"),
            (
                flags(|f| {
                    f.store = Some("etcd://a:1".into());
                    f.etcd_ca = file();
                }),
                "--etcd-ca: needs --store etcds://",
            ),
            (
                flags(|f| {
                    f.store = Some("etcds://a:1".into());
                    f.etcd_ca = file();
                }),
                "--etcd-ca: /nonexistent: ",
            ),
            (
                flags(|f| {
                    f.store = Some("etcds://a:1".into());
                    f.etcd_cert = file();
                }),
                "--etcd-key: is required",
            ),
            (
                flags(|f| {
                    f.store = Some("etcd://a:1".into());
                    f.etcd_user = Some("u".into());
                }),
                "--etcd-password-file: is required",
            ),
        ];
        for (flags, expected) in table {
            let error = Storage::resolve(&flags).expect_err(expected).to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[test]
    fn compaction_can_be_tuned_or_left_to_etcd() {
        let kept = |text: &str| {
            let flags = ServeFlags {
                store: Some("etcd://a:1".into()),
                etcd_compaction: Some(text.into()),
                ..ServeFlags::default()
            };
            match Storage::resolve(&flags).map_err(|error| error.to_string())? {
                Storage::Etcd(options) => {
                    Ok::<_, String>(options.compaction.map(|retention| retention.time.as_secs()))
                }
                Storage::Embedded => unreachable!(),
            }
        };
        assert_eq!([kept("off"), kept("1h")], [Ok(None), Ok(Some(3600))]);
        for invalid in ["never", "0s", ""] {
            assert!(kept(invalid).unwrap_err().contains("--etcd-compaction"));
        }
    }
}
