//! The last log lines of the container that has failed a template, as its cluster's agent has kept them.

use std::fmt;
use std::time::Duration;

use kube::{Client, ResourceExt};
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::query::{Question, State};
use muster_fleet::blueprint::template_id;
use muster_fleet::release::Failure;
use muster_fleet::replicaset::{owner_label, revision_hash};
use serde::Serialize;

use muster_ctl::query;

/// The cause is known without the lines, so nobody waits long for them.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The lines, and where they are from.
#[derive(Debug, Serialize)]
pub(super) struct FailureLog {
    cluster: String,
    /// The pod and the container.
    source: String,
    lines: Vec<String>,
}

impl fmt::Display for FailureLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Last log lines of {} on cluster {}:",
            self.source, self.cluster
        )?;
        self.lines
            .iter()
            .try_for_each(|line| write!(f, "\n    {line}"))
    }
}

/// Why there are no lines to show.
#[derive(Debug, thiserror::Error)]
#[error("the log of the failure could not be read: {0}")]
pub(super) struct Unread(String);

impl FailureLog {
    /// Asks for the lines with the user's own rights. Returns `None` if none were kept.
    pub(super) async fn of(
        client: &Client,
        set: &ManifestWorkReplicaSet,
        failure: &Failure,
    ) -> Result<Option<Self>, Unread> {
        let Some(cluster) = failure.cluster.clone() else {
            return Ok(None);
        };
        let namespace = set.namespace().unwrap_or_default();
        let question =
            Question::failure_log(&owner_label(&namespace, &set.name_any()), &failure.template);
        let asked = Box::pin(query::ask(
            client,
            &[&namespace],
            (&question, &cluster),
            TIMEOUT,
        ))
        .await;
        let (answer, content) = asked.map_err(|error| Unread(error.to_string()))?;
        match answer.state {
            State::Answered => Ok(Some(Self {
                cluster,
                source: content.source,
                lines: content.log.lines().map(str::to_owned).collect(),
            })),
            State::NotFound => Ok(None),
            _ => Err(Unread(answer.message)),
        }
    }

    /// The same for the failure of a set's current template, if that has failed.
    pub(super) async fn of_current(
        client: &Client,
        set: &ManifestWorkReplicaSet,
    ) -> Result<Option<Self>, Unread> {
        let template = template_id(&revision_hash(set).unwrap_or_default());
        match Failure::read(set.metadata.annotations.as_ref()).filter(|it| it.template == template)
        {
            Some(failure) => Self::of(client, set, &failure).await,
            None => Ok(None),
        }
    }
}
