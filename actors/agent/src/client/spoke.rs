//! An untyped client that reads the managed cluster. Only the [gate](crate::gate) writes to it.
//!
//! Objects are plain JSON values: what is read is compared and written back whole, and typed
//! structs would drop the fields they do not know.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use http::HeaderValue;
use http_body_util::{BodyExt, Limited};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use kube::api::{GetParams, ListParams, LogParams, PostParams};
use kube::client::Body;
use kube::core::Request;
use muster_api::ClusterName;
use muster_api::constants::DEFAULT_FIELD_MANAGER;
use muster_api::work::{AppliedManifestResourceMeta, ManifestResourceMeta};
use muster_work::ownership::{ANCHOR_NAMESPACE, ObjectId};
use muster_workqueue::{Backoff, BackoffPolicy};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use tracing::warn;

use crate::cache::failures::Failures;
use crate::client::calls::{ApiError, Calls, Lookup, if_found, within_limit};
use crate::client::rest_mapper::RestMapper;
use crate::client::served::{ListedType, Served, ServedTypes, served, types};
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
    /// The namespace that is as old as the cluster.
    pub(crate) const fn anchor() -> Self {
        Self {
            group: "",
            version: "v1",
            resource: "namespaces",
            namespace: "",
            name: ANCHOR_NAMESPACE,
        }
    }

    /// The objects of a core type in a namespace.
    pub(crate) const fn core(resource: &'a str, namespace: &'a str) -> Self {
        Self {
            group: "",
            version: "v1",
            resource,
            namespace,
            name: "",
        }
    }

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

    /// Names a record, or all.
    pub(crate) const fn record(name: &'a str) -> Self {
        Self {
            group: "work.open-cluster-management.io",
            version: "v1",
            resource: "appliedmanifestworks",
            namespace: "",
            name,
        }
    }

    /// Returns the entry of this object in a record.
    pub(crate) fn entry(self, live: &Value) -> AppliedManifestResourceMeta {
        AppliedManifestResourceMeta {
            group: self.group.to_owned(),
            version: self.version.to_owned(),
            resource: self.resource.to_owned(),
            namespace: self.namespace.to_owned(),
            name: self.name.to_owned(),
            uid: live["metadata"]["uid"].as_str().unwrap_or_default().into(),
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
    pub(crate) fn requests(&self) -> Result<Request, ApiError> {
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

/// How much of each object a list returns.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Detail {
    Full,
    Metadata,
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
    /// How many seconds its clock is ahead of the agent's.
    clock_lead: Arc<AtomicI64>,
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

pub(crate) fn encoded(object: &impl serde::Serialize) -> Result<Vec<u8>, ApiError> {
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
            clock_lead: Arc::default(),
            failures: Arc::default(),
            reachability: Arc::new(Reachability {
                cluster: cluster.into(),
                health,
                failing: Mutex::default(),
                reported: AtomicBool::new(false),
            }),
        }
    }

    /// Reads the cluster's clock off an object that it has just created.
    pub(crate) fn read_clock(&self, created: &Value) {
        let time = created["metadata"]["creationTimestamp"].as_str();
        if let Some(time) = time.and_then(|it| it.parse::<Timestamp>().ok()) {
            let lead = time.duration_since(Timestamp::now()).as_secs();
            self.clock_lead.store(lead, Ordering::Relaxed);
        }
    }

    /// Returns the time by the cluster's clock, as far as that is known.
    pub(crate) fn now(&self) -> Timestamp {
        let (now, lead) = (Timestamp::now(), self.clock_lead.load(Ordering::Relaxed));
        (now.checked_add(SignedDuration::from_secs(lead))).unwrap_or(now)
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

    /// Discovers the types of the groups that are `wanted`.
    pub(crate) async fn types(&self, wanted: fn(&str) -> bool) -> Result<ServedTypes, ApiError> {
        self.noted(types(&self.calls, wanted).await)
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

    /// Returns whether the agent has a verb on an object. Every user may ask that.
    pub(crate) async fn may_itself(
        &self,
        verb: &str,
        target: Target<'_>,
    ) -> Result<bool, ApiError> {
        let review = serde_json::json!({
            "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
            "spec": {"resourceAttributes": {"verb": verb, "group": target.group,
                "resource": target.resource, "namespace": target.namespace, "name": target.name}}});
        let requests = Request::new("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews");
        let request = requests.create(&PostParams::default(), encoded(&review)?);
        let answer: Value = self.noted(self.calls.send(request).await)?;
        Ok(answer["status"]["allowed"] == true)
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
            field_manager: Some(DEFAULT_FIELD_MANAGER.to_owned()),
        };
        let mut request = target.requests()?.create(&params, encoded(object)?)?;
        let account = HeaderValue::from_str(account)
            .map_err(|_| ApiError::Malformed(format!("{account:?} cannot be a user")))?;
        request.headers_mut().insert("Impersonate-User", account);
        let answer = self.calls.send::<IgnoredAny>(Ok(request)).await;
        self.noted(answer).map(drop)
    }

    /// Returns the UID of the Namespace that anchors objects, unless it cannot be read.
    pub(crate) async fn anchor(&self) -> Result<Option<String>, ApiError> {
        if let Some(known) = self.anchor.get() {
            return Ok(known.clone());
        }
        let namespace: Option<Value> = match self.get(Target::anchor()).await {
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

    /// Lists one page of a core type.
    pub(crate) async fn first_page(
        &self,
        type_: Target<'_>,
        params: &ListParams,
    ) -> Result<Vec<Value>, ApiError> {
        #[derive(serde::Deserialize)]
        struct List {
            #[serde(default, deserialize_with = "muster_api::null_as_default")]
            items: Vec<Value>,
        }
        let request = type_.requests()?.list(params);
        Ok(self.noted(self.calls.send::<List>(request).await)?.items)
    }

    /// Reads the log of a pod.
    pub(crate) async fn log(
        &self,
        namespace: &str,
        pod: &str,
        params: &LogParams,
    ) -> Result<String, ApiError> {
        let request = Target::core("pods", namespace)
            .requests()?
            .logs(pod, params);
        self.calls.text(request).await
    }

    /// Takes note of whether the cluster has answered.
    pub(crate) fn noted<T>(&self, answer: Result<T, ApiError>) -> Result<T, ApiError> {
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
