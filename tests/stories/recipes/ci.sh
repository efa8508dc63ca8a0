# shellcheck shell=bash
# Follows docs/ci.md. The story has saved its files, and defined its commands as functions.

# as TOKEN COMMAND...: runs the command as a job does, with a token from `tokens`.
as() {
  KUBECONFIG=$(sed -n 's/^ *KUBECONFIG: //p' .github/workflows/shop.yaml) GITHUB_SHA=$RANDOM \
    GITHUB_STEP_SUMMARY=summary.md ACTIONS_ID_TOKEN_REQUEST_URL="file://$PWD/tokens/$1" \
    ACTIONS_ID_TOKEN_REQUEST_TOKEN=unused "${@:2}"
}

# step NAME TOKEN: runs a step of the workflow.
step() {
  awk -v start="- name: $1" '/^      - / { inside = index($0, start) }
    inside && sub(/^          /, "")' .github/workflows/shop.yaml | sed s/3h/10m/ >"$1.sh"
  [ -s "$1.sh" ] || fail "the workflow has no step $1"
  as "$2" bash -e "$1.sh"
}

# merge PATTERN: starts the step Apply, and returns once it has printed the pattern.
merge() {
  : >merge.log
  step Apply main >merge.log 2>&1 &
  job=$!
  until grep -qE "$1" merge.log; do
    kill -0 $job || fail "the step Apply has ended: $(cat merge.log)"
    sleep 0.2
  done
}

merged() {
  wait $job || fail "the step Apply has failed: $(cat merge.log)"
  cp merge.log printed
}

# image FOLDER TAG [FAILURE]: gives an application a Deployment.
image() {
  release "${@:2}"
  sed -e "s/web/${1##*/}/g" -e '/^---/,$d' manifests/web.yaml >"apps/$1/app.yaml"
}

server=$(kubectl config view --minify -o jsonpath='{.clusters[0].cluster.server}')
sed -i.page "s,https://hub.example.org:6443,$server," ci/kubeconfig
grep -q "$server" ci/kubeconfig || fail "the kubeconfig names another hub"
let_the_hub_trust_the_pipeline
log_in

echo '--- Twelve applications arrive, at first without gates'
mv apps/shop/web/muster.yaml web.rules && mv apps/payments/till/muster.yaml till.rules
for folder in shop/{web,search,stock,menu,prices,labels,rota,signs} payments/{till,cards,tax,ledger}; do
  # Most run only in the five large stores.
  mkdir -p "apps/$folder" && echo 'selector: size=large' >"apps/$folder/muster.yaml"
  kubectl create configmap "${folder#*/}" --from-literal a=1 --dry-run=client -o yaml >"apps/$folder/app.yaml"
done
: >apps/shop/web/muster.yaml && : >apps/payments/till/muster.yaml
image shop/web 1.27 && image payments/till 1.27
echo 'resources: [app.yaml]' >apps/shop/stock/kustomization.yaml
mkdir apps/shop/search/templates && rm apps/shop/search/app.yaml
echo '{apiVersion: v2, name: search, version: 1.0.0}' >apps/shop/search/Chart.yaml
echo 'words: one' >apps/shop/search/values.yaml
cat >apps/shop/search/templates/app.yaml <<'END'
apiVersion: v1
kind: ConfigMap
metadata: {name: "{{ .Release.Name }}"}
data: {words: "{{ .Values.words }} in {{ .Release.Namespace }}"}
END
# Nothing binds a claim in a simulated cluster.
cat >apps/payments/ledger/data.yaml <<END
{apiVersion: v1, kind: PersistentVolumeClaim,
  metadata: {name: data, annotations: {muster.dev/health: ignore}},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: yellow-canary}}
END
exits 1 step Apply pull-request
has forbidden
exits 1 step Diff other-repository
has forbidden
exits 0 kubectl get mwrs -n shop
has 'No resources'
exits 0 step Apply main
has '12 of 12 applications are rolled out'

echo '--- The rules of the page arrive, and start no release'
mv web.rules apps/shop/web/muster.yaml && mv till.rules apps/payments/till/muster.yaml
echo 'gate: manual' >>apps/shop/search/muster.yaml
exits 0 step Apply main
lacks 'release 2'
exits 0 step Diff pull-request
has '^ *0 to change, 12 unchanged'

