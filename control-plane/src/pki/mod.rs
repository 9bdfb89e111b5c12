//! The control plane's keys and certificates: the CA, the serving certificate and the admin kubeconfig.
//!
//! The CA is generated in `pki/` of the data directory at the first start, unless `--ca-cert` supplies one. A generated serving
//! certificate is kept in memory and renewed without a restart. One from `--tls-cert` is reloaded when its files change.
//! Key material never appears in logs or errors.

mod ca;
mod error;
mod files;
pub mod kubeconfig;
mod serving;
pub mod shared_ca;
#[cfg(test)]
mod tests;
mod tls;

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

pub(crate) use ca::certificate_pem;
pub use ca::{CertificateAuthority, issued_at, subject};
pub use error::PkiError;
use evenkeel_api::auth::Clock;
use jiff::Timestamp;
use parking_lot::Mutex;
use rcgen::SanType;
use rustls::{ServerConfig, pki_types::CertificateDer, server::ProducesTickets};
use serving::ServingCertificate;
pub use serving::{ServingFiles, host_name};
pub use tls::{describe_error, provider};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// How often certificates are checked for renewal.
const RENEWAL_CHECK_PERIOD: Duration = Duration::from_hours(1);
/// How often the files of `--tls-cert` and `--tls-key` are reloaded.
const RELOAD_PERIOD: Duration = Duration::from_mins(1);

/// The files of a CA that the operator supplies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaFiles {
    /// The CA certificate in PEM.
    pub certificate: PathBuf,
    /// The CA key in PEM, which signs the agent and admin certificates.
    pub key: PathBuf,
    /// A serving certificate signed by this CA. If it is `None`, the control plane issues its own.
    pub serving: Option<ServingFiles>,
}

/// The location of the key material, and the names that the serving certificate must cover.
#[derive(Clone, Debug)]
pub struct PkiOptions {
    pub data_dir: PathBuf,
    /// The address that the server is bound to (with the real port).
    pub bind: SocketAddr,
    /// Further DNS names and IP addresses that clients reach the server by.
    pub advertise: Vec<String>,
    /// The operator's CA, used instead of a generated one.
    pub operator_ca: Option<CaFiles>,
}

/// The key material of a running control plane.
pub struct Pki {
    ca: Arc<CertificateAuthority>,
    names: Vec<SanType>,
    operator_serving: Option<ServingFiles>,
    admin_kubeconfig: PathBuf,
    server: String,
    ticketer: Arc<dyn ProducesTickets>,
    active: Mutex<ActiveCertificate>,
    config: watch::Sender<Arc<ServerConfig>>,
}

/// The serving certificate in use.
struct ActiveCertificate {
    leaf: CertificateDer<'static>,
    not_after: Timestamp,
    /// The last renewal error, kept so that a repeated error is logged only once.
    last_error: Option<String>,
}

impl fmt::Debug for Pki {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pki")
            .field("authority", &self.ca)
            .field("server", &self.server)
            .finish_non_exhaustive()
    }
}

/// Returns whether less than a third of a certificate's lifetime is left.
fn needs_renewal(not_after: Timestamp, lifetime: Duration, now: Timestamp) -> bool {
    let left = not_after.duration_since(now);
    left < jiff::SignedDuration::try_from(lifetime / 3).unwrap_or(jiff::SignedDuration::MAX)
}

fn not_after(der: &[u8]) -> Option<Timestamp> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()
}

impl Pki {
    /// Loads or generates the CA and the serving certificate, and writes `admin.kubeconfig` in the data directory.
    pub fn open(options: &PkiOptions, now: Timestamp) -> Result<Self, PkiError> {
        let ca = Arc::new(match &options.operator_ca {
            None => CertificateAuthority::open_or_create(&options.data_dir.join("pki"), now)?,
            Some(files) => CertificateAuthority::load(&files.certificate, &files.key, now)?,
        });
        if needs_renewal(ca.not_after(), Duration::from_hours(365 * 24), now) {
            tracing::warn!(not_after = %ca.not_after(), "the certificate authority expires within four months");
        }
        let names = serving::names(
            options.bind.ip(),
            serving::host_name().as_deref(),
            &options.advertise,
        )?;
        let operator_serving = options
            .operator_ca
            .as_ref()
            .and_then(|files| files.serving.clone());
        let serving = match &operator_serving {
            None => ServingCertificate::issue(&ca, &names, now)?,
            Some(files) => ServingCertificate::load(files, &ca, now)?,
        };
        let ticketer = tls::ticketer()?;
        let config = tls::server_config(&serving, &ca, Arc::clone(&ticketer))?;
        let pki = Self {
            names,
            operator_serving,
            admin_kubeconfig: options.data_dir.join("admin.kubeconfig"),
            server: local_url(options.bind),
            ticketer,
            active: Mutex::new(ActiveCertificate {
                leaf: serving.chain[0].clone(),
                not_after: serving.not_after(),
                last_error: None,
            }),
            config: watch::Sender::new(config),
            ca,
        };
        pki.ensure_admin_kubeconfig(now)?;
        Ok(pki)
    }

