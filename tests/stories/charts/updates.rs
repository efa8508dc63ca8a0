//! Updates that kubectl or Helm take, with that tool in one namespace and muster in another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::{StreamExt, stream};
use serde_json::{Value, json};

use crate::support::bed::Bed;
use crate::support::helm::Helm;
use crate::support::live::{LIMIT, Live};
use crate::support::manifests::{self, annotated, config_map, documents, object};
use crate::support::{Driver, Servers, Story, eventually, pods, unique_name};

const CONTAINER: &str = "/spec/template/spec/containers/0";
/// How long the agent gets to undo, wrongly, what another writer has done.
const QUIET: Duration = Duration::from_secs(2);

pub(super) fn stories() -> Vec<Story> {
    once![updates_end_as_they_do_under_kubectl]
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tool {
    ClientSide,
    ServerSide,
    Helm,
    /// As Helm 3 writes.
    HelmClientSide,
}

/// Two versions of some manifests, of which the first object is compared. `NAMESPACE` in them
/// stands for the namespace of each side.
struct Case {
    name: String,
    tool: Tool,
    /// Whether the tool installs the first version on muster's side too.
    is_takeover: bool,
    before: Vec<Value>,
    after: Vec<Value>,
    /// A JSON patch that another writer makes between the versions.
    patch: Option<Value>,
    /// What the user of kubectl needs for the right result. muster must need nothing.
    help: Option<Help>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Help {
    /// The other writer repeats its patch.
    PatchAgain,
    /// `kubectl apply set-last-applied`, as Kubernetes advises for an autoscaler.
    SetLastApplied,
}

impl Case {
    fn new(name: &str, before: Value, after: Value) -> Self {
        Self {
            name: name.to_owned(),
            tool: Tool::ClientSide,
            is_takeover: false,
            before: vec![before],
            after: vec![after],
            patch: None,
            help: None,
        }
    }
}

/// Returns a Deployment with more fields in its spec and in its container.
fn web(spec: &Value, container: &Value) -> Value {
    let mut web = manifests::deployment("web", "web:1");
    for (pointer, more) in [("/spec", spec), (CONTAINER, container)] {
        let fields = web.pointer_mut(pointer).and_then(Value::as_object_mut);
        if let (Some(fields), Some(more)) = (fields, more.as_object()) {
            fields.extend(more.clone());
        }
    }
    web
}

fn with_variables(variables: &[(&str, &str)], probe: &Value) -> Value {
    let env = variables.iter();
    let env: Vec<_> = env.map(|it| json!({"name": it.0, "value": it.1})).collect();
    web(&Value::Null, &json!({"env": env, "readinessProbe": probe}))
}

fn takeovers() -> impl Iterator<Item = Case> {
    let tools = [
        Tool::ClientSide,
        Tool::ServerSide,
        Tool::Helm,
        Tool::HelmClientSide,
    ];
    let (http, tcp) = (
        json!({"httpGet": {"path": "/", "port": 80}}),
        json!({"tcpSocket": {"port": 80}}),
    );
    let variables = [("MODE", "fast"), ("DEBUG", "1")];
    let before = with_variables(&variables, &http);
    let changes = [
        ("a dropped variable", with_variables(&variables[..1], &http)),
        ("a changed probe", with_variables(&variables, &tcp)),
    ];
    // The manifests never have this field, so it stays.
    let patch = json!([{"op": "add", "path": "/spec/minReadySeconds", "value": 1}]);
    tools.into_iter().flat_map(move |tool| {
        changes.clone().map(|(name, after)| Case {
            tool,
            is_takeover: true,
            patch: Some(patch.clone()),
            ..Case::new(&format!("{name} after a takeover"), before.clone(), after)
        })
    })
}

fn webhook(bundle: &str) -> Case {
    let version = |timeout: u32| {
        let api = "admissionregistration.k8s.io/v1";
        let mut webhook = object(api, "ValidatingWebhookConfiguration", "NAMESPACE");
        // Without rules, it is never called.
        webhook["webhooks"] = json!([{"name": "check.example.com", "sideEffects": "None",
            "admissionReviewVersions": ["v1"], "timeoutSeconds": timeout,
            "clientConfig": {"caBundle": bundle, "service": {"namespace": "NAMESPACE", "name": "web"}}}]);
        webhook
    };
    let path = "/webhooks/0/clientConfig/caBundle";
    Case {
        patch: Some(json!([{"op": "add", "path": path, "value": "aW5qZWN0ZWQ="}])),
        help: Some(Help::PatchAgain),
        ..Case::new(&format!("the caBundle {bundle:?}"), version(5), version(6))
    }
}

fn cases(group: &str) -> Vec<Case> {
    let with_spec = |spec: Value| web(&spec, &Value::Null);
    let widget = |spec: Value| {
        let mut widget = object(&format!("{group}/v1"), "Widget", "first");
        widget["spec"] = spec;
        annotated(widget, "muster.dev/health", "ignore")
    };
    let probe = json!({"tcpSocket": {"port": 80}});
    let mut autoscaler = object("autoscaling/v2", "HorizontalPodAutoscaler", "web");
    autoscaler["spec"] = json!({"minReplicas": 2, "maxReplicas": 9,
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}});
    let mut scaled = Case::new(
        "replicas that go to an autoscaler",
        with_spec(json!({"replicas": 4})),
        with_spec(json!({"revisionHistoryLimit": 5})),
    );
    scaled
        .after
        .push(annotated(autoscaler, "muster.dev/health", "ignore"));
    scaled.help = Some(Help::SetLastApplied);
    let mut twice = Case::new(
        "one object twice",
        config_map("a", "1"),
        config_map("a", "2"),
    );
    twice.after.push(config_map("a", "2"));
    let mut cases = vec![
        Case::new(
            "a strategy that becomes Recreate",
            with_spec(Value::Null),
            with_spec(json!({"strategy": {"type": "Recreate"}})),
        ),
        Case::new(
            "null in a custom resource",
            widget(json!({"size": 3, "colour": "red"})),
            widget(json!({"size": null, "colour": "blue", "parts": null})),
        ),
        Case::new(
            "a variable that is set twice",
            with_variables(&[("MODE", "fast")], &probe),
            with_variables(&[("MODE", "fast"), ("TAG", "a"), ("TAG", "a")], &probe),
        ),
        Case::new(
            "a variable that is set twice, to two values",
            with_variables(&[("TAG", "a"), ("TAG", "b"), ("MODE", "fast")], &probe),
            with_variables(&[("TAG", "a"), ("TAG", "b"), ("MODE", "slow")], &probe),
        ),
        scaled,
        twice,
        webhook(""),
        webhook("Cg=="),
    ];
    cases.extend(takeovers());
    cases
}

async fn updates_end_as_they_do_under_kubectl(servers: Arc<Servers>) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Kube).await?;
    let helm = Helm::new(&servers, bed.cluster())?;
    let group = format!("{}.example.com", unique_name("updates"));
    let fields = json!({"size": {"type": "integer"}, "colour": {"type": "string"},
        "parts": {"type": "array", "items": {"type": "string"}}});
    let schema =
        json!({"type": "object", "properties": {"spec": {"type": "object", "properties": fields}}});
    let definition = manifests::definition(&group, &schema);
    let rest = bed.cluster().rest();
    let path = manifests::collection(&definition, "");
    rest.post(&path, &definition).await?.created()?;
    let widgets = format!("/apis/{group}/v1/widgets");
    eventually(LIMIT, &widgets, || async { rest.get(&widgets).await?.ok() }).await?;

    let (bed, helm) = (&bed, &helm);
    let runs = stream::iter(cases(&group)).map(|case| async move {
        let name = unique_name("app");
        let run = Run {
            bed,
            helm,
            case: &case,
            name,
        };
        let failure = Box::pin(run.compare()).await.err()?;
        Some(format!("{} ({:?}): {failure:#}", case.name, case.tool))
    });
    let failures: Vec<_> = runs.buffered(4).collect().await;
    let failures: Vec<_> = failures.into_iter().flatten().collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// One case on the bed.
