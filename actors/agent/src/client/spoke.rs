//! An untyped client for the managed cluster.
//!
//! Objects are plain JSON values: what is read is compared and written back whole, and typed
//! structs would drop the fields they do not know.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use http::HeaderValue;
use http_body_util::{BodyExt, Limited};
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use kube::api::{
    DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams, Preconditions,
};
use kube::client::Body;
use kube::core::Request;
use muster_api::ClusterName;
use muster_api::constants::DEFAULT_FIELD_MANAGER;
use muster_api::work::{AppliedManifestResourceMeta, ManifestResourceMeta};
use muster_work::apply::refusal::shorten;
use muster_work::ownership::{ANCHOR_NAMESPACE, ObjectId};
use muster_work::protection::MARK_MANAGER;
use muster_work::secrets;
use muster_workqueue::{Backoff, BackoffPolicy};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value, json};
use tracing::warn;

use crate::cache::failures::Failures;
use crate::client::calls::{ApiError, Calls, Lookup, if_found, within_limit};
use crate::client::rest_mapper::RestMapper;
use crate::client::served::{ListedType, Served, add_namespaced_types, served};
use crate::metrics;
use muster_runtime::supervision::{Health, StreamHealth};

/// The most objects in one page of a list.
const PAGE_SIZE: u32 = 500;
const MAX_PAGE_BYTES: usize = 16 << 20;

/// Identifies an object on the cluster by its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Target<'a> {
    /// API group; empty for the core group.
    pub(crate) group: &'a str,
    /// API version.
    pub(crate) version: &'a str,
    /// Resource name in plural.
    pub(crate) resource: &'a str,
    /// Namespace; empty for objects without one.
    pub(crate) namespace: &'a str,
    /// Name.
    pub(crate) name: &'a str,
}

impl<'a> From<&'a ManifestResourceMeta> for Target<'a> {
    fn from(meta: &'a ManifestResourceMeta) -> Self {
        Self {
            group: &meta.group,
            version: &meta.version,
            resource: &meta.resource,
            namespace: &meta.namespace,
            name: &meta.name,
        }
    }
}

impl<'a> From<&'a AppliedManifestResourceMeta> for Target<'a> {
    fn from(meta: &'a AppliedManifestResourceMeta) -> Self {
        Self {
            group: &meta.group,
            version: &meta.version,
            resource: &meta.resource,
            namespace: &meta.namespace,
            name: &meta.name,
        }
    }
}

/// Formats as `configmaps ns1/a`.
impl fmt::Display for Target<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.resource)?;
        if !self.group.is_empty() {
            write!(f, ".{}", self.group)?;
        }
        match self.namespace {
            "" => write!(f, " {}", self.name),
            namespace => write!(f, " {namespace}/{}", self.name),
        }
    }
}

impl<'a> Target<'a> {
    /// Names the objects of a type in a namespace, or in all.
    pub(crate) fn collection(type_: &'a ListedType, namespace: &'a str) -> Self {
        Self {
            group: &type_.group,
            version: &type_.version,
            resource: &type_.resource,
            namespace,
            name: "",
        }
    }

    /// Returns the object's identity.
    pub(crate) const fn id(self) -> ObjectId<'a> {
        ObjectId {
            group: self.group,
            resource: self.resource,
            namespace: self.namespace,
            name: self.name,
        }
    }

    /// Returns a request builder for the collection.
    ///
    /// # Errors
    ///
    /// Fails if the name or namespace is not a valid path segment, which would address another
    /// object.
    fn requests(&self) -> Result<Request, ApiError> {
        check_segment("metadata.name", self.name)?;
        check_segment("metadata.namespace", self.namespace)?;
        let mut path = match self.group {
            "" => format!("/api/{}", self.version),
            group => format!("/apis/{group}/{}", self.version),
        };
        if !self.namespace.is_empty() {
            path.push_str("/namespaces/");
            path.push_str(self.namespace);
        }
        path.push('/');
        path.push_str(self.resource);
        Ok(Request::new(path))
    }
}

/// Checks the characters that all kinds allow in names. The server applies stricter rules.
fn check_segment(field: &str, text: &str) -> Result<(), ApiError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-._~:@!$&'()*+,;=".contains(c);
    if text == "." || text == ".." || !text.chars().all(allowed) {
        return Err(ApiError::Malformed(format!(
            "{field}: Invalid value: {text:?}: not a valid path segment"
        )));
    }
    Ok(())
}

