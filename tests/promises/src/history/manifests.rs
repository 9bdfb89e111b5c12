//! Renders an [`Intent`] as the objects that its users apply to the control plane.

use serde_json::{Value, json};

use super::{
    APPLICATION_TOLERATION, Cluster, EVICTION_TIMEOUT, SOAK, Setting, Setup, Team,
    app::{App, Kind, Mode, Policy, Strategy},
    gates,
    intent::{Intent, Written},
};

/// The registry that an override policy gives to an image.
pub const OVERRIDDEN_REGISTRY: &str = "regional.example";
pub const INSTANCE_TYPE_LABEL: &str = "node.kubernetes.io/instance-type";
pub const GPU: &str = "example.com/gpu";
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The finalizer with which a Database's operator deletes its volumes.
pub const DELETE_VOLUMES: &str = "example.com/delete-volumes";
/// The StorageClass of the claims that wait for their first consumer.
pub const LATE_CLASS: &str = "late";
const KARMADA_POLICY: &str = "policy.karmada.io/v1alpha1";
const KARMADA_AUTOSCALING: &str = "autoscaling.karmada.io/v1alpha1";
/// The `maxReplicas` of every FederatedHPA.
pub const MAX_REPLICAS: u32 = 8;
/// The label of [`Setting::ReleaseSelectors`].
pub const RELEASE_LABEL: &str = "release";
const BULK_SIZE: usize = 32;

/// Returns the API path of an object.
pub fn path(object: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (version, metadata) = (text(&object["apiVersion"]), &object["metadata"]);
    let kind = text(&object["kind"]).to_lowercase();
    let plural = match kind.strip_suffix('y') {
        Some(stem) if !stem.ends_with('a') => format!("{stem}ies"),
        _ if kind.ends_with('s') => format!("{kind}es"),
        _ => format!("{kind}s"),
    };
    let root = if version == "v1" { "api" } else { "apis" };
    let namespace = metadata["namespace"].as_str();
    let namespace = namespace.map_or(String::new(), |name| format!("namespaces/{name}/"));
    let name = text(&metadata["name"]);
    format!("/{root}/{version}/{namespace}{plural}/{name}")
}

