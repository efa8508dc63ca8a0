//! An agent without a cluster. Its connection, heartbeats, watch and event client are the agent's
//! own code. It reports each work as available at once.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::client::Body;
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt};
use muster_api::constants::MANIFEST_WORK_FINALIZER;
use muster_api::work::{ManifestWork, ManifestWorkSpec, RawManifestWork};
use muster_cloudevents::client::{
    AgentClient, AgentEntry, AgentStore, ClientOptions, ReadError, SpecOutcome, WriteError,
};
use muster_cloudevents::resync::Resource;
use muster_cloudevents::work::{Form, SOURCE_LABEL, WorkCodec, status_hash};
use muster_cloudevents::{Agent, Dialect, Topics};
use muster_contract::objects::{CA_CONFIG_MAP, CA_NAMESPACE};
use muster_grpc::client::{Grpc, GrpcOptions};
use muster_membership::{Member, MemberDeps, probe};
use muster_runtime::supervision::{Health, Io, Registry};
use muster_runtime::watching::{WatchEvent, watch};
use muster_workclient::events::copy_digest;
use serde_json::json;
use tokio::time::sleep;

use super::link::Link;
use super::options::Driver;
use crate::support::events::agent_of;
use crate::support::fixtures;
use crate::support::instant_agents::is_unanswered;

/// How often an agent checks its certificate and the hub's CAs.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// What an agent wants in the response to a write.
const METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";

/// Starts a stand-in, which runs as long as the process.
pub(super) fn start(cluster: &str, driver: Driver, hub: &Client, link: &Arc<Link>) -> Result<()> {
    let member = Member::start(MemberDeps {
        cluster: cluster.to_owned(),
        hub: hub.clone(),
        spoke: Some(empty_cluster()),
        is_heartbeat_optional: false,
        enrollment: None,
        secret: None,
        failover: None,
        io: Io::current(),
        registry: Registry::new(),
        health: Health::new(),
    });
    let subscription = match driver {
        Driver::Kube => {
            answer_watched_works(Api::namespaced(hub.clone(), cluster));
            None
        }
        Driver::Grpc => {
            let (form, dialect) = (Form::Bundles, Dialect::SdkGo(Topics::standard(None)));
            // The client has the address and the credentials.
            let bus = Grpc::new(GrpcOptions::new("hub:1"), cluster, &form.data_type())?
                .with_transport(Some(muster::daemon::grpc_transport(hub.clone())));
            let agent = Agent::new(agent_of(cluster), cluster, dialect, WorkCodec(form))?;
            let options = ClientOptions {
                is_direct: true,
                ..ClientOptions::default()
            };
            let works = Arc::new(Works(Mutex::default(), Arc::clone(link)));
            Some(AgentClient::new(agent, works, options).subscribe(&bus))
        }
    };
    let hub = hub.clone();
    tokio::spawn(async move {
        let _keep = (member, subscription);
        let maps = Api::<ConfigMap>::namespaced(hub.clone(), CA_NAMESPACE);
        sleep(CHECK_INTERVAL.mul_f64(rand::random())).await;
        loop {
            let _ = probe(&hub, "/api").await;
            let _ = Box::pin(maps.get(CA_CONFIG_MAP)).await;
            sleep(CHECK_INTERVAL).await;
        }
    });
    Ok(())
}

/// Returns a client of a healthy cluster without objects.
fn empty_cluster() -> Client {
    let answer = |_: http::Request<Body>| {
        let body = br#"{"gitVersion": "v1.36.0", "metadata": {}, "items": []}"#;
        std::future::ready(Ok::<_, Infallible>(http::Response::new(Body::from(
            body.to_vec(),
        ))))
    };
    Client::new(tower::service_fn(answer), "default")
}

fn answer_watched_works(api: Api<RawManifestWork>) {
    let (config, health) = (watcher::Config::default(), Health::new().stream("works"));
    let io = Io::current();
    let mut works = watch(&io, api.clone(), config, health, |work| {
        is_unanswered(&work).then_some(work)
    });
    actix::spawn(async move {
        while let Some(event) = works.next().await {
            if let WatchEvent::Item(Some(work)) | WatchEvent::Changed(Some(work)) = event {
                let api = api.clone();
                let answered = tokio::spawn(async move {
                    while Box::pin(answer(&api, &work)).await.is_err() {
                        sleep(Duration::from_secs(1)).await;
                    }
                });
                let _ = answered.await;
            }
        }
    });
}

/// Adds the finalizer to a new work, and reports on the event that this causes.
async fn answer(api: &Api<RawManifestWork>, work: &RawManifestWork) -> kube::Result<()> {
    let (name, params) = (work.name_any(), PatchParams::default());
    let requests = kube::core::Request::new(api.resource_url());
    let request = if work.finalizers().is_empty() {
        let patch = json!({"metadata": {"finalizers": [MANIFEST_WORK_FINALIZER]}});
        requests.patch(&name, &params, &Patch::Merge(patch))
    } else {
        let status = fixtures::event_status(work.metadata.generation.unwrap_or_default());
        let patch = Patch::Merge(json!({"status": status}));
        requests.patch_subresource("status", &name, &params, &patch)
    };
    let mut request = request.map_err(kube::Error::BuildRequest)?;
    let accepted = http::HeaderValue::from_static(METADATA);
    request.headers_mut().insert(http::header::ACCEPT, accepted);
    let client = api.clone().into_client();
    client.request_text(request).await.map(drop)
}

/// The works that have arrived as events, by UID.
struct Works(Mutex<HashMap<String, Arc<ManifestWork>>>, Arc<Link>);

impl Works {
    fn all(&self) -> MutexGuard<'_, HashMap<String, Arc<ManifestWork>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn entry(work: &ManifestWork) -> AgentEntry {
    let source = work.labels().get(SOURCE_LABEL);
    AgentEntry {
        uid: Resource::uid(work).into(),
        source: source.map_or("", String::as_str).into(),
        version: work.version(),
        deleting: false,
    }
}

impl AgentStore for Works {
    type Resource = ManifestWork;

    fn entries(&self) -> Vec<AgentEntry> {
        self.all().values().map(|work| entry(work)).collect()
    }

    fn find(&self, uid: &str) -> Option<AgentEntry> {
        self.all().get(uid).map(|work| entry(work))
    }

    async fn get(&self, uid: &str) -> Result<Option<Arc<ManifestWork>>, ReadError> {
        Ok(self.all().get(uid).cloned())
    }

    fn status_hash(&self, uid: &str) -> String {
        let hash = |work: &Arc<ManifestWork>| work.status.as_ref().map(status_hash);
        self.all().get(uid).and_then(hash).unwrap_or_default()
    }

    fn digest(&self, uid: &str) -> Option<u32> {
        copy_digest(&self.all().get(uid)?.metadata)
    }

    async fn store_spec(&self, mut work: ManifestWork) -> Result<SpecOutcome, WriteError> {
        self.1.specs.fetch_add(1, Ordering::SeqCst);
        let status = serde_json::from_value(fixtures::event_status(work.version()));
        work.status = Some(status.map_err(WriteError::new)?);
        work.spec = ManifestWorkSpec::default();
        self.all()
            .insert(Resource::uid(&work).to_owned(), Arc::new(work));
        Ok(SpecOutcome::SendStatus)
    }
}
