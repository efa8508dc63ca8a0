//! Reads objects for one sink directly from the API server.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ListParams, ObjectList, Request};
use kube::core::PartialObjectMeta;
use kube::{Api, Client};
use muster_informers::{Listed, WatchedObject, api_of};
use muster_kubeclient::bounded_page;

use crate::observation::{DecodedObject, Observation, Route, Uncertain};
use crate::request::{RequestError, with_timeout};

/// The first page of a large list can take this long.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// One request to the API server.
#[derive(Debug)]
pub(crate) enum Query {
    Get(Uncertain),
    /// A page of a list. `listed` names the objects of the earlier pages.
    List {
        continue_token: Option<String>,
        page_size: u32,
        listed: Listed,
    },
}

/// The response to a [`Query`].
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) observations: Vec<Observation>,
    pub(crate) next: Option<Query>,
}

/// Answers queries on a worker. Tests substitute a fake cluster.
pub(crate) trait ClusterReader: Send + Sync {
    fn read<'a>(
        &'a self,
        route: &'a Route,
        query: Query,
    ) -> BoxFuture<'a, Result<Page, RequestError>>;

    /// Returns whether a namespace is known to be deleted or terminating.
    fn has_lost<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Result<bool, RequestError>>;
}

impl ClusterReader for Client {
    fn read<'a>(
        &'a self,
        route: &'a Route,
        query: Query,
    ) -> BoxFuture<'a, Result<Page, RequestError>> {
        Box::pin(with_timeout(READ_TIMEOUT, async move {
            match query {
                Query::Get(uncertain) => get(self.clone(), route, uncertain).await,
                Query::List {
                    continue_token,
                    page_size,
                    listed,
                } => list(self.clone(), route, continue_token, page_size, listed).await,
            }
        }))
    }

    fn has_lost<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Result<bool, RequestError>> {
        Box::pin(with_timeout(READ_TIMEOUT, async move {
            let api = Api::<PartialObjectMeta<Namespace>>::all(self.clone());
            match api.get_opt(namespace).await {
                Ok(found) => Ok(found.is_none_or(|it| it.metadata.deletion_timestamp.is_some())),
                Err(kube::Error::Api(status)) if status.code == 403 => Ok(false),
                Err(error) => Err(error),
            }
        }))
    }
}

async fn get(client: Client, route: &Route, uncertain: Uncertain) -> kube::Result<Page> {
    let key = &uncertain.key;
    let api = api_of(client, &key.resource, Some(&key.namespace));
    let observation = match api.get_opt(&key.name).await? {
        Some(object) => observe(route, &object),
        None => Some(Observation::NotFound(uncertain)),
    };
    Ok(Page {
        observations: observation.into_iter().collect(),
        next: None,
    })
}

async fn list(
    client: Client,
    route: &Route,
    continue_token: Option<String>,
    mut page_size: u32,
    mut listed: Listed,
) -> kube::Result<Page> {
    let api = api_of(
        client,
        &route.area.resource,
        route.area.namespace.as_deref(),
    );
    let requests = Request::new(api.resource_url());
    let request = |limit| {
        let params = ListParams {
            continue_token: continue_token.clone(),
            ..ListParams::default().limit(limit)
        };
        requests.list(&params).map_err(kube::Error::BuildRequest)
    };
    let page = bounded_page(&api.into_client(), &mut page_size, request).await?;
    let page = String::from_utf8(page).map_err(kube::Error::FromUtf8)?;
    let list: ObjectList<WatchedObject> =
        serde_json::from_str(&page).map_err(kube::Error::SerdeError)?;
    drop(page);
    let mut observations = Vec::new();
    for object in list.items {
        listed.add(object.namespace(), object.name());
        observations.extend(observe(route, &object));
    }
    let continue_token = list.metadata.continue_.filter(|token| !token.is_empty());
    let next = if continue_token.is_some() {
        Some(Query::List {
            continue_token,
            page_size,
            listed,
        })
    } else {
        observations.push(Observation::ListFinished(Arc::new(listed)));
        None
    };
    Ok(Page { observations, next })
}

fn observe(route: &Route, object: &WatchedObject) -> Option<Observation> {
    Some(DecodedObject::new(&route.area, &route.kind, object)?.observe(route))
}
