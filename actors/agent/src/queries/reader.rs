//! The requests of a query: discovery, access reviews, and responses of a bounded size.

use futures::{StreamExt, stream};
use http::header::ACCEPT;
use http::{Request, StatusCode};
use http_body_util::BodyExt;
use k8s_openapi::api::authorization::v1::SubjectAccessReview;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIGroupList, APIResourceList};
use kube::api::{ApiResource, GroupVersionKind, PostParams};
use kube::client::Body;
use kube::core::Status;
use kube::{Api, Client};
use muster_api::work::ManifestConfigOption;
use muster_contract::query::{Answer, MAX_CONTENT_BYTES, State};
use muster_query::kinds::TypeName;
use muster_work::executor::Executor;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::client::calls::ApiError;

pub(super) const JSON: &str = "application/json";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');
/// Discovery documents that are requested at once.
const CONCURRENT_DOCUMENTS: usize = 4;

/// A type that the cluster serves.
#[derive(Debug, Clone)]
pub(super) struct Type {
    pub(super) resource: ApiResource,
    is_namespaced: bool,
}

impl Type {
    pub(super) fn new(api_version: &str, kind: &str, plural: &str, is_namespaced: bool) -> Self {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let kind = GroupVersionKind::gvk(group, version, kind);
        Self {
            resource: ApiResource::from_gvk_with_plural(&kind, plural),
            is_namespaced,
        }
    }

    /// Returns the namespace that applies.
    pub(super) const fn scope<'a>(&self, namespace: &'a str) -> &'a str {
        if self.is_namespaced { namespace } else { "" }
    }

    pub(super) fn path(&self, namespace: &str, name: &str) -> String {
        let root = if self.resource.group.is_empty() {
            "api"
        } else {
            "apis"
        };
        let mut path = format!("/{root}/{}", self.resource.api_version);
        if !self.scope(namespace).is_empty() {
            path = format!("{path}/namespaces/{}", escaped(namespace));
        }
        let slash = if name.is_empty() { "" } else { "/" };
        format!("{path}/{}{slash}{}", self.resource.plural, escaped(name))
    }
}

/// Makes a text a segment of a path, or the value of a parameter.
pub(super) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

pub(super) fn failed(why: impl std::fmt::Display) -> Answer {
    Answer::empty(State::Failed, why)
}

/// Reads a cluster with the rights that both the agent and the executor have.
pub(super) struct Reader {
    client: Client,
    executor: Option<Executor>,
    /// The options of the carrier, which hold the hub's health rules.
    pub(super) options: Vec<ManifestConfigOption>,
}

impl Reader {
    pub(super) const fn new(
        client: Client,
        executor: Option<Executor>,
        options: Vec<ManifestConfigOption>,
    ) -> Self {
        Self {
            client,
            executor,
            options,
        }
    }

    /// Passes each piece of a response to `take`, until that returns false.
    pub(super) async fn stream(
        &self,
        path: &str,
        accept: &str,
        mut take: impl FnMut(&[u8]) -> bool,
    ) -> Result<(), Answer> {
        let request = Request::get(path)
            .header(ACCEPT, accept)
            .body(Body::empty());
        let response = self.client.send(request.map_err(failed)?).await;
        let (head, mut body) = response
            .map_err(|it| failed(ApiError::from(it)))?
            .into_parts();
        let mut refusal = Vec::new();
        while let Some(frame) = body.frame().await {
            let data = frame.map_err(|it| failed(ApiError::from(it)))?.into_data();
            let data = data.unwrap_or_default();
            let wants_more = if head.status.is_success() {
                take(&data)
            } else {
                refusal.extend(data);
                refusal.len() < MAX_CONTENT_BYTES
            };
            if !wants_more {
                break;
            }
        }
        let state = match head.status {
            code if code.is_success() => return Ok(()),
            StatusCode::FORBIDDEN => State::Refused,
            StatusCode::NOT_FOUND => State::NotFound,
            _ => State::Failed,
        };
        let status = serde_json::from_slice::<Status>(&refusal).ok();
        let message = status.map(|it| it.message).filter(|it| !it.is_empty());
        Err(Answer::empty(
            state,
            message.unwrap_or_else(|| head.status.to_string()),
        ))
    }