struct Run<'a> {
    bed: &'a Bed,
    helm: &'a Helm,
    case: &'a Case,
    /// Of the set, and of the Helm release.
    name: String,
}

impl Run<'_> {
    async fn compare(&self) -> Result<()> {
        let expected = self.under_the_tool().await;
        let expected = expected.map_err(|it| it.context("the reference has failed"))?;
        let seen = self.under_muster().await?;
        let mut lines = Vec::new();
        differences("", &expected, &seen, &mut lines);
        ensure!(lines.is_empty(), "{}", lines.join("; "));
        Ok(())
    }

    async fn under_the_tool(&self) -> Result<Value> {
        let Case { before, after, .. } = self.case;
        let namespace = &self.bed.cluster().namespace().await?;
        self.with_tool(namespace, before).await?;
        self.patch(namespace).await?;
        if self.case.help == Some(Help::SetLastApplied) {
            self.kubectl("apply set-last-applied", namespace, &after[..1])
                .await?;
        }
        self.with_tool(namespace, after).await?;
        if self.case.help == Some(Help::PatchAgain) {
            self.patch(namespace).await?;
        }
        self.content(namespace).await
    }

    async fn under_muster(&self) -> Result<Value> {
        let Case { before, after, .. } = self.case;
        let namespace = &self.bed.cluster().namespace().await?;
        if self.case.is_takeover {
            let rest = self.bed.cluster().rest();
            self.with_tool(namespace, before).await?;
            self.patch(namespace).await?;
            let old = pods::settled(&rest, Some(namespace)).await?;
            self.with_muster(namespace, before, " --take-over").await?;
            let new = pods::settled(&rest, Some(namespace)).await?;
            ensure!(old == new, "the takeover has restarted {old:?}");
        } else {
            self.with_muster(namespace, before, "").await?;
            self.patch(namespace).await?;
        }
        self.with_muster(namespace, after, "").await?;
        tokio::time::sleep(QUIET).await;
        self.content(namespace).await
    }

    async fn with_tool(&self, namespace: &str, objects: &[Value]) -> Result<()> {
        let server_side = match self.case.tool {
            Tool::ClientSide => return self.kubectl("apply", namespace, objects).await,
            Tool::ServerSide => {
                return self
                    .kubectl("apply --server-side", namespace, objects)
                    .await;
            }
            Tool::Helm => true,
            Tool::HelmClientSide => false,
        };
        let (name, chart) = (&self.name, self.helm.chart(&text(namespace, objects))?);
        let flags = format!("-n {namespace} --server-side={server_side}");
        let line = format!("upgrade --install {name} {chart} {flags}");
        self.helm.succeeds(&line).await.map(drop)
    }

    async fn kubectl(&self, command: &str, namespace: &str, objects: &[Value]) -> Result<()> {
        let line = format!("{command} -n {namespace} -f -");
        let words: Vec<_> = line.split(' ').collect();
        let input = text(namespace, objects);
        let ended = self
            .bed
            .cluster()
            .kubectl_with_input(&words, &input)
            .await?;
        // It warns about some of the cases.
        ensure!(ended.code == Some(0), "{ended:?}");
        Ok(())
    }

    async fn with_muster(&self, namespace: &str, objects: &[Value], flags: &str) -> Result<()> {
        let line = format!(
            "apply {} -f - --all-clusters --target-namespace {namespace} --wait --timeout 90s{flags}",
            self.name
        );
        let ended = self.bed.run(&line, &text(namespace, objects)).await?;
        let last = ended.stdout.lines().last().unwrap_or_default();
        ensure!(
            ended.code == Some(0),
            "muster apply: {last} {:?}",
            ended.stderr
        );
        Ok(())
    }

    fn live(&self, namespace: &str) -> Live {
        let first = &self.case.before[0];
        let name = first["metadata"]["name"].as_str().unwrap_or_default();
        let name = name.replace("NAMESPACE", namespace);
        self.bed
            .live(&manifests::collection(first, namespace), &name)
    }

    async fn patch(&self, namespace: &str) -> Result<()> {
        let Some(patch) = &self.case.patch else {
            return Ok(());
        };
        let url = format!("{}?fieldManager=another", self.live(namespace).path());
        let answer = self.bed.cluster().rest().json_patch(&url, patch).await?;
        answer.ok().map(drop)
    }

    /// Returns the first object as it takes effect: of a variable, the last value counts.
    async fn content(&self, namespace: &str) -> Result<Value> {
        let live = self.live(namespace).get().await?.to_string();
        let mut live: Value = serde_json::from_str(&live.replace(namespace, "NAMESPACE"))?;
        live["metadata"].take();
        live["status"].take();
        if let Some(env) = live.pointer_mut(&format!("{CONTAINER}/env")) {
            let all = env.as_array().into_iter().flatten();
            let last: BTreeMap<_, _> = all
                .map(|it| (it["name"].as_str().unwrap_or_default(), &it["value"]))
                .collect();
            *env = json!(last);
        }
        Ok(live)
    }
}

fn text(namespace: &str, objects: &[Value]) -> String {
    documents(objects).replace("NAMESPACE", namespace)
}

/// Adds a line for each field that differs.
fn differences(path: &str, expected: &Value, seen: &Value, lines: &mut Vec<String>) {
    match (expected, seen) {
        (Value::Object(left), Value::Object(right)) => {
            let more = right.keys().filter(|it| !left.contains_key(*it));
            for key in left.keys().chain(more) {
                differences(&format!("{path}.{key}"), &expected[key], &seen[key], lines);
            }
        }
        (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
            for (index, (left, right)) in left.iter().zip(right).enumerate() {
                differences(&format!("{path}[{index}]"), left, right, lines);
            }
        }
        _ if expected != seen => lines.push(format!("{path} is {seen}, and not {expected}")),
        _ => {}
    }
}
