//! An agent without a cluster. Its connection, heartbeats, watch and event client are the agent's
//! own code. It reports each work as available at once.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::client::Body;
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt};
use muster_api::constants::MANIFEST_WORK_FINALIZER;
use muster_api::work::{ManifestWork, ManifestWorkSpec, ManifestWorkStatus, RawManifestWork};
use muster_cloudevents::client::{
    AgentClient, AgentEntry, AgentStore, ClientOptions, ReadError, SpecOutcome, WriteError,
};
use muster_cloudevents::resync::Resource;
use muster_cloudevents::work::{Form, SOURCE_LABEL, WorkCodec, deleted_condition};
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
use super::statuses::{Answer, Statuses, is_of_set};
use super::unread::{self, METADATA};
use crate::support::events::agent_of;

/// How often an agent checks its certificate and the hub's CAs.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// Starts a stand-in, which runs as long as the process.
pub(super) fn start(
    cluster: &str,
    driver: Driver,
    hub: &Client,
    link: &Arc<Link>,
    statuses: &Arc<Statuses>,
) -> Result<()> {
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
    let reader = if statuses.reads_specs() {
        unread::client(hub.clone())
    } else {
        hub.clone()
    };
    let statuses = Arc::clone(statuses);
    let subscription = match driver {
        Driver::Kube => {
            let [watched, written] = [reader, hub.clone()].map(|it| Api::namespaced(it, cluster));
            answer_watched_works(watched, written, statuses);
            None
        }
        Driver::Grpc => {
            let (form, dialect) = (Form::Bundles, Dialect::SdkGo(Topics::standard(None)));
            // The client has the address and the credentials.
            let bus = Grpc::new(GrpcOptions::new("hub:1"), cluster, &form.data_type())?
                .with_transport(Some(muster::daemon::grpc_transport(reader)));
            let agent = Agent::new(agent_of(cluster), cluster, dialect, WorkCodec(form))?;
            let options = ClientOptions {
                is_direct: true,
                ..ClientOptions::default()
            };
            let works = Arc::new(Works {
                kept: Mutex::default(),
                link: Arc::clone(link),
                statuses,
            });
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

fn answer_watched_works(
    watched: Api<RawManifestWork>,
    api: Api<RawManifestWork>,
    statuses: Arc<Statuses>,
) {
    let (config, health) = (watcher::Config::default(), Health::new().stream("works"));
    let (io, mut seen) = (Io::current(), HashMap::new());
    let mut works = watch(
        &io,
        watched,
        config,
        health,
        move |work: RawManifestWork| {
            let (has_finalizer, work) = (!work.finalizers().is_empty(), work.metadata);
            let state = (
                work.generation,
                has_finalizer,
                work.deletion_timestamp.is_some(),
            );
            let is_new = seen.insert(work.uid.clone(), state) != Some(state);
            (is_new && is_of_set(&work)).then_some(work)
        },
    );
    actix::spawn(async move {
        while let Some(event) = works.next().await {
            if let WatchEvent::Item(Some(work)) | WatchEvent::Changed(Some(work)) = event {
                let (api, statuses) = (api.clone(), Arc::clone(&statuses));
                let answered = tokio::spawn(async move {
                    while is_retried(Box::pin(answer(&api, &work, &statuses)).await) {
                        sleep(Duration::from_secs(1)).await;
                    }
                });
                let _ = answered.await;
            }
        }
    });
}

/// Returns whether an answer has failed, and its work may still exist.
fn is_retried(result: Result<()>) -> bool {
    result.is_err_and(|error| {
        !matches!(error.downcast_ref::<kube::Error>(), Some(kube::Error::Api(it)) if it.code == 404)
    })
}

/// Adds the finalizer to a new work, and reports on the event that this causes. Releases a deleted work.
async fn answer(api: &Api<RawManifestWork>, work: &ObjectMeta, statuses: &Statuses) -> Result<()> {
    let (name, params) = (
        work.name.as_deref().unwrap_or_default(),
        PatchParams::default(),
    );
    let requests = kube::core::Request::new(api.resource_url());
    let is_deleted = work.deletion_timestamp.is_some();
    let request = if is_deleted || work.finalizers.iter().all(Vec::is_empty) {
        let finalizers = (!is_deleted).then_some([MANIFEST_WORK_FINALIZER]);
        let patch = json!({"metadata": {"finalizers": finalizers}});
        requests.patch(name, &params, &Patch::Merge(patch))
    } else {
        let answer = statuses.of(work).await?;
        requests.patch_subresource("status", name, &params, &Patch::Merge(&answer.patch))
    };
    let mut request = request.map_err(kube::Error::BuildRequest)?;
    let accepted = http::HeaderValue::from_static(METADATA);
    request.headers_mut().insert(http::header::ACCEPT, accepted);
    let client = api.clone().into_client();
    client.request_text(request).await?;
    Ok(())
}

/// A work without its spec and status, and the status that it shares with others.
type Kept = (ManifestWork, Arc<Answer>);

/// The works that have arrived as events.
struct Works {
    /// By UID.
    kept: Mutex<HashMap<String, Kept>>,
    link: Arc<Link>,
    statuses: Arc<Statuses>,
}

impl Works {
    fn all(&self) -> MutexGuard<'_, HashMap<String, Kept>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn entry((work, _): &Kept) -> AgentEntry {
    let source = work.labels().get(SOURCE_LABEL);
    AgentEntry {
        uid: Resource::uid(work).into(),
        source: source.map_or("", String::as_str).into(),
        version: work.version(),
        deleting: work.is_deleting(),
    }
}

impl AgentStore for Works {
    type Resource = ManifestWork;

    fn entries(&self) -> Vec<AgentEntry> {
        self.all().values().map(entry).collect()
    }

    fn find(&self, uid: &str) -> Option<AgentEntry> {
        self.all().get(uid).map(entry)
    }

    async fn get(&self, uid: &str) -> Result<Option<Arc<ManifestWork>>, ReadError> {
        let kept = self.all().get(uid).cloned();
        Ok(kept.map(|(mut work, answer)| {
            work.status = Some(answer.status.clone());
            Arc::new(work)
        }))
    }

    fn status_hash(&self, uid: &str) -> String {
        let hash = self.all().get(uid).map(|(_, it)| it.hash.clone());
        hash.unwrap_or_default()
    }

    fn digest(&self, uid: &str) -> Option<u32> {
        copy_digest(&self.all().get(uid)?.0.metadata)
    }

    async fn store_spec(&self, mut work: ManifestWork) -> Result<SpecOutcome, WriteError> {
        self.link.specs.fetch_add(1, Ordering::SeqCst);
        work.spec = ManifestWorkSpec::default();
        let answer = if work.is_deleting() {
            let cluster = work.namespace().unwrap_or_default();
            let status = ManifestWorkStatus {
                conditions: vec![deleted_condition(&cluster, Timestamp::now())],
                ..ManifestWorkStatus::default()
            };
            Answer::new(status).map_err(WriteError::new)?
        } else if is_of_set(&work.metadata) {
            let answer = self.statuses.of(&work.metadata).await;
            answer.map_err(WriteError::new)?
        } else {
            return Ok(SpecOutcome::Stored);
        };
        let uid = Resource::uid(&work).to_owned();
        self.all().insert(uid, (work, answer));
        Ok(SpecOutcome::SendStatus)
    }

    async fn sent(&self, work: &ManifestWork) {
        if work.is_deleting() {
            self.all().remove(Resource::uid(work));
        }
    }
}
