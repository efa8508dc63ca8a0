//! Asks the cluster of the first cause for its failing pod's last log lines and warnings.

use std::fmt;
use std::time::Duration;

use kube::Client;
use muster_contract::query::{Content, Form, Log, Question};
use muster_ctl::events::event_cells;
use muster_ctl::events::events_of;
use muster_ctl::fetch::Notes;
use muster_ctl::query;
use muster_ctl::table::one_line;
use muster_inspect::explain::{Node, first_cause};
use muster_query::pods;
use serde::Serialize;

const LOG_LINES: u32 = 20;
const MAX_WARNINGS: usize = 10;
/// The explanation is useful without this, so it does not wait long.
const TIMEOUT: Duration = Duration::from_secs(5);

/// What a failing pod has to say.
#[derive(Debug, Default, Serialize)]
pub(super) struct Evidence {
    cluster: String,
    namespace: String,
    name: String,
    warnings: Vec<String>,
    log: Vec<String>,
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "\nPod {}/{} on cluster {}",
            self.namespace, self.name, self.cluster
        )?;
        for (title, lines) in [
            ("Warning Events", &self.warnings),
            ("Last log lines", &self.log),
        ] {
            writeln!(
                f,
                "  {title}:{}",
                if lines.is_empty() { " none" } else { "" }
            )?;
            lines
                .iter()
                .try_for_each(|line| writeln!(f, "    {line}"))?;
        }
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{what} could not be read: {why}")]
struct Unread {
    what: &'static str,
    why: String,
}

/// Returns `None` unless the first cause is a workload with a failing pod that the user may see.
pub(super) async fn gather(
    client: &Client,
    team: &str,
    tree: &Node,
    notes: &mut Notes,
) -> Option<Evidence> {
    // A failed rollout is a cause of its own, above the workload that made it fail.
    let mut causes = [tree]
        .into_iter()
        .chain(&tree.children)
        .filter_map(first_cause);
    let cause = causes.find(|it| pods::has_pods(&it.node.kind))?;
    let (cluster, workload) = (cause.cluster?, cause.node);
    let ask = async |what: &'static str, question: Question| -> Result<Content, Unread> {
        let namespace = workload.namespace.clone();
        let question = Question {
            namespace,
            ..question
        };
        let why = match query::ask(client, &[team], (&question, cluster), TIMEOUT).await {
            Ok((answer, content)) if answer.message.is_empty() => return Ok(content),
            Ok((answer, _)) => answer.message,
            Err(error) => error.to_string(),
        };
        Err(Unread { what, why })
    };
    let of_workload = Question {
        resource: workload.kind.clone(),
        name: workload.name.clone(),
        pods: true,
        form: Form::Objects,
        ..Question::default()
    };
    let found = ask("its pods", of_workload)
        .await
        .map_err(|it| notes.push(it.to_string()))
        .ok()?;
    let worst = found.decoded().map(|it| it.object).max_by_key(pods::rank);
    let pod = worst.filter(pods::is_failing)?;
    let name = pod["metadata"]["name"].as_str()?.to_owned();
    let log = Question {
        resource: "pods".to_owned(),
        name: name.clone(),
        form: Form::Log(Log {
            tail: Some(LOG_LINES),
            ..Log::default()
        }),
        ..Question::default()
    };
    let events = ask("the pod's Events", events_of(Some(&name), Some("Warning")));
    let (events, log) = futures::join!(Box::pin(events), Box::pin(ask("the pod's log", log)));
    let [events, log] = [events, log].map(|it| {
        it.map_err(|it| notes.push(it.to_string()))
            .unwrap_or_default()
    });
    let mut events: Vec<_> = events.decoded().map(|it| event_cells(&it.object)).collect();
    events.sort();
    let last = events
        .iter()
        .skip(events.len().saturating_sub(MAX_WARNINGS));
    let describe = |[seen, _, reason, _, message]: &[String; 5]| {
        format!("{seen}  {reason}: {}", one_line(message))
    };
    Some(Evidence {
        cluster: cluster.to_owned(),
        namespace: workload.namespace.clone(),
        name,
        warnings: last.map(|it| describe(&it.1)).collect(),
        log: log.log.lines().map(str::to_owned).collect(),
    })
}
