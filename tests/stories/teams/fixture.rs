//! A hub of either kind, and its users.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::support::bed::{Bed, EDGE, HubKind, Setup, exits_at};
use crate::support::docs::{Shell, section};
use crate::support::live::{LIMIT, Live};
use crate::support::{Rest, Servers, eventually};

pub(crate) const CLUSTERS: &str = "/apis/cluster.open-cluster-management.io/v1/managedclusters";
pub(crate) const SET_LABEL: &str = "cluster.open-cluster-management.io/clusterset";
/// What the leak test searches for, and its base64 at the start of a value.
pub(crate) const CANARY: [&str; 2] = ["yellow-canary", "eWVsbG93LWNhbmFy"];

/// Registers each story for the embedded hub and for a hub on Kubernetes with controllers.
macro_rules! on_each_hub {
    ($($story:ident),+ $(,)?) => {{
        use crate::support::bed::HubKind::{Controlled, Embedded};
        let subject = module_path!().trim_start_matches("stories::stories::");
        let mut stories = Vec::new();
        $(
            let name = format!("{subject}::{}", stringify!($story));
            stories.extend(Story::once(&format!("{name}::embedded"), |it| $story(it, Embedded)));
            stories.extend(Story::once(&format!("{name}::real"), |it| $story(it, Controlled)));
        )+
        stories
    }};
}
pub(crate) use on_each_hub;

/// Returns the path of a collection of OCM's or of Kubernetes in a namespace.
pub(crate) fn path(namespace: &str, resource: &str) -> String {
    let api = match resource {
        "manifestworks" => "apis/work.open-cluster-management.io/v1",
        "manifestworkreplicasets" => "apis/work.open-cluster-management.io/v1alpha1",
        "managedclustersetbindings" => "apis/cluster.open-cluster-management.io/v1beta2",
        "placements" | "placementdecisions" => "apis/cluster.open-cluster-management.io/v1beta1",
        "controllerrevisions" => "apis/apps/v1",
        _ => "api/v1",
    };
    format!("/{api}/namespaces/{namespace}/{resource}")
}

pub(crate) fn set(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "work.open-cluster-management.io/v1alpha1", "kind": "ManifestWorkReplicaSet",
        "metadata": {"name": name}, "spec": spec})
}

pub(crate) struct Site {
    pub(crate) bed: Bed,
    pub(crate) rest: Rest,
    /// A namespace on the cluster that no other story has.
    pub(crate) namespace: String,
}

impl Site {
    pub(crate) async fn start(servers: &Servers, setup: Setup<'_>) -> Result<Self> {
        let bed = Bed::start(servers, setup).await?;
        Ok(Self {
            rest: bed.hub_rest().await?,
            namespace: bed.cluster().namespace().await?,
            bed,
        })
    }

    pub(crate) async fn on(servers: &Servers, hub: HubKind, hub_settings: &str) -> Result<Self> {
        let setup = Setup {
            hub,
            hub_settings,
            ..Setup::default()
        };
        Self::start(servers, setup).await
    }

    /// An object on the hub.
    pub(crate) fn on_hub(&self, namespace: &str, resource: &str, name: &str) -> Live {
        Live::new(self.rest.clone(), &path(namespace, resource), name)
    }

    /// The list of such objects.
    pub(crate) fn all(&self, namespace: &str, resource: &str) -> Live {
        let list = path(namespace, resource).replace(&format!("/{resource}"), "");
        Live::new(self.rest.clone(), &list, resource)
    }

    /// An object in the story's namespace on the cluster.
    pub(crate) fn on_edge(&self, resource: &str, name: &str) -> Live {
        self.bed.live(&path(&self.namespace, resource), name)
    }

    pub(crate) async fn move_cluster(&self, cluster: &str, set: &str) -> Result<()> {
        let patch = json!({"metadata": {"labels": {SET_LABEL: set}}});
        let cluster = Live::new(self.rest.clone(), CLUSTERS, cluster);
        cluster.merge(patch).await.map(drop)
    }

    /// Runs a command as a user, checks its exit code, and returns all that it printed.
    pub(crate) async fn runs(
        &self,
        user: &str,
        code: i32,
        line: &str,
        input: &str,
    ) -> Result<String> {
        self.bed.exits_as(user, code, line, input).await
    }

    /// Like [`Self::runs`], with the file `ann.kubeconfig` that the page on teams writes.
    pub(crate) async fn member(&self, code: i32, line: &str, input: &str) -> Result<String> {
        exits_at(&self.bed.dir().join("ann.kubeconfig"), code, line, input).await
    }

    /// Runs the first example of the page on teams. The team has the name of the story's namespace.
    pub(crate) async fn follow_the_page(&self, servers: &Servers, web: &str) -> Result<String> {
        let dir = self.bed.dir();
        std::fs::write(dir.join("web.yaml"), web)?;
        let shell = Shell::new(dir, &servers.kubectl()?, self.bed.hub_file())?;
        let shell = shell.with("shop", &self.namespace).with("edge-1", EDGE);
        shell
            .run(&section("docs/teams.md", "Create a team")?.lines())
            .await
    }

    /// Waits until a user's dry run is forbidden with this text, or succeeds if that is empty. A path
    /// without a name takes a creation, and any other a merge patch.
    pub(crate) async fn answers(
        &self,
        user: &Rest,
        path: &str,
        body: &Value,
        text: &str,
    ) -> Result<()> {
        let path = format!("{path}?dryRun=All");
        eventually(LIMIT, &format!("{path} {body} to get {text:?}"), || async {
            let answer = if body["kind"].is_string() {
                user.post(&path, body).await?
            } else {
                user.merge_patch(&path, body).await?
            };
            let is_refused = answer.code == 403 && answer.body.to_string().contains(text);
            ensure!(
                if text.is_empty() {
                    answer.code < 300
                } else {
                    is_refused
                },
                "{answer:?}"
            );
            Ok(())
        })
        .await
    }
}

/// Waits until the status of an object has this text.
pub(crate) async fn reports(object: &Live, text: &str) -> Result<Value> {
    let has_text = |it: &Value| it["status"].to_string().contains(text);
    object.is(&format!("report {text:?}"), has_text).await
}

/// Fails unless a command has printed all of `parts`.
pub(crate) fn says(text: &str, parts: &[&str]) -> Result<()> {
    ensure!(
        parts.iter().all(|it| text.contains(it)),
        "not all of {parts:?} in\n{text}"
    );
    Ok(())
}