/// A way to write a whole object.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Verb<'a> {
    Create,
    /// Conditional on the resource version.
    Replace,
    /// By server-side apply, which creates a missing object.
    Apply {
        manager: &'a str,
        force: bool,
    },
}

/// How much of each object a list returns.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Detail {
    Full,
    Metadata,
}

/// Returns a patch that replaces a whole list in the metadata, and therefore holds only for the
/// object as it was read.
pub(crate) fn metadata_patch(live: &Value, field: &str, list: &impl serde::Serialize) -> Value {
    let metadata = &live["metadata"];
    json!({"metadata": {
        "uid": metadata["uid"],
        "resourceVersion": metadata["resourceVersion"],
        field: list,
    }})
}

/// One managed cluster. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Spoke {
    calls: Calls,
    /// Paths of its kinds.
    pub(crate) mapper: RestMapper,
    /// Its unhealthy objects.
    pub(crate) failures: Arc<Failures>,
    reachability: Arc<Reachability>,
    anchor: Arc<OnceLock<Option<String>>>,
}

/// Whether the cluster responds. It appears in [`Health`] only while failing, because an idle
/// cluster is not probed.
#[derive(Debug)]
struct Reachability {
    cluster: ClusterName,
    health: Health,
    failing: Mutex<Option<StreamHealth>>,
    /// Whether the gauge has been set. It is absent until the first request.
    reported: AtomicBool,
}

impl Reachability {
    fn note(&self, error: Option<&ApiError>) {
        let mut failing = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        let first = !self.reported.swap(true, Ordering::Relaxed);
        if let Some(error) = error {
            failing
                .get_or_insert_with(|| self.health.stream(format!("{} spoke", self.cluster)))
                .failing(error);
            metrics::spoke_reachable(&self.cluster, false);
        } else if failing.take().is_some() || first {
            metrics::spoke_reachable(&self.cluster, true);
        }
    }
}

fn posted() -> PostParams {
    PostParams {
        field_manager: Some(DEFAULT_FIELD_MANAGER.to_owned()),
        ..PostParams::default()
    }
}

fn patched() -> PatchParams {
    PatchParams {
        field_manager: Some(DEFAULT_FIELD_MANAGER.to_owned()),
        ..PatchParams::default()
    }
}

fn encoded(object: &impl serde::Serialize) -> Result<Vec<u8>, ApiError> {
    serde_json::to_vec(object).map_err(|error| ApiError::Malformed(error.to_string()))
}

impl Spoke {
    /// The cluster behind `client`; failures to reach it show in `health` as `<cluster> spoke`.
    pub(crate) fn new(cluster: &str, client: kube::Client, health: Health) -> Self {
        let calls = Calls::new(client);
        Self {
            mapper: RestMapper::new(calls.clone()),
            calls,
            anchor: Arc::default(),
            failures: Arc::default(),
            reachability: Arc::new(Reachability {
                cluster: cluster.into(),
                health,
                failing: Mutex::default(),
                reported: AtomicBool::new(false),
            }),
        }
    }

    /// Clears the failure once no work needs the cluster.
    pub(crate) fn idle(&self) {
        self.reachability.note(None);
    }

    /// Returns whether the last request failed to reach the cluster.
    pub(crate) fn is_failing(&self) -> bool {
        let failing = self.reachability.failing.lock();
        failing.unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Makes requests until the cluster is no longer failing. Any response will do.
    pub(crate) async fn probe(self) {
        let mut backoff = Backoff::new(BackoffPolicy::REQUEST);
        while self.is_failing() {
            let request = Request::new("/api").get("v1", &GetParams::default());
            let _ = self.noted(self.calls.send::<IgnoredAny>(request).await);
            if self.is_failing() {
                tokio::time::sleep(backoff.failed()).await;
            }
        }
    }

    /// Reads an object.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        target: Target<'_>,
    ) -> Result<Option<T>, ApiError> {
        let request = target.requests()?.get(target.name, &GetParams::default());
        if_found(self.noted(self.calls.send(request).await))
    }

    /// Looks for an object.
    pub(crate) async fn find<T: DeserializeOwned>(
        &self,
        target: Target<'_>,
    ) -> Result<Lookup<T>, ApiError> {
        let request = target.requests()?.get(target.name, &GetParams::default());
        Lookup::of(self.noted(self.calls.send(request).await))
    }

    /// The name of the cluster.
    pub(crate) fn cluster(&self) -> &str {
        &self.reachability.cluster
    }

