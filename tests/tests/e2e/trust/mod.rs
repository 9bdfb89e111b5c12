//! Teams and members that do not trust each other, and the credentials and data that the control plane guards.

mod admission_policies;
mod agents;
mod authorship;
mod ca_rotation;
mod confinement;
mod encryption;
mod gate;
mod joining;
mod load;
mod quota;
mod random_policies;
mod recovery;
mod restriction;
mod revocation;
mod secrets;

use evenkeel_tests::{
    ca::{Identity, Validity},
    harness::ControlPlane,
    wire::Endpoint,
};
use http::Method;

use super::delivery::fixture::ApiServer;

/// A password, and how it stands in a Secret.
const PASSWORD: [&str; 2] = ["correct-horse-battery", "Y29ycmVjdC1ob3JzZS1iYXR0ZXJ5"];
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// Starts a control plane without members, and returns its API in the namespace `default`.
pub async fn start_alone(flags: &[&str]) -> (ControlPlane, ApiServer) {
    let control_plane =
        ControlPlane::start_with(evenkeel_tests::harness::Timings::SHORT, flags).await;
    let hub = ApiServer::for_control_plane(&control_plane, "default").await;
    (control_plane, hub)
}

fn user_identity(control_plane: &ControlPlane, name: &str) -> Identity {
    control_plane
        .signing_ca()
        .client(name, &[], Validity::YEAR)
        .unwrap()
}

fn endpoint_of(control_plane: &ControlPlane, identity: &Identity) -> Endpoint {
    control_plane.endpoint(Some(identity), &["h2"])
}

/// Returns the status code of a `GET`, or 0 if the connection is refused.
async fn code(endpoint: &Endpoint, path: &str) -> u16 {
    let response = endpoint.once(Method::GET, path, None).await;
    response.map_or(0, |response| response.code.as_u16())
}

#[track_caller]
pub fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected:?} is not in: {text}");
}

/// Returns an override policy `o` for a kind, or for all if `kind` is empty.
fn override_policy(policy_kind: &str, kind: &str, overriders: &str) -> String {
    let selector = kind
        .rsplit_once('/')
        .map(|(version, kind)| format!("{{apiVersion: '{version}', kind: {kind}}}"));
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: {policy_kind}, metadata: {{name: o}},
          spec: {{resourceSelectors: [{}], overrideRules: [{{overriders: {{{overriders}}}}}]}}}}",
        selector.unwrap_or_default()
    )
}

/// Returns a PlacementRestriction `team` for the namespace. `spec` has further fields.
fn restriction(spec: &str) -> String {
    format!(
        "{{apiVersion: policy.evenkeel.io/v1alpha1, kind: PlacementRestriction, metadata: {{name: team}},
          spec: {{namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: $NS}}}}, {spec}}}}}"
    )
}

impl ApiServer {
    /// Binds a ClusterRole to a user in the namespace.
    pub async fn grant(&self, user: &str, role: &str) {
        self.run(&format!(
            "create rolebinding {user}-{role} --clusterrole={role} --user={user}"
        ))
        .await;
    }

    /// Applies manifests as a user. Returns the warnings, or the error.
    pub async fn apply_as(&self, user: &str, manifests: &str) -> Result<String, String> {
        let printed = self
            .try_with(
                &format!("--as={user} apply --validate=false -f -"),
                manifests,
            )
            .await;
        if printed.code == Some(0) {
            Ok(printed.stderr)
        } else {
            Err(printed.stderr)
        }
    }

    /// Creates the Secret `name` with [`PASSWORD`].
    async fn create_secret(&self, name: &str) {
        self.run(&format!(
            "create secret generic {name} --from-literal=password={}",
            PASSWORD[0]
        ))
        .await;
    }
}