/// Returns all objects, in the order in which they are applied.
pub fn all(setup: &Setup, intent: &Intent) -> Vec<Value> {
    let mut objects = vec![
        json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1000}),
        strategy(setup, Strategy::Soak),
        strategy(setup, Strategy::Approval),
    ];
    for team in Team::ALL {
        let labels = json!({"team": team.to_string(), "env": "production"});
        objects.push(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": team.to_string(), "labels": labels}}));
        objects.extend(limits(setup, intent, team));
        if setup.has(Setting::SharedSecrets) {
            let metadata = json!({"name": team.to_string(), "namespace": team.to_string()});
            objects.push(json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"key": secret_value(intent, team)}}));
        }
        objects.extend(
            intent
                .bulk
                .get(&team)
                .into_iter()
                .flat_map(|n| bulk(team, *n)),
        );
    }
    if setup.has(Setting::Preemption) {
        objects.push(json!({
            "apiVersion": "policy.evenkeel.io/v1alpha1", "kind": "PlacementRestriction", "metadata": {"name": "priorities"},
            "spec": {"namespaceSelector": {"matchLabels": {"team": Team(0).to_string()}}, "allowedPriorityClasses": ["high"]},
        }));
    }
    if setup.has(Setting::AddOn) {
        objects.extend(super::add_on::objects());
    }
    if setup.has(Setting::Trainings) {
        objects.extend(super::training::objects());
    }
    let before_applications = objects.len();
    if setup.has(Setting::ServicePolicies) {
        let served = intent.apps.values().filter(|one| one.app.has_service);
        objects.extend(served.map(|written| service_policy(&written.app)));
    }
    objects.extend(intent.apps.values().flat_map(application));
    objects.extend((intent.apps.values()).flat_map(|written| autoscalers(&written.app, intent)));
    if setup.has(Setting::LateClaims) {
        objects.extend(intent.apps.values().map(|written| claim(&written.app)));
    }
    if setup.has(Setting::Budgets) {
        let serving = intent.apps.values().filter(|one| one.app.kind.serves());
        objects.extend(serving.map(|written| budget(&written.app)));
    }
    for object in &mut objects {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        if object["kind"] == "PropagationPolicy" && intent.apps.contains_key(name) {
            let suspended = intent.suspended.get(name);
            let base = gates::base(intent, intent.apps[name].app.team()).name;
            extend_policy(&mut object["spec"], setup, suspended);
            if setup.has(Setting::Ordered) {
                object["spec"]["dependsOn"] = json!([{"name": base}]);
            }
        }
        let team = object["metadata"]["namespace"].clone();
        let job = if object["kind"] == "CronJob" {
            "/spec/jobTemplate"
        } else {
            ""
        };
        if let Some(container) = (object
            .pointer_mut(&format!("{job}/spec/template/spec/containers/0")))
        .filter(|_| setup.has(Setting::SharedSecrets))
        {
            container["envFrom"] = json!([{"secretRef": {"name": team}}]);
        }
        if setup.has(Setting::ReleaseSelectors) {
            label_release(object, intent);
        }
        if object["kind"] == "Database" && setup.has(Setting::ManifestFinalizers) {
            object["metadata"]["finalizers"] = json!([DELETE_VOLUMES]);
        }
        if object["kind"] == "ServiceAccount" && setup.has(Setting::Fights) {
            object["automountServiceAccountToken"] = false.into();
        }
        if object["kind"] == "OverridePolicy" && setup.has(Setting::Substitution) {
            let spec = &mut object["spec"];
            (spec["substitute"], spec["allImages"]) = (true.into(), true.into());
            spec["overrideRules"][0]["overriders"]["imageOverrider"][0]["value"] =
                format!("${{cluster.name}}.${{cluster.labels.registry:={OVERRIDDEN_REGISTRY}}}")
                    .into();
        }
        if !setup.has(Setting::Fencing)
            && let Some(failover) = object.pointer_mut("/spec/failover/cluster")
        {
            failover["fencing"] = "Timeout".into();
        }
        if object["kind"] == "StatefulSet" && setup.has(Setting::ScalingDeletesClaims) {
            object["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] = "Delete".into();
        }
        let is_first_workload =
            object["metadata"]["name"] == "app0" && object["spec"]["template"].is_object();
        if is_first_workload && setup.has(Setting::SlowLinks) {
            object["metadata"]["annotations"]["example.com/padding"] = "x".repeat(20_000).into();
        }
        if object["kind"] == "RolloutStrategy" {
            gates::extend_strategy(setup, &mut object["spec"]);
        }
    }
    let is_exposed = |object: &&mut Value| {
        let written = intent
            .apps
            .get(object["metadata"]["name"].as_str().unwrap_or_default());
        setup.has(Setting::Traffic)
            && object["kind"] == "Service"
            && written.is_some_and(|one| one.app.kind.serves())
    };
    let endpoints: Vec<_> = objects
        .iter_mut()
        .filter(is_exposed)
        .flat_map(|service| super::traffic::expose(setup, service))
        .collect();
    objects.extend(endpoints);
    objects.splice(
        before_applications..before_applications,
        gates::objects(setup, intent),
    );
    objects
}

/// Returns what a team's Secret holds, in Base64.
pub fn secret_value(intent: &Intent, team: Team) -> String {
    format!("{:04}", intent.secrets.get(&team).unwrap_or(&0))
}

fn extend_policy(spec: &mut Value, setup: &Setup, suspended: Option<&Cluster>) {
    for (setting, version, kind) in [
        (Setting::LateClaims, "v1", "PersistentVolumeClaim"),
        (Setting::Budgets, "policy/v1", "PodDisruptionBudget"),
        (Setting::Ingresses, "networking.k8s.io/v1", "Ingress"),
        (Setting::Routes, "gateway.networking.k8s.io/v1", "HTTPRoute"),
    ] {
        if let Some(all) = spec["resourceSelectors"]
            .as_array_mut()
            .filter(|_| setup.has(setting))
        {
            all.push(json!({"apiVersion": version, "kind": kind, "labelSelector": all[1]["labelSelector"]}));
        }
    }
    if let Some(cluster) = suspended {
        spec["suspension"] = json!({"dispatchingOnClusters": {"clusterNames": names([cluster])}});
    }
}

fn service_policy(app: &App) -> Value {
    let spec = json!({
        "resourceSelectors": [{"apiVersion": "v1", "kind": "Service", "name": app.name}], "priority": 1, "placement": {},
        "rolloutStrategyName": app.policy.strategy.map(strategy_name),
    });
    let metadata = metadata(app, &format!("{}-service", app.name));
    json!({"apiVersion": KARMADA_POLICY, "kind": "PropagationPolicy", "metadata": metadata, "spec": spec})
}