    /// In which versions the cluster serves a type.
    pub(crate) async fn served(&self, group: &str, resource: &str) -> Result<Served, ApiError> {
        self.noted(served(&self.calls, group, resource).await)
    }

    /// Adds the types that a namespace can hold. Returns whether those are all.
    pub(crate) async fn add_namespaced_types(
        &self,
        types: &mut Vec<ListedType>,
    ) -> Result<bool, ApiError> {
        self.noted(add_namespaced_types(&self.calls, types).await)
    }

    /// Creates an object.
    pub(crate) async fn create<T: DeserializeOwned>(
        &self,
        target: Target<'_>,
        object: &impl serde::Serialize,
    ) -> Result<T, ApiError> {
        let request = target.requests()?.create(&posted(), encoded(object)?);
        self.written(target, object, self.calls.send(request).await)
    }

    /// Asks the cluster's authorizer.
    pub(crate) async fn review(
        &self,
        review: &SubjectAccessReview,
    ) -> Result<SubjectAccessReview, ApiError> {
        let requests = Request::new("/apis/authorization.k8s.io/v1/subjectaccessreviews");
        let request = requests.create(&PostParams::default(), encoded(review)?);
        self.noted(self.calls.send(request).await)
    }

    /// Runs a dry-run create as a service account.
    ///
    /// It names no groups. The API server adds those of service accounts, and the permission to
    /// impersonate groups would be far too broad.
    pub(crate) async fn try_create_as(
        &self,
        target: Target<'_>,
        object: &Value,
        account: &str,
    ) -> Result<(), ApiError> {
        let params = PostParams {
            dry_run: true,
            ..posted()
        };
        let mut request = target.requests()?.create(&params, encoded(object)?)?;
        let account = HeaderValue::from_str(account)
            .map_err(|_| ApiError::Malformed(format!("{account:?} cannot be a user")))?;
        request.headers_mut().insert("Impersonate-User", account);
        let answer = self.calls.send::<IgnoredAny>(Ok(request)).await;
        self.written(target, object, answer).map(|_| ())
    }

    /// Writes an object. Returns it as it is stored, or would be without `dry_run`, and the server's
    /// warnings as one text.
    pub(crate) async fn write(
        &self,
        target: Target<'_>,
        verb: Verb<'_>,
        object: &Value,
        dry_run: bool,
    ) -> Result<(Value, String), ApiError> {
        let (requests, params) = (
            target.requests()?,
            PostParams {
                dry_run,
                ..posted()
            },
        );
        let request = match verb {
            Verb::Create => requests.create(&params, encoded(object)?),
            Verb::Replace => requests.replace(target.name, &params, encoded(object)?),
            Verb::Apply { manager, force } => {
                let params = PatchParams {
                    force,
                    dry_run,
                    ..PatchParams::apply(manager)
                };
                requests.patch(target.name, &params, &Patch::Apply(object))
            }
        };
        let answer = self.calls.send_for_warnings(request).await;
        let (stored, warnings) = self.written(target, object, answer)?;
        let mut warnings = warnings.join("; ");
        if (target.group, target.resource) == ("", "secrets") {
            warnings = secrets::redact(&warnings, object);
        }
        Ok((stored, shorten(&warnings)))
    }

