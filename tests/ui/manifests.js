// The objects that the scripts apply to the namespace of their test.

const { NS: namespace } = process.env;

export function podTemplate(name, image = "app:1") {
  return { metadata: { labels: { app: name } }, spec: { containers: [{ name: "app", image }] } };
}

export function workload(kind, name, spec = {}) {
  return { apiVersion: "apps/v1", kind, metadata: { name, namespace }, spec: { selector: { matchLabels: { app: name } }, template: podTemplate(name), ...spec } };
}

/** Returns a policy of the same name that selects one object. */
export function policyOf({ apiVersion, kind, metadata: { name } }, clusterNames = ["m1", "m2"], { placement, ...spec } = {}) {
  return {
    apiVersion: "policy.karmada.io/v1alpha1",
    kind: "PropagationPolicy",
    metadata: { name: `${name}-${kind.toLowerCase()}`, namespace },
    spec: { resourceSelectors: [{ apiVersion, kind, name }], placement: { clusterAffinity: { clusterNames }, ...placement }, ...spec },
  };
}

export function strategy(name, stages, spec = {}) {
  return { apiVersion: "rollout.evenkeel.io/v1alpha1", kind: "RolloutStrategy", metadata: { name }, spec: { stages, ...spec } };
}

export const DIVIDED = { replicaScheduling: { replicaSchedulingType: "Divided", replicaDivisionPreference: "Weighted" } };
