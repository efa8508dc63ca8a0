//! The tree of `muster explain mwrs`, filtered by the name, state and labels of its clusters.

use axum::http::Uri;
use muster_apimachinery::labels::Selector;
use muster_ctl::fetch;
use muster_inspect::explain::explain_set;
use serde_json::json;
use tokio::sync::Semaphore;

use super::api::{Answer, Parameters, Refusal, offload, read_set, set_name};
use super::viewer::Viewer;

/// The most clusters of a placement in an answer.
const MAX_CLUSTERS: usize = 100;
/// A request lists every work of its set, so there is one at a time.
static TURNS: Semaphore = Semaphore::const_new(1);

pub(super) async fn get(uri: Uri, mut viewer: Viewer) -> Answer {
    let asked = Parameters::of(&uri);
    let selector = Selector::parse(asked.get("labels"));
    let selector = selector.map_err(|error| Refusal::invalid(format_args!("labels: {error}")))?;
    let hub = viewer.hub_for(set_name(asked.get("set"))?.0).await?;
    offload(&TURNS, async move || {
        let (namespace, name) = set_name(asked.get("set"))?;
        let (fetched, notes) = fetch::set(&hub, read_set(&hub, namespace, name).await?).await?;
        let mut tree = explain_set(&fetched);
        let matched = tree.narrow(MAX_CLUSTERS, |cluster| {
            let known = fetched.clusters.get(&cluster.name);
            let labels = known.and_then(|it| it.metadata.labels.as_ref());
            ["", &cluster.name].contains(&asked.get("cluster"))
                && ["", &cluster.state.to_string()].contains(&asked.get("state"))
                && selector.matches_with(|key| Some(&**labels?.get(key)?))
        });
        Ok(json!({"tree": tree, "matched": matched, "notes": notes}))
    })
    .await
}
