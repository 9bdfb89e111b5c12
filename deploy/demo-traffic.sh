# shellcheck shell=bash disable=SC2154
# A part of demo.sh: a name whose shares follow the pods. Without a DNSZone, only the GlobalEndpoint's status has them.

# shares TEXT: succeeds when the clusters that get requests, with their percentages, are these.
shares() { hub get globalendpoint web -n shop --no-headers | grep -qF "  $1  "; }

say "A name for web, which leads to the load balancers of the clusters that have its pods"
hub expose deployment web -n shop --port 80 --type LoadBalancer
hub patch propagationpolicy web -n shop --type=json -p '[{"op": "add", "path": "/spec/resourceSelectors/-", "value": {"apiVersion": "v1", "kind": "Service", "name": "web"}}]'
hub apply -f - 2>/dev/null <<'MANIFESTS'
apiVersion: traffic.evenkeel.io/v1alpha1
kind: GlobalEndpoint
metadata:
  name: web
  namespace: shop
spec:
  hostname: shop.example.com
  ttl: 5s
  source: {kind: Service, name: web}
MANIFESTS
await 60 "each cluster has a third of the requests" shares "frankfurt 33%, ohio 34%, paris 33%"
show hub get globalendpoints -n shop