    /// Decodes a response. One that is too large is cut off.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        accept: &str,
    ) -> Result<T, Answer> {
        let mut body = Vec::new();
        let take = |data: &[u8]| {
            body.extend(data);
            body.len() <= MAX_CONTENT_BYTES
        };
        self.stream(path, accept, take).await?;
        if body.len() > MAX_CONTENT_BYTES {
            return Err(Answer::empty(State::CutOff, "an object is too large"));
        }
        // The parser's message could quote a Secret.
        serde_json::from_slice(&body).map_err(|_| failed("the response is not a Kubernetes object"))
    }

    /// Finds a type. One that is missing may be in a group that has failed, so then nothing is known.
    pub(super) async fn find(&self, text: &str) -> Result<Type, Answer> {
        let name = &TypeName::new(text);
        let look = |path: String| async move {
            let all: APIResourceList = self.get(&path, JSON).await?;
            let found = all.resources.iter().find(|it| name.matches(it));
            Ok(found.map(|it| Type::new(&all.group_version, &it.kind, &it.name, it.namespaced)))
        };
        if name.may_be_core()
            && let Some(found) = look("/api/v1".to_owned()).await?
        {
            return Ok(found);
        }
        let groups: APIGroupList = self.get("/apis", JSON).await?;
        let versions = name.api_versions(&groups.groups).into_iter();
        let paths: Vec<_> = versions.map(|it| format!("/apis/{it}")).collect();
        let mut documents = stream::iter(paths).map(look).buffered(CONCURRENT_DOCUMENTS);
        let missing = format!("the server doesn't have a resource type {text:?}");
        let mut answer = Answer::empty(State::NotFound, &missing);
        while let Some(document) = documents.next().await {
            match document {
                Ok(Some(found)) => return Ok(found),
                Ok(None) => {}
                Err(Answer { message, .. }) => {
                    answer = failed(format_args!(
                        "{missing}, or its group has failed: {message}"
                    ));
                }
            }
        }
        Err(answer)
    }

    /// Returns the types of a category, or in their place why a group is unknown.
    pub(super) async fn category(&self, name: &str) -> Result<Vec<Result<Type, Answer>>, Answer> {
        let groups: APIGroupList = self.get("/apis", JSON).await?;
        let preferred = groups
            .groups
            .into_iter()
            .filter_map(|it| it.preferred_version);
        let paths = preferred.map(|it| format!("/apis/{}", it.group_version));
        let paths: Vec<_> = std::iter::once("/api/v1".to_owned()).chain(paths).collect();
        let look = |path: String| async move {
            let all = self.get::<APIResourceList>(&path, JSON).await;
            all.map_err(|it| failed(format_args!("{path}: {}", it.message)))
        };
        let mut documents = stream::iter(paths).map(look).buffered(CONCURRENT_DOCUMENTS);
        let mut found = Vec::new();
        while let Some(document) = documents.next().await {
            match document {
                Ok(all) => found.extend(all.resources.iter().filter_map(|it| {
                    let is_meant = it.categories.iter().flatten().any(|it| it == name);
                    let type_ = || Type::new(&all.group_version, &it.kind, &it.name, it.namespaced);
                    (is_meant && !it.name.contains('/')).then(|| Ok(type_()))
                })),
                Err(failure) => found.push(Err(failure)),
            }
        }
        Ok(found)
    }

    /// Fails unless the executor has a right. `verb` can name a subresource, as in `get log`.
    pub(super) async fn may(
        &self,
        verb: &str,
        type_: &Type,
        namespace: &str,
        name: &str,
    ) -> Result<(), Answer> {
        let Some(executor) = &self.executor else {
            return Ok(());
        };
        let (verb, subresource) = verb.split_once(' ').unwrap_or((verb, ""));
        let (ApiResource { group, plural, .. }, namespace) =
            (&type_.resource, type_.scope(namespace));
        let review = json!({"spec": {"user": executor.user(), "groups": executor.groups(),
            "resourceAttributes": {"verb": verb, "group": group, "resource": plural,
                "subresource": subresource, "namespace": namespace, "name": name}}});
        let review: SubjectAccessReview = serde_json::from_value(review).map_err(failed)?;
        let api = Api::all(self.client.clone());
        let review = api
            .create(&PostParams::default(), &review)
            .await
            .map_err(|error| {
                let error = ApiError::from(error);
                let why = format!("failed to ask what the executor may do: {error}");
                if error.is_forbidden() {
                    return Answer::empty(
                        State::Refused,
                        why + "; the agent needs --with executors",
                    );
                }
                failed(why)
            })?;
        if review.status.is_some_and(|it| it.allowed) {
            return Ok(());
        }
        let what = format!("{plural}/{subresource}");
        let place = match namespace {
            "" => "the whole cluster".to_owned(),
            namespace => format!("namespace {namespace}"),
        };
        let (user, what) = (executor.user(), what.trim_end_matches('/'));
        let why = format!("the executor {user} cannot {verb} {what} in {place}");
        Err(Answer::empty(State::Refused, why))
    }
}
