//! Builds the API server: its chains, routes, limits and readiness checks.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use evenkeel_api::{
    Server, VersionInfo,
    auth::{Observer, UserInfo},
    kind::Registry,
};
use evenkeel_control_plane_clusters::{
    cluster_health::{heartbeat_column, heartbeats::Heartbeats, isolation::Isolation},
    upgrade::Previews,
};
use evenkeel_control_plane_common::{
    admin_route::{AdminRoute, Operation},
    cache::{fleet::Fleet, interpreters::Interpreters, restrictions::RestrictionCache, rollouts},
    clock,
};
use evenkeel_control_plane_identity::{
    auth::{self, AuthChains},
    pki::Pki,
};
use evenkeel_control_plane_proxy::{self as proxy, Proxy, peers::Peers};
use evenkeel_control_plane_reports::{
    self as reports, Reports,
    census::{self, Census},
};
use evenkeel_shared::identity::{self, CA_BUNDLE_PATH};
use evenkeel_store::{Resource, Store};

use super::{
    Operations, Readiness, audit,
    backup::{self, BackupDownload},
    ca_rotation::{CaBundleRoute, CaRotation},
    encryption::Encryption,
    metrics,
    revoke::Revoker,
    timings::TimingsRoute,
    user_certificate::UserCertificates,
};
use crate::{
    admission,
    config::Settings,
    ui::{self, Ui},
};

/// The largest body of a request to the web UI or to an administrative endpoint. None takes more than a certificate.
const MAX_ROUTE_BODY: usize = 32 << 10;

/// No admission policy applies to agents: one that denied their heartbeats or their certificates would fail every cluster.
fn is_agent_or_joining(user: &UserInfo) -> bool {
    identity::is_agent(&user.name, &user.groups) || user.is_in(identity::BOOTSTRAP_GROUP)
}

