# shellcheck shell=bash
# Follows docs/gitops.md. The story has defined its commands as functions.

set=(mwrs shop -n shop)

# commit FLAG...: prints the set as the page does, with more flags, and with a part for each object.
commit() {
  local flags=("$@")
  # shellcheck disable=SC2329 # The page's commands call it.
  muster() { MUSTER_PART_OBJECTS=1 command muster "$@" --show-secrets "${flags[@]}"; }
  print_the_set
  unset -f muster
}

# reconcile [FLAG...]: does what Flux does with the last commit.
reconcile() {
  local code=0
  KUBECONFIG=gitops.kubeconfig "$GO_CLIENTS/flux" -previous inventory.yaml "$@" fleet/shop.shop.yaml ||
    code=$?
  cp fleet/shop.shop.yaml inventory.yaml
  return $code
}

# health KUBECTL-ARGUMENT...: prints what Argo CD makes of the set that kubectl returns.
health() {
  kubectl "$@" -o json | "$GO_CLIENTS/argocd-health" installed.lua
}

# becomes PATTERN: waits until the health of the set matches.
becomes() {
  local deadline=$((SECONDS + 60))
  until health get "${set[@]}" >printed && grep -E "$1" printed; do
    [ $SECONDS -lt $deadline ] || fail "the health is not $1, but $(cat printed)"
    sleep 0.2
  done
}

# The hub stands in for the clusters of both tools.
kubectl create namespace flux-system
kubectl create namespace argocd
kubectl -n argocd create configmap argocd-cm --from-literal other=setting
give_the_tool_access
flux
argo_cd
exits 0 kubectl -n argocd get configmap argocd-cm -o yaml
has 'other: setting'
key=resource.customizations.health.work.open-cluster-management.io_ManifestWorkReplicaSet
kubectl -n argocd get configmap argocd-cm -o "jsonpath={.data.${key//./\\.}}" >installed.lua
touch inventory.yaml

echo '# The first release'
release 1
commit --canary tier=canary
"$GO_CLIENTS/argocd-health" installed.lua <<<'{"metadata": {"generation": 1}}' >printed
has '^Progressing: The hub has not seen'
exits 0 reconcile
has 'ManifestWorkReplicaSet/shop/shop created' 'Placement/.* created' 'ControllerRevision/.* created'
exits 0 health get "${set[@]}"
has '^Healthy'
exits 0 reconcile
has 'ManifestWorkReplicaSet/shop/shop unchanged' '^healthy'
lacks 'created|configured'
exits 0 health patch "${set[@]}" --dry-run=server --type merge -p '{"spec": {"onFailure": "Stop"}}'
has '^Progressing: The hub has not seen'

echo '# A release that fails is rolled back from the parts that Flux has spared'
release 2 image-pull
commit --canary tier=canary
exits 1 reconcile
has 'ControllerRevision/.* skipped' "stalled resources.*ManifestWorkReplicaSet/shop/shop status: 'Failed'"
becomes '^Degraded: rolled back to revision 1.*ImagePullBackOff'
exits 1 reconcile
has 'ManifestWorkReplicaSet/shop/shop unchanged' 'stalled resources'

echo '# A release that takes long, and is paused'
release 3 never-ready
commit --canary tier=canary
exits 0 reconcile -timeout 0
becomes '^Progressing: release 3 in 1 cluster, release 1 in 1'
exits 1 reconcile -timeout 1s
has 'timeout waiting for'
muster rollout pause shop -n shop
becomes '^Suspended'
exits 1 reconcile -timeout 1s
has 'ManifestWorkReplicaSet/shop/shop unchanged' 'timeout waiting for'
becomes '^Suspended'
muster rollout resume shop -n shop

echo '# A release with a gate, for which Flux waits until it is healthy'
release 4
commit --canary tier=canary --gate manual
exits 0 reconcile -timeout 0
becomes '^Suspended: .*approval'
exits 1 reconcile -timeout 1s
has 'timeout waiting for'
muster rollout approve shop -n shop
exits 0 reconcile
# The hub has now recorded the end of the release. During Flux's dry run, that looks like a change.
exits 0 reconcile
has 'ManifestWorkReplicaSet/shop/shop unchanged' '^healthy'
exits 0 health get "${set[@]}"
has '^Healthy: .* 2/2 clusters'

echo '# Pruning'
works=(kubectl get manifestworks -A -l work.open-cluster-management.io/manifestworkreplicaset=shop.shop)
exits 0 "${works[@]}"
has '^edge-1 ' '^edge-2 '
: >fleet/shop.shop.yaml
exits 0 reconcile
has 'ManifestWorkReplicaSet/shop/shop deleted' 'Placement/shop/shop deleted'
exits 0 "${works[@]}"
has 'No resources found'