    /// Sets some of the [marks](muster_work::protection::MARKS) of an object, and removes those that
    /// are null.
    pub(crate) async fn mark(
        &self,
        target: Target<'_>,
        live: &Value,
        marks: Map<String, Value>,
    ) -> Result<Value, ApiError> {
        let patch = json!({"metadata": {"uid": live["metadata"]["uid"], "annotations": marks}});
        let params = PatchParams {
            field_manager: Some(MARK_MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let request = (target.requests()?).patch(target.name, &params, &Patch::Merge(&patch));
        self.noted(self.calls.send(request).await)
    }

    /// Returns the UID of the Namespace that anchors objects, unless it cannot be read.
    pub(crate) async fn anchor(&self) -> Result<Option<String>, ApiError> {
        if let Some(known) = self.anchor.get() {
            return Ok(known.clone());
        }
        let target = Target {
            group: "",
            version: "v1",
            resource: "namespaces",
            namespace: "",
            name: ANCHOR_NAMESPACE,
        };
        let namespace: Option<Value> = match self.get(target).await {
            Err(error) if error.is_forbidden() => {
                warn!(
                    cluster = self.cluster(), %error,
                    "failed to read kube-system, so a foreground deletion of a record takes its objects"
                );
                None
            }
            read => read?,
        };
        let uid = namespace.and_then(|it| Some(it["metadata"]["uid"].as_str()?.to_owned()));
        Ok(self.anchor.get_or_init(|| uid).clone())
    }

    /// Lists the collection of a target.
    pub(crate) async fn list<T: DeserializeOwned>(
        &self,
        collection: Target<'_>,
        detail: Detail,
    ) -> Result<Vec<T>, ApiError> {
        #[derive(serde::Deserialize)]
        struct Page<T> {
            metadata: kube::core::ListMeta,
            items: Option<Vec<T>>,
        }
        let (requests, mut all) = (collection.requests()?, Vec::new());
        let mut params = ListParams::default().limit(PAGE_SIZE);
        loop {
            let request = match detail {
                Detail::Full => requests.list(&params),
                Detail::Metadata => requests.list_metadata(&params),
            };
            let page: Page<T> = self.noted(self.calls.send(request).await)?;
            all.extend(page.items.into_iter().flatten());
            match page.metadata.continue_ {
                Some(token) if !token.is_empty() => params = params.continue_token(&token),
                _ => return Ok(all),
            }
        }
    }

    /// Reads one page of a list, unless it is too large. `token` is empty for the first.
    pub(crate) async fn page<T: DeserializeOwned>(
        &self,
        collection: Target<'_>,
        limit: u32,
        token: &str,
    ) -> Result<T, ApiError> {
        let params = ListParams {
            continue_token: (!token.is_empty()).then(|| token.to_owned()),
            ..ListParams::default().limit(limit)
        };
        let request = collection.requests()?.list(&params)?.map(Body::from);
        let malformed = |error: &dyn fmt::Display| ApiError::Malformed(error.to_string());
        let read = async {
            let (head, body) = self.calls.client().send(request).await?.into_parts();
            if !head.status.is_success() {
                return Err(malformed(&head.status));
            }
            let body = Limited::new(body, MAX_PAGE_BYTES).collect().await;
            let body = body.map_err(|it| malformed(&it))?.to_bytes();
            serde_json::from_slice(&body).map_err(|it| malformed(&it))
        };
        within_limit(read).await
    }

    /// Lists up to `limit` pods.
    pub(crate) async fn pods(
        &self,
        namespace: &str,
        selector: &str,
        limit: u32,
    ) -> Result<Vec<Value>, ApiError> {
        #[derive(serde::Deserialize)]
        struct List {
            #[serde(default, deserialize_with = "muster_api::null_as_default")]
            items: Vec<Value>,
        }
        let pods = Target {
            group: "",
            version: "v1",
            resource: "pods",
            namespace,
            name: "",
        };
        let request = pods
            .requests()?
            .list(&ListParams::default().labels(selector).limit(limit));
        Ok(self.noted(self.calls.send::<List>(request).await)?.items)
    }

    /// Applies an object as another client would.
    #[cfg(test)]
    pub(crate) async fn apply(
        &self,
        target: Target<'_>,
        object: &Value,
        manager: &str,
        force: bool,
    ) -> Result<Value, ApiError> {
        let verb = Verb::Apply { manager, force };
        Ok(self.write(target, verb, object, false).await?.0)
    }

    /// Changes an object by a JSON merge patch.
    pub(crate) async fn merge<T: DeserializeOwned>(
        &self,
        target: Target<'_>,
        patch: &Value,
    ) -> Result<T, ApiError> {
        let requests = target.requests()?;
        let request = requests.patch(target.name, &patched(), &Patch::Merge(patch));
        self.written(target, patch, self.calls.send(request).await)
    }

    /// Changes the status of an object by a JSON merge patch.
    pub(crate) async fn merge_status<T: DeserializeOwned>(
        &self,
        target: Target<'_>,
        patch: &Value,
    ) -> Result<T, ApiError> {
        let requests = target.requests()?;
        let patch = Patch::Merge(patch);
        let request = requests.patch_subresource("status", target.name, &patched(), &patch);
        self.noted(self.calls.send(request).await)
    }

    /// Deletes the object with background propagation, if it still has this UID and `version`.
    /// Returns whether it did.
    pub(crate) async fn delete(
        &self,
        target: Target<'_>,
        uid: &str,
        version: Option<&str>,
    ) -> Result<bool, ApiError> {
        let params = DeleteParams {
            preconditions: Some(Preconditions {
                uid: Some(uid.to_owned()),
                resource_version: version.map(str::to_owned),
            }),
            ..DeleteParams::background()
        };
        let request = target.requests()?.delete(target.name, &params);
        match self.noted(self.calls.delete(request).await) {
            Err(error) if error.is_missing_route() => Err(error),
            Err(error) if error.is_not_found() || error.is_conflict() => Ok(false),
            answer => answer.map(|()| true),
        }
    }

    /// Like [`Self::noted`]. The refusal of a Secret may quote it, and ends up in statuses and logs.
    fn written<T>(
        &self,
        target: Target<'_>,
        body: &impl serde::Serialize,
        answer: Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        match self.noted(answer) {
            Err(ApiError::Refused(mut status))
                if (target.group, target.resource) == ("", "secrets") =>
            {
                let secret = serde_json::to_value(body).unwrap_or_default();
                let causes = status.details.iter_mut().flat_map(|it| &mut it.causes);
                for message in causes
                    .map(|it| &mut it.message)
                    .chain([&mut status.message])
                {
                    *message = secrets::redact(message, &secret);
                }
                Err(ApiError::Refused(status))
            }
            other => other,
        }
    }

    fn noted<T>(&self, answer: Result<T, ApiError>) -> Result<T, ApiError> {
        match &answer {
            Err(error) if error.is_unreachable() => self.reachability.note(Some(error)),
            // Not sent, so nothing is known.
            Err(ApiError::Malformed(_)) => {}
            _ => self.reachability.note(None),
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: Target<'static> = Target {
        group: "apps",
        version: "v1",
        resource: "deployments",
        namespace: "ns1",
        name: "web",
    };

    fn uri(target: Target<'_>) -> String {
        let request = target.requests().unwrap();
        let request = request.get(target.name, &GetParams::default()).unwrap();
        request.uri().path().to_owned()
    }

    #[test]
    fn paths_are_those_of_the_kubernetes_api() {
        assert_eq!(uri(TARGET), "/apis/apps/v1/namespaces/ns1/deployments/web");
        let role = Target {
            group: "",
            resource: "namespaces",
            namespace: "",
            name: "ns1",
            ..TARGET
        };
        assert_eq!(uri(role), "/api/v1/namespaces/ns1");
        assert_eq!(role.to_string(), "namespaces ns1");
        assert_eq!(TARGET.to_string(), "deployments.apps ns1/web");
        let system = Target {
            name: "system:auth-delegator",
            ..TARGET
        };
        assert!(uri(system).ends_with("/system:auth-delegator"));
    }

    /// Without a field manager, the server would use the client's user agent.
    #[test]
    fn writes_are_in_the_agents_name() {
        let requests = || TARGET.requests().unwrap();
        let patch = Patch::Merge(serde_json::json!({}));
        for request in [
            requests().create(&posted(), Vec::new()),
            requests().replace("web", &posted(), Vec::new()),
            requests().patch("web", &patched(), &patch),
            requests().patch_subresource("status", "web", &patched(), &patch),
        ] {
            let request = request.unwrap();
            let query = request.uri().query().unwrap_or_default();
            assert!(query.contains("fieldManager=work-agent"), "{request:?}");
        }
    }

    #[test]
    fn a_name_cannot_leave_its_place_in_the_path() {
        for name in [
            "../../secrets/s",
            "a/b",
            "..",
            "a?b",
            "a#b",
            "a%2fb",
            "a b",
            "ü",
        ] {
            let error = Target { name, ..TARGET }.requests().unwrap_err();
            assert!(
                error
                    .to_string()
                    .starts_with("metadata.name: Invalid value"),
                "{error}"
            );
            let namespace = name;
            assert!(
                Target {
                    namespace,
                    ..TARGET
                }
                .requests()
                .is_err()
            );
        }
    }

    #[tokio::test]
    async fn a_cluster_that_does_not_answer_shows_in_health_until_it_does() {
        let health = Health::new();
        let config = kube::Config::new("http://127.0.0.1:9".parse().unwrap());
        let client = kube::Client::try_from(config).unwrap();
        let spoke = Spoke::new("c1", client, health.clone());
        assert!(health.not_ready().is_empty(), "nobody had to talk to it");
        let answer = spoke.get::<Value>(TARGET).await;
        assert!(answer.unwrap_err().is_unreachable());
        let reasons = health.not_ready();
        assert!(
            reasons[0].starts_with("c1 spoke: the API server cannot be reached"),
            "{reasons:?}"
        );
        spoke.idle();
        assert!(health.not_ready().is_empty());
    }
}
