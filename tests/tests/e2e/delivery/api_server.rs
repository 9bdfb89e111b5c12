//! One API server of a fleet, with kubectl.

use std::{ops::Deref, time::Duration};

use evenkeel_tests::{
    harness::{
        ControlPlane, Kubectl, Target,
        api::{Api, Patience},
        apply::try_apply,
        kubectl::KubectlOutput,
    },
    real::objects::Objects,
};
use serde_json::Value;

/// The deadline for a change to pass through Kubernetes' controllers.
pub const SETTLE_TIMEOUT: Duration = Duration::from_mins(1);

pub struct ApiServer {
    kubectl: Kubectl,
    api: Api,
}

impl Deref for ApiServer {
    type Target = Api;

    fn deref(&self) -> &Api {
        &self.api
    }
}

fn api(client: kube::Client, namespace: &str) -> Api {
    Api {
        objects: Objects(client),
        namespace: namespace.to_owned(),
        patience: Patience {
            timeout: SETTLE_TIMEOUT,
            // This is many times the latency of a delivery.
            quiet: Duration::from_secs(3),
        },
    }
}

impl ApiServer {
    pub async fn for_control_plane(control_plane: &ControlPlane, namespace: &str) -> Self {
        Self {
            kubectl: control_plane.kubectl(),
            api: api(control_plane.client().await, namespace),
        }
    }

    pub fn for_member(member: &Target, namespace: &str) -> Self {
        Self {
            kubectl: member.kubectl(),
            api: api(member.client.clone(), namespace),
        }
    }

    /// Runs kubectl in the namespace. The arguments are separated by spaces.
    pub async fn try_with(&self, arguments: &str, manifests: &str) -> KubectlOutput {
        let arguments = format!("-n $NS {arguments}").replace("$NS", &self.namespace);
        let manifests = format!("---\n{manifests}").replace("$NS", &self.namespace);
        self.kubectl
            .run_with(&arguments.split(' ').collect::<Vec<_>>(), &manifests)
            .await
    }

    /// Runs kubectl, asserts that it succeeds, and returns its warnings.
    pub async fn run_with(&self, arguments: &str, manifests: &str) -> String {
        let mut printed = self.try_with(arguments, manifests).await;
        // `kubectl replace` reads the resourceVersion first, and a controller may write the status before the replacement.
        for _ in 0..5 {
            if !printed.stderr.contains("the object has been modified") {
                break;
            }
            printed = self.try_with(arguments, manifests).await;
        }
        assert_eq!(
            printed.code,
            Some(0),
            "kubectl {arguments}: {}",
            printed.stderr
        );
        printed.stderr
    }

    pub async fn run(&self, arguments: &str) {
        self.run_with(arguments, "").await;
    }

    /// Applies manifests as [`Self::apply_with_kubectl`] does, but starts kubectl only from the first object on that needs it.
    pub async fn apply(&self, manifests: &str) -> String {
        let text = manifests.replace("$NS", &self.namespace);
        let Ok(objects) = serde_saphyr::from_multiple::<Value>(&text) else {
            return self.apply_with_kubectl(manifests).await;
        };
        let mut warnings = String::new();
        for (index, object) in objects.iter().enumerate() {
            let Some(more) = try_apply(&self.objects, &self.namespace, object.clone()).await else {
                let rest: Vec<_> = objects[index..].iter().map(Value::to_string).collect();
                return warnings + &self.apply_with_kubectl(&rest.join("\n---\n")).await;
            };
            warnings += &more;
        }
        warnings
    }

    /// Runs `kubectl apply`, and returns its warnings.
    pub async fn apply_with_kubectl(&self, manifests: &str) -> String {
        self.run_with("apply --validate=false -f -", manifests)
            .await
    }

    pub async fn assert_rejects(&self, arguments: &str, expected: &str) {
        let printed = self.try_with(arguments, "").await;
        assert!(
            printed.code != Some(0) && printed.stderr.contains(expected),
            "kubectl {arguments}: {printed:?}"
        );
    }
}
