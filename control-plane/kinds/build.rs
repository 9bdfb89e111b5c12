//! Writes the OpenAPI schemas of Kubernetes' kinds to `$OUT_DIR/openapi.txt.gz`, one per line: the name, a space and the JSON.
//!
//! Descriptions and structure come from the k8s-openapi crate. List types, merge keys and defaults come from merge-schema.json.gz.

use std::{env, error::Error, fs::File, io::Write, path::PathBuf};

use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use k8s_openapi::schemars::{SchemaGenerator, generate::SchemaSettings};
use serde_json::{Value, json};

const MERGE_SCHEMA: &str = "src/merge-schema.json.gz";

/// Adds the listed kinds, and every type that they refer to, to a generator.
macro_rules! add_kinds {
    ($generator:ident; $($($module:ident)::+: $($kind:ident)+;)+) => {$({
        use k8s_openapi::$($module)::+ as group;
        $($generator.subschema_for::<group::$kind>();)+
    })+};
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={MERGE_SCHEMA}");
    let hints: Value = serde_json::from_reader(GzDecoder::new(File::open(MERGE_SCHEMA)?))?;
    let path = PathBuf::from(env::var("OUT_DIR")?).join("openapi.txt.gz");
    let mut output = GzEncoder::new(File::create(path)?, Compression::default());
    for (name, mut schema) in generator().take_definitions(false) {
        wrap_references(&mut schema);
        add_merge_hints(&mut schema, &hints["definitions"][&name]);
        // The crate requires the metadata of every kind. Kubernetes' documents require it only of a core Event.
        if name != "io.k8s.api.core.v1.Event"
            && let Some(fields) = schema.as_object_mut()
            && let Some(Value::Array(required)) = fields.get_mut("required")
        {
            required.retain(|field| field != "metadata");
            if required.is_empty() {
                fields.remove("required");
            }
        }
        output.write_all(format!("{name} {schema}\n").as_bytes())?;
    }
    output.finish()?;
    Ok(())
}

fn generator() -> SchemaGenerator {
    let mut generator = SchemaSettings::openapi3().into_generator();
    add_kinds! { generator;
        api::core::v1: Namespace ConfigMap Secret ServiceAccount Event Pod PodTemplate Service PersistentVolumeClaim
            PersistentVolume Node Endpoints LimitRange ResourceQuota ReplicationController Binding ComponentStatus;
        api::apps::v1: Deployment ReplicaSet StatefulSet DaemonSet ControllerRevision;
        api::batch::v1: Job CronJob;
        api::networking::v1: Ingress IngressClass NetworkPolicy IPAddress ServiceCIDR;
        api::autoscaling::v1: Scale HorizontalPodAutoscaler;
        api::autoscaling::v2: HorizontalPodAutoscaler;
        api::policy::v1: PodDisruptionBudget Eviction;
        api::storage::v1: StorageClass CSIDriver CSINode CSIStorageCapacity VolumeAttachment VolumeAttributesClass;
        api::scheduling::v1: PriorityClass;
        api::discovery::v1: EndpointSlice;
        api::events::v1: Event;
        api::coordination::v1: Lease;
        api::certificates::v1: CertificateSigningRequest ClusterTrustBundle PodCertificateRequest;
        api::node::v1: RuntimeClass;
        api::resource::v1: DeviceClass DeviceTaintRule ResourceClaim ResourceClaimTemplate ResourceSlice;
        api::storagemigration::v1: StorageVersionMigration;
        api::flowcontrol::v1: FlowSchema PriorityLevelConfiguration;
        api::admissionregistration::v1: ValidatingWebhookConfiguration MutatingWebhookConfiguration
            ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding MutatingAdmissionPolicy
            MutatingAdmissionPolicyBinding;
        kube_aggregator::pkg::apis::apiregistration::v1: APIService;
        api::rbac::v1: Role ClusterRole RoleBinding ClusterRoleBinding;
        api::authorization::v1: SelfSubjectAccessReview SelfSubjectRulesReview SubjectAccessReview
            LocalSubjectAccessReview;
        api::authentication::v1: TokenReview TokenRequest SelfSubjectReview;
        apiextensions_apiserver::pkg::apis::apiextensions::v1: CustomResourceDefinition;
        apimachinery::pkg::apis::meta::v1: DeleteOptions ObjectMeta ListMeta Status Patch;
    }
    generator
}

/// Moves a `$ref` that has a description into an `allOf`, since OpenAPI 3.0 ignores the siblings of a `$ref`.
fn wrap_references(schema: &mut Value) {
    let Some(fields) = schema.as_object_mut() else {
        return;
    };
    fields.values_mut().for_each(wrap_references);
    if fields.len() > 1 && fields.get("$ref").is_some_and(Value::is_string) {
        let reference = fields.remove("$ref");
        fields.insert("allOf".into(), json!([{"$ref": reference}]));
    }
}

fn add_merge_hints(schema: &mut Value, hints: &Value) {
    for (hint, extension) in [
        ("listType", "x-kubernetes-list-type"),
        ("listKeys", "x-kubernetes-list-map-keys"),
        ("mapType", "x-kubernetes-map-type"),
        ("patchMergeKey", "x-kubernetes-patch-merge-key"),
        ("patchStrategy", "x-kubernetes-patch-strategy"),
        ("default", "default"),
    ] {
        if let Some(value) = hints.get(hint) {
            schema[extension] = value.clone();
        }
    }
    for (name, hints) in hints["fields"].as_object().into_iter().flatten() {
        if let Some(property) = schema
            .get_mut("properties")
            .and_then(|all| all.get_mut(name))
        {
            add_merge_hints(property, hints);
        }
    }
    if let Some((items, hints)) = schema.get_mut("items").zip(hints.get("items")) {
        add_merge_hints(items, hints);
    }
}
