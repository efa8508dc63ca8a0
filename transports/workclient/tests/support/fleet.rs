//! A bus with one agent, for the tests of the examples.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use kube::Api;
use kube::api::{Patch, PatchParams};
use kube::runtime::wait::await_condition;
use muster_api::work::ManifestWork;
use muster_cloudevents::bus::Loopback;
use muster_cloudevents::client::ClientOptions;
use muster_cloudevents::work::Form;
use muster_cloudevents::{Dialect, Topics};
use muster_workclient::events::{AgentEvents, AgentWorks, SourceEvents};
use muster_workclient::{Driver, Publisher, Storage};
use serde_json::json;

/// An agent's side of the bus.
pub(crate) struct Agent {
    works: AgentWorks,
    cluster: &'static str,
}

/// Returns the driver of a source, and an agent on the same bus.
pub(crate) async fn start(cluster: &'static str) -> Result<(Driver, Agent), Box<dyn Error>> {
    let (bus, dialect) = (
        Loopback::new(),
        Dialect::SdkGo(Topics::standard(Some("source"))),
    );
    let agent = AgentEvents {
        cluster: cluster.into(),
        agent: format!("{cluster}-agent"),
        dialect: dialect.clone(),
        form: Form::Bundles,
        storage: Storage::Memory,
        options: ClientOptions::default(),
    };
    let works = AgentWorks::start(agent, &bus).await?;
    let publisher = Publisher::new(SourceEvents::new("source".into(), dialect), Arc::new(bus));
    let driver = Driver::Source(Storage::Memory, publisher);
    Ok((driver, Agent { works, cluster }))
}

/// Waits for a work, and reports that it is applied.
pub(crate) async fn apply(agent: &Agent, name: &str) -> Result<(), Box<dyn Error>> {
    let works: Api<ManifestWork> = Api::namespaced(agent.works.client(), agent.cluster);
    let arrived = await_condition(works.clone(), name, |work: Option<&ManifestWork>| {
        work.is_some()
    });
    tokio::time::timeout(Duration::from_secs(120), arrived).await??;
    let status = json!({"status": {"conditions": [{"type": "Applied", "status": "True",
        "reason": "Applied", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
    works
        .patch_status(name, &PatchParams::default(), &Patch::Merge(status))
        .await?;
    Ok(())
}
