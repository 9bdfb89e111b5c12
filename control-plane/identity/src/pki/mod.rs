//! The control plane's keys and certificates: the CA, the serving certificate and the admin kubeconfig.
//!
//! The CA is generated in `pki/` of the data directory at the first start, unless `--ca-cert` supplies one. A generated serving
//! certificate is kept in memory and renewed without a restart. The files that an operator supplies are reloaded when they change.
//! Key material never appears in logs or errors.

pub mod admin_ledger;
mod authority;
mod ca;
pub mod ca_files;
mod error;
pub mod files;
mod inspect;
pub mod kubeconfig;
pub mod replica;
mod serving;
pub mod shared_ca;
mod sni;
#[cfg(test)]
mod tests;
mod tls;
mod user;

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use admin_ledger::AdminLedger;
pub use authority::Authority;
pub use ca::certificate_pem;
pub(crate) use ca::issued_at;
pub use ca::{CertificateAuthority, subject};
pub use error::PkiError;
use evenkeel_api::auth::Clock;
pub(crate) use inspect::is_signed_by;
pub use inspect::{certificate_id, not_after};
use jiff::{SignedDuration, Timestamp};
use parking_lot::{Mutex, RwLock};
use rcgen::SanType;
use rustls::{ServerConfig, pki_types::CertificateDer, server::ProducesTickets};
use serving::ServingCertificate;
pub use serving::{ServingFiles, host_name};
use sni::SniCertificate;
pub(crate) use tls::describe_error;
pub use tls::provider;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often certificates are checked for renewal.
const RENEWAL_CHECK_PERIOD: Duration = Duration::from_hours(1);
/// How often the wall clock is checked for having been set back, and by how much it has to be.
const CLOCK_CHECK_PERIOD: Duration = Duration::from_secs(5);
const MAX_CLOCK_JITTER: Duration = Duration::from_mins(1);
/// How often the files of the operator are reloaded.
const RELOAD_PERIOD: Duration = Duration::from_mins(1);

/// How long before its expiry a CA is warned of.
const CA_EXPIRY_WARNING: SignedDuration = SignedDuration::from_hours(122 * 24);
/// How long before its expiry a serving certificate from `--tls-cert` is warned of.
const SERVING_EXPIRY_WARNING: SignedDuration = SignedDuration::from_hours(14 * 24);
/// How often these warnings are repeated.
const WARNING_PERIOD: SignedDuration = SignedDuration::from_hours(24);

/// The files of a CA that the operator supplies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaFiles {
    /// The CA certificate in PEM.
    pub certificate: PathBuf,
    /// The CA key in PEM, which signs the agent and admin certificates.
    pub key: PathBuf,
    /// Further CA certificates in PEM, whose client certificates are accepted and which agents trust too.
    pub extra: Option<PathBuf>,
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
    /// The files of `--tls-sni-cert`.
    pub sni: Option<ServingFiles>,
}

/// The key material of a running control plane.
pub struct Pki {
    authority: RwLock<Arc<Authority>>,
    /// Increases whenever `authority` changes.
    generation: AtomicU64,
    directory: PathBuf,
    operator_ca: Option<CaFiles>,
    sni: Option<Arc<SniCertificate>>,
    admin: Mutex<AdminState>,
    last_warning: Mutex<Timestamp>,
    names: Vec<SanType>,
    operator_serving: Option<ServingFiles>,
    admin_kubeconfig: PathBuf,
    server: String,
    ticketer: Arc<dyn ProducesTickets>,
    active: Mutex<ActiveCertificate>,
    config: watch::Sender<Arc<ServerConfig>>,
}

/// The certificate in the admin kubeconfig, and the earlier ones.
#[derive(Clone, Default)]
pub struct AdminState {
    pub certificate: Vec<u8>,
    pub ledger: AdminLedger,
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
            .field("authority", &self.ca())
            .field("server", &self.server)
            .finish_non_exhaustive()
    }
}

/// Returns whether less than a third of a certificate's lifetime is left, or more than all of it because the clock was set back.
fn needs_renewal(not_after: Timestamp, lifetime: Duration, now: Timestamp) -> bool {
    let left = not_after.duration_since(now);
    left < SignedDuration::try_from(lifetime / 3).unwrap_or(SignedDuration::MAX)
        || is_early(not_after, lifetime, now)
}

/// Returns whether a certificate is not valid yet, because it was issued while the clock was ahead.
fn is_early(not_after: Timestamp, lifetime: Duration, now: Timestamp) -> bool {
    Duration::try_from(not_after.duration_since(now))
        .is_ok_and(|left| left > lifetime + MAX_CLOCK_JITTER)
}