echo '--- A pull request touches three applications, and drops a gate'
image payments/till 1.28
sed -i /gate/d apps/shop/search/muster.yaml && echo 'words: two' >apps/shop/search/values.yaml
sed -i 's/a: "1"/a: "2"/' apps/shop/stock/app.yaml
rm summary.md
exits 0 step Diff pull-request
has '- gate: approval after' '\+ data.words: "two in shop"' '\+ data.a: "2"' 'waits for approval before group early' \
  'after .*: 10 clusters \(store-002' ': 89 clusters \(store-012'
lacks 'at once: 10 clusters|estimated|yellow-canary|eWVsbG93'
while IFS= read -r line; do
  grep -qF -- "${line%%…*}" summary.md || fail "the summary lacks $line"
done <shown.txt

echo '--- A manifest that the clusters refuse fails the job'
echo '{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 0}]}}' \
  >apps/shop/menu/invalid.yaml
exits 1 as pull-request bash -c 'muster diff -f apps/shop/menu; [ $? != 2 ]'
has 'Service shop/web.*spec.ports'
rm apps/shop/menu/invalid.yaml

echo '--- The merge, and an approval from the pipeline'
merge 'payments/till: release 2'
exits 0 as main an_approval
has 'release 2 in 1 cluster, release 1 in 99' approved
merged
has '12 of 12 applications are rolled out'
[ "$(grep -cE ': release 2$' printed)" = 3 ] || fail 'not three releases'

echo '--- An object that moves to a later folder is not deleted on its way'
kubectl create configmap moved --dry-run=client -o yaml >apps/shop/labels/moved.yaml
exits 0 step Apply main
mv apps/shop/labels/moved.yaml apps/shop/signs
exits 0 step Diff pull-request
has 'ConfigMap shop/moved: keep, because set shop/signs wants it'
exits 0 step Apply main
[ "$(grep -m 1 configured printed | cut -d ' ' -f 2)" = shop/signs ] || fail 'the giver went first'

echo '--- A hotfix passes a freeze and two soaks'
today=$(date -u +%s)
dates=$(date -ud @$((today - 172800)) +%F)..$(date -ud @$((today + 172800)) +%F)
eval "$(declare -f a_freeze | sed "s/2027-12-20..2027-12-27/$dates/")"
a_freeze >/dev/null
image shop/web 1.28
exits 0 step Diff pull-request
has 'deferred until .*, outside the maintenance window: 89 clusters' 'waits for the soak after group pilot'
merge 'shop/web: release 2'
exits 0 as main a_hotfix
merged
has 'shop/web: rolled out; 100 of 100'
kubectl annotate managedclusters -l env=prod muster.dev/maintenance-window- >/dev/null

echo '--- A bad release stops at one store, and holds back what depends on it'
image payments/till 1.29 image-pull && image shop/web 1.29
exits 3 step Apply main
has 'payments/till: failed; rolled back to revision 2.*ImagePullBackOff.*1 cluster failed' \
  '10 of 12 applications are rolled out'
exits 0 muster rollout status web -n shop --watch=false
has 'payments/till'
lacks 'release 3 in'

echo '--- A partial checkout fails the pull request, and a renamed folder deletes nothing'
mv apps/shop shop.away
exits 1 step Diff pull-request
has 'would delete most of the tree'
mv shop.away apps/shop
mv apps/payments/ledger apps/payments/books
exits 0 step Diff pull-request
has 'PersistentVolumeClaim payments/data: keep.*payments/books wants it'
lacks ': delete'
mv apps/payments/books apps/payments/ledger

echo '--- A deleted folder takes its set along, and leaves its data'
rm -r apps/payments/ledger
exits 0 step Diff pull-request
has 'mwrs payments/ledger is deleted' 'PersistentVolumeClaim payments/data: keep, because it holds data'
grep -q 'payments/data: keep, because it holds data' summary.md || fail 'the summary hides that the data stays'
exits 3 step Apply main
has 'PersistentVolumeClaim payments/data: keep'
exits 1 kubectl get mwrs ledger -n payments
has NotFound