    /// Returns a watch of the server's TLS configuration, which changes with the serving certificate.
    pub fn server_config(&self) -> watch::Receiver<Arc<ServerConfig>> {
        self.config.subscribe()
    }

    pub fn ca(&self) -> &Arc<CertificateAuthority> {
        &self.ca
    }

    /// Returns the `sha256:<hex>` pin of the CA's public key, which a joining agent verifies.
    pub fn ca_pin(&self) -> &str {
        self.ca.pin()
    }

    pub fn ca_pem(&self) -> String {
        self.ca.certificate_pem()
    }

    pub fn admin_kubeconfig(&self) -> &Path {
        &self.admin_kubeconfig
    }

    /// Returns the URL of the server as seen from this host.
    pub fn local_server(&self) -> &str {
        &self.server
    }

    /// Returns the expiry time of the serving certificate.
    pub fn serving_not_after(&self) -> Timestamp {
        self.active.lock().not_after
    }

    fn ensure_admin_kubeconfig(&self, now: Timestamp) -> Result<(), PkiError> {
        if kubeconfig::ensure_admin(&self.admin_kubeconfig, &self.server, &self.ca, now)? {
            tracing::info!(path = %self.admin_kubeconfig.display(), "admin kubeconfig written");
        }
        Ok(())
    }

    /// Renews certificates and reloads the operator's files periodically, until `stop` is cancelled.
    pub async fn run(&self, clock: Clock, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(if self.operator_serving.is_some() {
            RELOAD_PERIOD
        } else {
            RENEWAL_CHECK_PERIOD
        });
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = ticks.tick() => self.refresh(clock()),
            }
        }
    }

    /// Renews or reloads the certificates once. An error is logged, and the current certificate stays in use.
    pub fn refresh(&self, now: Timestamp) {
        if let Err(error) = self.renew_serving(now) {
            let last_error = error.to_string();
            let mut active = self.active.lock();
            if active.last_error.as_deref() != Some(&last_error) {
                tracing::warn!(%error, not_after = %active.not_after, "failed to renew the serving certificate; keeping the current one");
                active.last_error = Some(last_error);
            }
        }
        if let Err(error) = self.ensure_admin_kubeconfig(now) {
            tracing::warn!(%error, "failed to renew the admin kubeconfig");
        }
    }

    fn renew_serving(&self, now: Timestamp) -> Result<(), PkiError> {
        let serving = match &self.operator_serving {
            // A certificate that expires with the CA cannot be extended by renewing it.
            None if needs_renewal(self.serving_not_after(), serving::LIFETIME, now)
                && self.ca.not_after() > self.serving_not_after() =>
            {
                ServingCertificate::issue(&self.ca, &self.names, now)?
            }
            None => return Ok(()),
            Some(files) => ServingCertificate::load(files, &self.ca, now)?,
        };
        let mut active = self.active.lock();
        active.last_error = None;
        if active.leaf == serving.chain[0] {
            return Ok(());
        }
        let config = tls::server_config(&serving, &self.ca, Arc::clone(&self.ticketer))?;
        active.leaf = serving.chain[0].clone();
        active.not_after = serving.not_after();
        self.config.send_replace(config);
        tracing::info!(not_after = %active.not_after, "serving certificate renewed");
        Ok(())
    }
}

/// Returns the URL for clients on this host. A wildcard bind address is replaced by the loopback address.
fn local_url(bind: SocketAddr) -> String {
    let ip = match bind.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    format!("https://{}", SocketAddr::new(ip, bind.port()))
}