impl Pki {
    /// Loads or generates the CA and the serving certificate, and writes `admin.kubeconfig` in the data directory.
    pub fn open(options: &PkiOptions, now: Timestamp) -> Result<Self, PkiError> {
        let directory = options.data_dir.join("pki");
        let authority = Authority::open(options.operator_ca.as_ref(), &directory, now)?;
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
            None => ServingCertificate::issue(&authority, &names, now)?,
            Some(files) => ServingCertificate::load(files, &authority.ca, now)?,
        };
        let ticketer = tls::ticketer()?;
        let sni = (options.sni.as_ref())
            .map(|files| SniCertificate::open(files, &serving.chain[0]).map(Arc::new));
        let sni = sni.transpose()?;
        let config = tls::server_config(&serving, sni.clone(), &authority, Arc::clone(&ticketer))?;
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
            authority: RwLock::new(Arc::new(authority)),
            generation: AtomicU64::new(0),
            directory,
            operator_ca: options.operator_ca.clone(),
            sni,
            admin: Mutex::default(),
            last_warning: Mutex::default(),
        };
        pki.ensure_admin_kubeconfig(false, now)?;
        pki.warn_of_expiry(now);
        Ok(pki)
    }

    /// Returns a watch of the server's TLS configuration, which changes with the serving certificate.
    pub fn server_config(&self) -> watch::Receiver<Arc<ServerConfig>> {
        self.config.subscribe()
    }

    pub fn authority(&self) -> Arc<Authority> {
        Arc::clone(&self.authority.read())
    }

    /// Returns the CA that signs.
    pub fn ca(&self) -> Arc<CertificateAuthority> {
        Arc::clone(&self.authority.read().ca)
    }

    /// Returns a number that increases whenever the trusted CAs change.
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Returns the trusted CAs in PEM.
    pub fn ca_pem(&self) -> String {
        self.authority().bundle()
    }

    /// Returns the directory of the generated CA, or `None` if the operator supplies the CA.
    pub fn generated_ca_directory(&self) -> Option<&Path> {
        self.operator_ca.is_none().then_some(&self.directory)
    }

    /// Loads the CA again. If it was rotated or retired, the serving certificate and the admin kubeconfig follow.
    pub fn reload_ca(&self, now: Timestamp) -> Result<(), PkiError> {
        let mut authority = Authority::open(self.operator_ca.as_ref(), &self.directory, now)?;
        if authority.bundle() == self.ca_pem() {
            return Ok(());
        }
        if let Some(files) =
            (self.operator_ca.as_ref()).filter(|_| !authority.follows(&self.authority()))
        {
            let why = "the new CA would lock out every agent: rotate it with --extra-ca-cert, or restart to use it anyway";
            return Err(PkiError::file(&files.certificate, why));
        }
        authority.is_successor = true;
        let serving = match &self.operator_serving {
            None => ServingCertificate::issue(&authority, &self.names, now)?,
            Some(files) => ServingCertificate::load(files, &authority.ca, now)?,
        };
        let mut active = self.active.lock();
        let config = tls::server_config(
            &serving,
            self.sni.clone(),
            &authority,
            Arc::clone(&self.ticketer),
        )?;
        (active.leaf, active.not_after) = (serving.chain[0].clone(), serving.not_after());
        self.config.send_replace(config);
        tracing::info!(
            pin = authority.ca.pin(),
            trusted = authority.trusted().count(),
            "trusted CAs changed"
        );
        *self.authority.write() = Arc::new(authority);
        self.generation.fetch_add(1, Ordering::AcqRel);
        drop(active);
        self.ensure_admin_kubeconfig(false, now)
    }

    pub fn admin(&self) -> AdminState {
        self.admin.lock().clone()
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

    /// Writes the admin kubeconfig if it is missing or outdated, or in any case with `force`. If it is missing, its earlier
    /// certificates are recorded as replaced.
    pub fn ensure_admin_kubeconfig(&self, force: bool, now: Timestamp) -> Result<(), PkiError> {
        let (path, mut admin, authority) =
            (&self.admin_kubeconfig, self.admin.lock(), self.authority());
        let ledger_path = path.with_file_name(admin_ledger::FILE_NAME);
        let stored = AdminLedger::read(&ledger_path)?;
        let (mut ledger, existing) = (stored.clone(), files::read_if_exists(path)?);
        match &existing {
            Some(text) => ledger.record(
                &kubeconfig::client_certificate(text).unwrap_or_default(),
                now,
            ),
            None => ledger.replace_all(),
        }
        let kept = existing.filter(|text| {
            !force && kubeconfig::is_up_to_date(text, &self.server, &authority, now)
        });
        let text = kept
            .clone()
            .map_or_else(|| kubeconfig::admin(&self.server, &authority, now), Ok)?;
        let certificate = kubeconfig::client_certificate(&text).unwrap_or_default();
        ledger.record(&certificate, now);
        // The record comes first, so that no certificate is ever in use without it.
        if ledger != stored {
            ledger.write(&ledger_path)?;
        }
        if kept.is_none() {
            files::write_private(path, text.as_bytes())?;
            tracing::info!(path = %path.display(), "admin kubeconfig written");
        }
        *admin = AdminState {
            certificate,
            ledger,
        };
        Ok(())
    }

    fn warn_of_expiry(&self, now: Timestamp) {
        let (not_after, mut last) = (self.ca().not_after(), self.last_warning.lock());
        if now.duration_since(*last) < WARNING_PERIOD {
            return;
        }
        if not_after.duration_since(now) < CA_EXPIRY_WARNING {
            let remedy = if self.operator_ca.is_some() {
                "replace --ca-cert"
            } else {
                "run `evenkeel-control-plane ca rotate`"
            };
            tracing::warn!(%not_after, "the certificate authority expires within four months: {remedy}");
            *last = now;
        }
        let not_after = self.serving_not_after();
        if self.operator_serving.is_some() && not_after.duration_since(now) < SERVING_EXPIRY_WARNING
        {
            tracing::warn!(%not_after, "the serving certificate expires within two weeks: replace --tls-cert");
            *last = now;
        }
    }

    /// Renews certificates and reloads the operator's files periodically, until `stop` is cancelled.
    pub async fn run(&self, clock: Clock, stop: CancellationToken) {
        let mut ticks =
            tokio::time::interval(if self.operator_ca.is_some() || self.sni.is_some() {
                RELOAD_PERIOD
            } else {
                RENEWAL_CHECK_PERIOD
            });
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut latest = clock();
        loop {
            tokio::select! { () = stop.cancelled() => return, _ = ticks.tick() => self.refresh(clock()),
                () = tokio::time::sleep(CLOCK_CHECK_PERIOD) => {
                    let now = clock();
                    if std::mem::replace(&mut latest, now) > now { self.refresh(now); }
                }
            }
        }
    }

    /// Renews or reloads the certificates once. An error is logged, and the current certificate stays in use.
    pub(crate) fn refresh(&self, now: Timestamp) {
        if self.operator_ca.is_some()
            && let Err(error) = self.reload_ca(now)
        {
            tracing::warn!(%error, "failed to reload the CA; keeping the current one");
        }
        let own = self.active.lock().leaf.clone();
        if let Some(Err(error)) = self.sni.as_ref().map(|sni| sni.reload(&own, now)) {
            tracing::warn!(%error, "failed to reload --tls-sni-cert; keeping the current one");
        }
        if let Err(error) = self.renew_serving(now) {
            let last_error = error.to_string();
            let mut active = self.active.lock();
            if active.last_error.as_deref() != Some(&last_error) {
                tracing::warn!(%error, not_after = %active.not_after, "failed to renew the serving certificate; keeping the current one");
                active.last_error = Some(last_error);
            }
        }
        self.warn_of_expiry(now);
        if let Err(error) = self.ensure_admin_kubeconfig(false, now) {
            tracing::warn!(%error, "failed to renew the admin kubeconfig");
        }
    }

    fn renew_serving(&self, now: Timestamp) -> Result<(), PkiError> {
        let mut active = self.active.lock();
        let authority = self.authority();
        let serving = match &self.operator_serving {
            // A certificate that expires with the CA cannot be extended by renewing it.
            None if needs_renewal(active.not_after, serving::LIFETIME, now)
                && authority.ca.not_after() > active.not_after =>
            {
                ServingCertificate::issue(&authority, &self.names, now)?
            }
            None => return Ok(()),
            Some(files) => ServingCertificate::load(files, &authority.ca, now)?,
        };
        active.last_error = None;
        if active.leaf == serving.chain[0] {
            return Ok(());
        }
        let config = tls::server_config(
            &serving,
            self.sni.clone(),
            &authority,
            Arc::clone(&self.ticketer),
        )?;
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
