# shellcheck shell=bash
# Follows docs/ci.md. The story has saved its files, and defined its commands as functions.

# step NAME TOKEN: runs a step of the workflow as a runner does, with a token from `tokens`.
step() {
  local workflow=.github/workflows/shop.yaml
  awk -v start="- name: $1" '/^      - / { inside = index($0, start) }
    inside && sub(/^          /, "")' $workflow >step.sh
  [ -s step.sh ] || fail "the workflow has no step $1"
  KUBECONFIG=$(sed -n 's/^ *KUBECONFIG: //p' $workflow) GITHUB_STEP_SUMMARY=summary.md \
    ACTIONS_ID_TOKEN_REQUEST_URL="file://$PWD/tokens/$2" ACTIONS_ID_TOKEN_REQUEST_TOKEN=unused \
    bash -e step.sh
}

server=$(kubectl config view --minify -o jsonpath='{.clusters[0].cluster.server}')
sed -i.page "s,https://hub.example.org:6443,$server," ci/kubeconfig
grep -q "$server" ci/kubeconfig || fail "the kubeconfig names another hub"
let_the_hub_trust_the_pipeline
log_in

release 1.27
# Nothing binds a claim in a simulated cluster.
echo '{apiVersion: v1, kind: PersistentVolumeClaim,
  metadata: {name: data, annotations: {muster.dev/health: ignore}},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}' >manifests/data.yaml
exits 0 step Diff pull-request
has 'Deployment.apps shop/web: create'
lacks 'estimated|yellow-canary|eWVsbG93'
exits 1 step Apply pull-request
has forbidden
exits 1 step Diff other-repository
has forbidden
exits 0 step Apply main
has 'rolled out; 2 of 2'
exits 0 step Diff pull-request
has 'no changes'

release 1.28
rm summary.md
exits 0 step Diff pull-request
exits 0 diff <(sed 's/^/    /' shown.txt) summary.md

rm manifests/data.yaml
exits 0 step Apply main
has 'PersistentVolumeClaim shop/data: keep' 'rolled out; 2 of 2'

echo '{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 0}]}}' \
  >manifests/invalid.yaml
exits 1 step Diff pull-request
has 'Service shop/web.*spec.ports'
rm manifests/invalid.yaml

release 1.29 image-pull
exits 3 step Apply main
has ImagePullBackOff

release 1.30
exits 0 muster apply shop -n shop -f manifests --canary tier=canary --gate manual
number=$(sed -n 's,^mwrs shop/shop: release ,,p' printed)
eval "$(declare -f without_a_terminal | sed "s/--release 2/--release $number/")"
KUBECONFIG=ci/kubeconfig ACTIONS_ID_TOKEN_REQUEST_URL="file://$PWD/tokens/main" \
  ACTIONS_ID_TOKEN_REQUEST_TOKEN=unused exits 0 without_a_terminal
has 'approved' 'rolled out; 2 of 2'