fn budget(app: &App) -> Value {
    let spec = json!({"maxUnavailable": 1, "selector": {"matchLabels": {"app": app.name}}});
    json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata(app, &app.name), "spec": spec})
}

fn label_release(object: &mut Value, intent: &Intent) {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let Some(written) = intent.apps.get(name) else {
        return;
    };
    let labels = match object["kind"].as_str() {
        Some("Service") => &mut object["spec"]["selector"],
        Some("Deployment" | "StatefulSet") => &mut object["spec"]["template"]["metadata"]["labels"],
        _ => return,
    };
    labels[RELEASE_LABEL] = written.app.config.to_string().into();
}

/// Returns the CRD of [`Kind::Database`], which the control plane and each member have on their own.
pub fn crd(serves_beta: bool) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "databases.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": {"kind": "Database", "plural": "databases"},
            "versions": [
                {"name": "v1", "served": true, "storage": false, "schema": schema},
                {"name": "v1beta1", "served": serves_beta, "storage": true, "schema": schema},
            ],
        },
    })
}

fn strategy_name(strategy: Strategy) -> String {
    format!("{strategy:?}").to_lowercase()
}

fn strategy(setup: &Setup, strategy: Strategy) -> Value {
    let soaked = |name: &str, labels: Value| json!({"name": name, "labelSelector": {"matchLabels": labels}, "soak": format!("{SOAK}s")});
    let mut stages = vec![soaked("canary", json!({"ring": "canary"}))];
    if setup.has(Setting::ThreeStages) {
        stages.push(soaked(
            "staging",
            json!({"name": Cluster::STAGING.to_string()}),
        ));
    }
    let mut production = json!({"name": "production", "labelSelector": {}, "requireApproval": strategy == Strategy::Approval});
    if !setup.has(Setting::OneAtATime) {
        production["maxConcurrency"] = "100%".into();
    }
    if setup.has(Setting::Windows) {
        super::upgrade::add_windows(&mut production);
    }
    stages.push(production);
    json!({
        "apiVersion": "rollout.evenkeel.io/v1alpha1", "kind": "RolloutStrategy", "metadata": {"name": strategy_name(strategy)},
        "spec": {"progressDeadline": "60s", "stageFirstRevision": setup.has(Setting::StagedFirstRevision), "stages": stages},
    })
}

fn names<'a>(clusters: impl IntoIterator<Item = &'a Cluster>) -> Vec<String> {
    clusters.into_iter().map(Cluster::to_string).collect()
}

fn limits(setup: &Setup, intent: &Intent, team: Team) -> impl Iterator<Item = Value> {
    let name = team.to_string();
    let quota = intent.quotas.get(&team).map(|quota| {
        let assignment = |cluster: Cluster| {
            Some(json!({"clusterName": cluster.to_string(), "hard": {"cpu": format!("{}m", quota.per_cluster?)}}))
        };
        let assignments: Vec<_> = setup.clusters().filter_map(assignment).collect();
        json!({
            "apiVersion": KARMADA_POLICY, "kind": "FederatedResourceQuota", "metadata": {"name": name, "namespace": name},
            "spec": {"overall": {"cpu": format!("{}m", quota.overall)}, "staticAssignments": assignments},
        })
    });
    let restriction = intent.restrictions.get(&team).map(|allowed| {
        json!({
            "apiVersion": "policy.evenkeel.io/v1alpha1", "kind": "PlacementRestriction", "metadata": {"name": name},
            "spec": {"namespaceSelector": {"matchLabels": {"team": name}}, "clusterAffinity": {"clusterNames": names(allowed)}},
        })
    });
    quota.into_iter().chain(restriction)
}

fn bulk(team: Team, revision: u32) -> Vec<Value> {
    let (namespace, labels) = (team.to_string(), json!({"bulk": "true"}));
    let policy = json!({
        "apiVersion": KARMADA_POLICY, "kind": "PropagationPolicy", "metadata": {"name": "bulk", "namespace": namespace},
        "spec": {"placement": {}, "resourceSelectors": [{"apiVersion": "v1", "kind": "ConfigMap", "labelSelector": {"matchLabels": labels}}]},
    });
    let config_maps = (0..BULK_SIZE).map(|index| {
        let metadata = json!({"name": format!("bulk-{index}"), "namespace": namespace, "labels": labels});
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"revision": revision.to_string()}})
    });
    [policy].into_iter().chain(config_maps).collect()
}

