//! Helm commands, run with the chart in tests/clients.

use evenkeel_tests::harness::{Case, On};

pub const CASES: &[Case] = &[Case {
    name: "a chart is installed, upgraded, rolled back and uninstalled",
    on: On::Any,
    script: r#"
            $ helm lint $CHART | tail -1
            1 chart(s) linted, 0 chart(s) failed
            $ helm template shop $CHART | grep -c '^kind'
            4
            $ helm install shop $CHART --dry-run=server | grep STATUS
            STATUS: pending-install
            $ helm install shop $CHART | grep -v LAST
            NAME: shop
            NAMESPACE: $NS
            STATUS: deployed
            REVISION: 1
            TEST SUITE: None
            $ helm install shop $CHART
            ? 1
            Error: INSTALLATION FAILED: cannot re-use a name that is still in use
            $ kubectl get deployment,configmap -o name | grep -v -e -ca
            deployment.apps/shop
            configmap/shop
            configmap/shop-before
            $ kubectl get deployment shop -o jsonpath='{.spec.replicas} {.metadata.labels} {.metadata.annotations.meta\.helm\.sh/release-name}'
            2 {"app":"shop","app.kubernetes.io/managed-by":"Helm"} shop
            $ helm list -q
            shop
            $ helm get values shop
            USER-SUPPLIED VALUES:
            null
            $ helm status shop -o json | grep -o '"status":"[a-z]*"'
            "status":"deployed"
            $ helm upgrade shop $CHART --set replicas=5 --set greeting=bye | grep REVISION
            REVISION: 2
            $ kubectl get deployment shop -o jsonpath={.spec.replicas}; kubectl get cm shop -o jsonpath=' {.data.greeting}'
            5 bye
            $ kubectl get secrets -l owner=helm -o custom-columns=N:.metadata.name,T:.type --no-headers
            sh.helm.release.v1.shop.v1 helm.sh/release.v1
            sh.helm.release.v1.shop.v2 helm.sh/release.v1
            $ helm upgrade shop $CHART --set replicas=-1 2>&1 | grep -o 'spec.replicas: Invalid value.*'
            spec.replicas: Invalid value: -1: must be greater than or equal to 0
            $ helm history shop -o json | grep -o '"status":"[a-z]*"'
            "status":"superseded"
            "status":"deployed"
            "status":"failed"
            $ helm rollback shop 1
            Rollback was a success! Happy Helming!
            $ kubectl get deployment shop -o jsonpath={.spec.replicas}; kubectl get cm shop -o jsonpath=' {.data.greeting}'
            2 hello
            $ helm upgrade --install other $CHART --wait=false --atomic=false | grep STATUS
            STATUS: deployed
            $ helm uninstall other shop
            release "other" uninstalled
            release "shop" uninstalled
            $ helm list -q
            $ kubectl get deployment,service -l app=shop
            No resources found in $NS namespace.
            $ kubectl get secrets -l owner=helm
            No resources found in $NS namespace.
        "#,
}];
