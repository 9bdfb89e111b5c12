# shellcheck shell=bash disable=SC2154
# A part of demo.sh: a rollback by metric. Each simulated cluster has a Prometheus, which its agent asks.

say "A metric check: an image whose pods are Ready and answer with errors is rolled back too"
hub apply -f - <<'MANIFESTS'
apiVersion: rollout.evenkeel.io/v1alpha1
kind: MetricProvider
metadata:
  name: local
spec:
  service: {namespace: monitoring, name: prometheus, port: 9090}
MANIFESTS
# shellcheck disable=SC2016 # Evenkeel fills in the variable.
hub patch rolloutstrategy canary-first --type=json -p '[{"op": "add", "path": "/spec/stages/0/checks", "value": [{"name": "errors",
    "provider": "local", "query": "max(error_ratio{app=\"${workload.name}\"})", "max": 0.05, "interval": "1s", "failureLimit": 1}]}]'
show hub set image deployment/web -n shop web=registry.example/web:erring
! show hub rollout status deployment/web -n shop --timeout=90s || fail "the rollout of an erring image succeeded"
hub get stagedrollout web-deployment -n shop -o 'jsonpath={.status.message}' | grep -q 'the check errors has failed' ||
    fail "the check has not rolled the image back"
hub evenkeel history deployment/web -n shop | tail -n 4
show hub rollout undo deployment/web -n shop
await 60 "the template is good again" hub rollout status deployment/web -n shop --timeout=1s