fn metadata(app: &App, name: &str) -> Value {
    json!({"name": name, "namespace": app.team().to_string(), "labels": {"app": app.name}})
}

fn application(Written { app, configs, .. }: &Written) -> Vec<Value> {
    let own = metadata(app, &app.name);
    let mut objects = vec![
        json!({"apiVersion": KARMADA_POLICY, "kind": "PropagationPolicy", "metadata": own, "spec": policy(app)}),
    ];
    objects.extend(app.override_in.filter(|_| app.kind != Kind::Database).map(|cluster| {
        let overrider = json!({"component": "Registry", "operator": "replace", "value": OVERRIDDEN_REGISTRY});
        let rule = json!({"targetCluster": {"clusterNames": names([&cluster])}, "overriders": {"imageOverrider": [overrider]}});
        json!({
            "apiVersion": KARMADA_POLICY, "kind": "OverridePolicy", "metadata": own,
            "spec": {"resourceSelectors": [selector(app)], "overrideRules": [rule]},
        })
    }));
    if app.kind != Kind::Database {
        objects.push(json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": own, "imagePullSecrets": [{"name": "registry"}]}));
        objects.extend(configs.iter().map(|(config, setting)| {
            let metadata = metadata(app, &app.config_name(*config));
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"setting": setting.to_string()}})
        }));
    }
    if app.has_service {
        let spec = json!({"selector": {"app": app.name}, "ports": [{"port": 80}]});
        objects.push(json!({"apiVersion": "v1", "kind": "Service", "metadata": own, "spec": spec}));
    }
    objects.push(workload(app));
    objects
}

fn claim(app: &App) -> Value {
    let spec = json!({"storageClassName": LATE_CLASS, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata(app, &app.name), "spec": spec})
}

fn autoscalers(app: &App, intent: &Intent) -> impl Iterator<Item = Value> + use<> {
    let object = |kind: &str, spec: Value| json!({"apiVersion": KARMADA_AUTOSCALING, "kind": kind, "metadata": metadata(app, &app.name), "spec": spec});
    let autoscaler = app.is_fleet_autoscaled.then(|| {
        let load = json!({"metric": {"name": "loads", "selector": {"matchLabels": {"app": app.name}}}, "scope": "Shared",
            "target": {"type": "AverageValue", "averageValue": "1"}});
        object("FederatedHPA", json!({"scaleTargetRef": selector(app), "maxReplicas": MAX_REPLICAS,
            "metrics": [{"type": "External", "external": load}], "behavior": {"scaleDown": {"stabilizationWindowSeconds": 20}}}))
    });
    let schedule = intent.scheduled_minimums.get(&app.name).map(|least| {
        let target =
            json!({"apiVersion": KARMADA_AUTOSCALING, "kind": "FederatedHPA", "name": app.name});
        let rule = json!({"name": "always", "schedule": "* * * * *", "targetMinReplicas": least});
        object(
            "CronFederatedHPA",
            json!({"scaleTargetRef": target, "rules": [rule]}),
        )
    });
    autoscaler.into_iter().chain(schedule)
}

fn selector(app: &App) -> Value {
    json!({"apiVersion": app.kind.api_version(), "kind": app.kind, "name": app.name})
}