#[expect(
    clippy::too_many_arguments,
    reason = "the API server is wired in one place"
)]
pub(super) fn build(
    settings: &Settings,
    store: &Store,
    registry: &Arc<Registry>,
    pki: &Arc<Pki>,
    heartbeats: &Arc<Heartbeats>,
    shutting_down: &Arc<AtomicBool>,
    ready: &Arc<Readiness>,
    chains: &AuthChains,
    isolation: &Isolation,
    fleet: &Arc<Fleet>,
    operations: &Operations,
    peers: Peers,
    login: Option<auth::oidc::login::Login>,
    audit: Option<&audit::AuditLog>,
) -> Arc<Server> {
    let namespaces = Resource::new("", "namespaces");
    let (writable, certificate) = (store.clone(), Arc::clone(pki));
    let (shutting_down, ready) = (Arc::clone(shutting_down), Arc::clone(ready));
    let mut builder = Server::builder(store.clone(), Arc::clone(registry));
    for authenticator in chains.authenticators.iter() {
        builder = builder.authenticator(Arc::clone(authenticator));
    }
    for authorizer in chains.authorizers.iter() {
        builder = builder.authorizer(Arc::clone(authorizer));
    }
    for admission in &chains.admissions {
        builder = builder.admission(Arc::clone(admission));
    }
    let memory = builder.memory();
    builder = builder
        .admission(Arc::new(admission::DeletionProtection {
            store: store.clone(),
            registry: Arc::clone(registry),
            fleet: Arc::clone(fleet),
        }))
        .admission(Arc::new(admission::ClusterPauses {
            fleet: Arc::clone(fleet),
            registrations: Arc::clone(&chains.fleet),
        }))
        .admission(Arc::new(admission::HeldDrains))
        .admission_policies(is_agent_or_joining)
        .admission(Arc::new(admission::PolicyChecks {
            store: store.clone(),
            registry: Arc::clone(registry),
            skipped: settings.skipped_namespaces.clone(),
        }))
        .admission(Arc::new(admission::PolicyAuthorship {
            authorizers: Arc::clone(&chains.authorizers),
            registry: Arc::clone(registry),
        }))
        .admission(Arc::new(admission::AutoscalerChecks {
            store: store.clone(),
            registry: Arc::clone(registry),
            authorizers: Arc::clone(&chains.authorizers),
        }))
        .admission(Arc::new(admission::TokenSecrets {
            authorizers: Arc::clone(&chains.authorizers),
        }))
        .admission(Arc::new(admission::SecretReferences {
            authorizers: Arc::clone(&chains.authorizers),
        }))
        .admission(Arc::new(admission::RestrictionWarnings {
            store: store.clone(),
            fleet: Arc::clone(fleet),
            restrictions: RestrictionCache::default(),
        }))
        .admission(Arc::new(admission::InterpreterChecks {
            store: store.clone(),
            registry: Arc::clone(registry),
            interpreters: Interpreters::default(),
        }))
        .request_filter(|user, request| {
            auth::karmada::filter(user, request).or_else(|| auth::rollouts::filter(request))
        })
        .read_warning(rollouts::failure_warning(store.clone()))
        .admission(Arc::new(operations.simulations.clone()))
        .admission(Arc::new(admission::Unenforced))
        .admission(Arc::new(admission::UndeliveredWarnings(
            settings.skipped_namespaces.clone(),
        )))
        .admission(Arc::new(admission::HostedPreview {
            store: store.clone(),
            authorizers: Arc::clone(&chains.authorizers),
            confirms_deletion: settings.hosted_confirm_deletion,
        }))
        .admission(Arc::new(admission::WorkFinalizer(store.clone())))
        .admission(Arc::new(admission::ApprovalGuard {
            store: store.clone(),
            authorizers: Arc::clone(&chains.authorizers),
        }))
        .admission(Arc::new(admission::GateChecks(store.clone())))
        .admission(Arc::new(admission::TrafficChecks(store.clone())))
        .admission(Arc::new(admission::UpgradedVersions))
        .admission(Arc::new(admission::NamespaceLimit {
            store: store.clone(),
            registry: Arc::clone(registry),
            limit: settings.namespace_limit,
            memory,
            sizes: parking_lot::Mutex::default(),
        }))
        .admission(Arc::new(admission::AgentUpgradeChecks {
            store: store.clone(),
            fleet: Arc::clone(&operations.inspector.fleet),
            authorizers: Arc::clone(&chains.authorizers),
        }))
        .admission(Arc::new(admission::UpgradeChecks {
            store: store.clone(),
            authorizers: Arc::clone(&chains.authorizers),
            previews: Previews::new(operations.inspector.clone()),
        }))
        .redaction(auth::redaction::of_secret_data(Arc::clone(
            &chains.authorizers,
        )));
    if store.is_shared() {
        let (isolation, ready) = (isolation.clone(), Arc::clone(&ready));
        builder = builder
            .admission(Arc::new(isolation.clone()))
            .readiness("etcd", Arc::new(move || isolation.check()))
            .role(Arc::new(move || ready.role()));
    }
    if let Some(log) = audit {
        builder = builder.audit(log.audit());
    }
    let last_heartbeats = heartbeat_column::source(store.clone(), Arc::clone(heartbeats));
    if let Some(sessions) = &chains.sessions {
        let routes = Ui {
            store: store.clone(),
            authorizers: Arc::clone(&chains.authorizers),
            sessions: Arc::clone(sessions),
            login,
            agent_image: settings.agent_image.clone(),
        };
        builder = builder
            .open_route(ui::PATH, Arc::new(routes))
            .views(ui::views::of(Arc::clone(&last_heartbeats)));
    }
    let skipped = settings.skipped_namespaces.clone();
    let census = Arc::new(Census::new(store.clone(), Arc::clone(registry), skipped));
    let proxy_metrics = proxy::Metrics::default();
    let proxy = Arc::new(Proxy::new(
        store.clone(),
        peers,
        settings.proxy_streams_per_identity,
        proxy_metrics.clone(),
    ));
    let reports = Reports::new(
        Arc::clone(&census),
        Arc::clone(fleet),
        Arc::clone(pki),
        Arc::clone(&chains.authorizers),
        operations.simulations.clone(),
        Arc::clone(&proxy),
    );
    let server = builder
        .open_route(reports::PATH, Arc::new(reports))
        .open_route(
            evenkeel_shared::timings::PATH,
            Arc::new(TimingsRoute::new(settings)),
        )
        .relay(proxy)
        .limits(settings.limits.clone())
        .max_route_body(MAX_ROUTE_BODY)
        .version(VersionInfo::of(env!("CARGO_PKG_VERSION")))
        .namespaces(namespaces)
        .record_authorship(|kind| {
            evenkeel_render::template::is_template_kind(kind.group, kind.kind)
                || (kind.group == "policy.karmada.io" && kind.kind.ends_with("Policy"))
        })
        .openapi(evenkeel_kinds::definitions())
        .lane_of(Arc::new(auth::priority_level))
        .observer(Arc::clone(heartbeats) as Arc<dyn Observer>)
        .cores_per_identity(settings.cores_per_identity)
        .table_source(reports::tables::source(
            Arc::clone(fleet),
            census::table_source(Arc::clone(&census), last_heartbeats),
        ))
        .download(
            backup::DOWNLOAD_PATH,
            Arc::new(BackupDownload {
                store: store.clone(),
            }),
        )
        .route(
            Revoker::PATH,
            Arc::new(AdminRoute(operations.revoker.clone())),
        )
        .route(
            CaRotation::PATH,
            Arc::new(AdminRoute(operations.ca_rotation.clone())),
        )
        .route(
            Encryption::PATH,
            Arc::new(AdminRoute(operations.encryption.clone())),
        )
        .route(
            UserCertificates::PATH,
            Arc::new(AdminRoute(UserCertificates(Arc::clone(pki)))),
        )
        .route(evenkeel_shared::witness::PATH, operations.witnesses.clone())
        .route(CA_BUNDLE_PATH, Arc::new(CaBundleRoute(Arc::clone(pki))))
        .public_path(CA_BUNDLE_PATH)
        .readiness(
            "store",
            Arc::new(move || writable.write_failure().map_or(Ok(()), Err)),
        )
        .readiness("controllers", Arc::new(move || ready.check_controllers()))
        .readiness(
            "certificate",
            Arc::new(move || {
                if certificate.serving_not_after() > clock::now() {
                    Ok(())
                } else {
                    Err("the serving certificate has expired".into())
                }
            }),
        )
        .readiness(
            "staying",
            Arc::new(move || {
                if shutting_down.load(Ordering::Acquire) {
                    Err("the server is shutting down".into())
                } else {
                    Ok(())
                }
            }),
        )
        .build();
    proxy_metrics.register(&mut server.metrics_registry().lock());
    metrics::register_certificates(&mut server.metrics_registry().lock(), Arc::clone(pki));
    (operations.metrics_reports).register(&mut server.metrics_registry().lock(), store.clone());
    let endpoints = Box::new(evenkeel_control_plane_reports::traffic::Gauges(
        server.store().clone(),
    ));
    server
        .metrics_registry()
        .lock()
        .register_collector(endpoints);
    let gauges = Box::new(census::Gauges(census));
    server.metrics_registry().lock().register_collector(gauges);
    if let Some(log) = audit {
        log.register(&mut server.metrics_registry().lock());
    }
    server
}