pub fn workload(app: &App) -> Value {
    let labels = json!({"app": app.name});
    let image = format!("registry.example/{}:{}", app.name, app.image);
    let mut container = json!({"name": "main", "image": image, "resources": {"requests": {"cpu": format!("{}m", app.millicpus)}}});
    if app.storage {
        container["resources"]["requests"]["ephemeral-storage"] = "1Gi".into();
    }
    if app.gpu {
        for list in ["requests", "limits"] {
            container["resources"][list][GPU] = "1".into();
        }
    }
    let mut pod = json!({"metadata": {"labels": labels}, "spec": {
        "serviceAccountName": app.name, "containers": [container],
        "volumes": [{"name": "config", "configMap": {"name": app.config_name(app.config)}}],
    }});
    if let Some(instance_type) = app.instance_type {
        pod["spec"]["nodeSelector"] = json!({INSTANCE_TYPE_LABEL: format!("t{instance_type}")});
    }
    let mut spec = match app.kind {
        Kind::Deployment => {
            json!({"replicas": app.replicas, "selector": {"matchLabels": labels}, "template": pod})
        }
        Kind::StatefulSet => json!({
            "replicas": app.replicas, "selector": {"matchLabels": labels}, "template": pod, "serviceName": app.name,
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"},
            "volumeClaimTemplates": [{
                "metadata": {"name": "data"},
                "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
            }],
        }),
        Kind::Job => {
            pod["spec"]["restartPolicy"] = "Never".into();
            json!({"completions": app.replicas.max(1), "parallelism": app.replicas.max(1), "template": pod})
        }
        Kind::Database => json!({"image": image}),
        Kind::DaemonSet => json!({"selector": {"matchLabels": labels}, "template": pod}),
        Kind::CronJob => {
            pod["spec"]["restartPolicy"] = "Never".into();
            json!({"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": pod}}})
        }
    };
    if app.partition > 0 {
        spec["updateStrategy"] = json!({"rollingUpdate": {"partition": app.partition}});
    }
    if let Some(spec) = spec.as_object_mut().filter(|_| app.is_fleet_autoscaled) {
        spec.remove("replicas");
    }
    let mut metadata = metadata(app, &app.name);
    metadata["labels"]["label"] = app.label.to_string().into();
    metadata["labels"]["group"] = "together".into();
    json!({"apiVersion": app.kind.api_version(), "kind": app.kind, "metadata": metadata, "spec": spec})
}

fn policy(app: &App) -> Value {
    let policy = &app.policy;
    let own = |kind: &str| json!({"apiVersion": "v1", "kind": kind, "labelSelector": {"matchLabels": {"app": app.name}}});
    let mut selectors = vec![selector(app), own("Service")];
    if policy.selects_dependencies {
        selectors.extend([own("ConfigMap"), own("ServiceAccount")]);
    }
    let mut spec = json!({
        "resourceSelectors": selectors, "placement": placement(policy),
        "propagateDeps": !policy.selects_dependencies || policy.application_failover,
    });
    if app.lazy {
        spec["activationPreference"] = "Lazy".into();
    }
    if let Some(strategy) = policy.strategy {
        spec["rolloutStrategyName"] = strategy_name(strategy).into();
    }
    if policy.high_priority {
        spec["schedulePriority"] =
            json!({"priorityClassSource": "KubePriorityClass", "priorityClassName": "high"});
    }
    if policy.directly {
        spec["failover"]["cluster"]["purgeMode"] = "Directly".into();
    }
    if policy.application_failover {
        let mut application = if policy.directly {
            json!({"purgeMode": "Directly"})
        } else {
            json!({"purgeMode": "Gracefully", "gracePeriodSeconds": EVICTION_TIMEOUT})
        };
        application["decisionConditions"]["tolerationSeconds"] = APPLICATION_TOLERATION.into();
        spec["failover"]["application"] = application;
    }
    spec
}

fn placement(policy: &Policy) -> Value {
    let weighted = |preference: Value| json!({"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted", "weightPreference": preference}});
    let mut placement = match &policy.mode {
        Mode::Duplicated => json!({"replicaScheduling": {"replicaSchedulingType": "Duplicated"}}),
        Mode::Weighted(weights) => {
            let weights = weights.iter().enumerate().map(|(index, weight)| {
                json!({"targetCluster": {"clusterNames": names([&Cluster(index)])}, "weight": weight})
            });
            weighted(json!({"staticWeightList": weights.collect::<Vec<_>>()}))
        }
        Mode::Dynamic => weighted(json!({"dynamicWeight": "AvailableReplicas"})),
        Mode::Aggregated => {
            json!({"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"}})
        }
        Mode::Zones { strict } => {
            let when = if *strict {
                "DoNotSchedule"
            } else {
                "ScheduleAnyway"
            };
            json!({"topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": ZONE_LABEL, "whenUnsatisfiable": when}]})
        }
    };
    match policy.terms.as_slice() {
        [] => {}
        [term] => placement["clusterAffinity"] = json!({"clusterNames": names(term)}),
        terms => {
            let term = |(index, term)| json!({"affinityName": format!("term{index}"), "clusterNames": names(term)});
            placement["clusterAffinities"] = terms.iter().enumerate().map(term).collect();
        }
    }
    if let Some((least, most)) = policy.spread {
        placement["spreadConstraints"] =
            json!([{"spreadByField": "cluster", "minGroups": least, "maxGroups": most}]);
    }
    if policy.grouped {
        placement["workloadAffinity"] = json!({"affinity": {"groupByLabelKey": "group"}});
    }
    placement
}
