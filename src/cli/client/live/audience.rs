//! Chooses the clusters of a query, and runs it to its end.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use muster_apimachinery::labels::Selector;
use muster_contract::query::carrier::MAX_TIMEOUT;
use muster_contract::query::{Content, Question, State};
use muster_query::fleet_query::Clusters;

use super::tally::Tally;
use crate::cli::client::completion;
use muster_ctl::access::{Access, HubArgs};
use muster_ctl::error::CommandError;
use muster_ctl::names::{cluster_name, namespace};
use muster_ctl::process;
use muster_ctl::query::{self, Query};
use muster_ctl::value_parsers::duration;

/// Prints what the clusters answer.
pub(super) trait Sink {
    /// Takes the content of one cluster. `is_whole` is false if that is only a part.
    fn take(&mut self, cluster: &str, is_whole: bool, content: Content)
    -> Result<(), CommandError>;

    /// Prints what has been held back long enough.
    fn flush(&mut self) -> Result<(), CommandError> {
        Ok(())
    }

    /// Prints the rest. `missing` says why each cluster without a complete answer has none.
    fn finish(&mut self, _missing: &BTreeMap<&str, String>) -> Result<(), CommandError> {
        Ok(())
    }
}

#[derive(Debug, Args)]
pub(super) struct AudienceArgs {
    /// Ask this cluster (repeatable).
    #[arg(
        long, value_name = "CLUSTER", value_parser = cluster_name, value_delimiter = ',',
        add = completion::clusters(), required_unless_present = "clusters"
    )]
    cluster: Vec<String>,
    /// Ask the clusters that match this label selector, or `all`.
    #[arg(long, value_name = "SELECTOR", conflicts_with = "cluster")]
    clusters: Option<String>,
    /// Namespace on the clusters. Defaults to the kubeconfig context's namespace, then `default`.
    #[arg(short, long, value_name = "NAMESPACE", value_parser = namespace)]
    namespace: Option<String>,
    /// Ask with the rights of this namespace on the hub. Defaults to the context's, then to `-n`.
    #[arg(long, value_name = "NAMESPACE", value_parser = namespace)]
    team: Option<String>,
    /// How long to wait for each cluster.
    #[arg(long, default_value = "30s", value_parser = duration, value_name = "DURATION")]
    timeout: Duration,
    #[command(flatten)]
    hub: HubArgs,
}

impl AudienceArgs {
    pub(super) const fn is_one_cluster(&self) -> bool {
        self.cluster.len() == 1
    }

    fn clusters(&self) -> Result<Clusters, CommandError> {
        if self.timeout > MAX_TIMEOUT {
            let most = MAX_TIMEOUT.as_secs();
            return Err(CommandError::usage(format_args!(
                "--timeout: it is more than {most}s"
            )));
        }
        match self.clusters.as_deref().map(str::trim) {
            None => Ok(Clusters::Names(self.cluster.clone())),
            Some("all") => Ok(Clusters::Selector(String::new())),
            Some("") => Err(CommandError::usage(
                "--clusters: expected a selector, or all",
            )),
            Some(text) => match Selector::parse(text) {
                Ok(_) => Ok(Clusters::Selector(text.to_owned())),
                Err(error) => Err(CommandError::usage(format_args!("--clusters: {error}"))),
            },
        }
    }

    /// Asks the question in the chosen namespace, or in all.
    pub(super) async fn ask(
        &self,
        mut question: Question,
        all_namespaces: bool,
        sink: &mut dyn Sink,
    ) -> Result<(), CommandError> {
        let clusters = self.clusters()?;
        let Access {
            client,
            namespace: own,
        } = Access::of(&self.hub).await?;
        if !all_namespaces {
            question.namespace = self.namespace.clone().unwrap_or_else(|| own.clone());
        }
        let namespaces: Vec<&str> = match &self.team {
            Some(team) => vec![team],
            None => [Some(&own), self.namespace.as_ref()]
                .into_iter()
                .flatten()
                .map(|it| &**it)
                .collect(),
        };
        let stop = process::stop_signal();
        let start = Query::start(&client, &namespaces, (&question, clusters), self.timeout);
        let mut stop = std::pin::pin!(stop);
        let interrupted = |signal| CommandError::Incomplete(format!("interrupted by {signal}"));
        let mut query = tokio::select! {
            started = Box::pin(start) => started?,
            signal = &mut stop => return Err(interrupted(signal)),
        };
        let mut tally = Tally::new(question.watch);
        let followed = tokio::select! {
            followed = Box::pin(follow(&mut query, &mut tally, sink)) => followed,
            signal = stop => if question.watch { Ok(()) } else { Err(interrupted(signal)) },
        };
        query.end().await;
        tally.clear_progress();
        // A document of a query that broke off would look complete.
        let followed = followed.and_then(|()| sink.finish(&tally.missing()));
        let verdict = tally.finish();
        followed.and(verdict)
    }
}

async fn follow(
    query: &mut Query,
    tally: &mut Tally,
    sink: &mut dyn Sink,
) -> Result<(), CommandError> {
    loop {
        let batch = query.poll().await?.unwrap_or_default();
        tally.clear_progress();
        tally.expect(batch.clusters);
        for (cluster, answer) in batch.answers {
            // Of a list of types, only some may be refused.
            let is_partial = answer.state == State::CutOff || !answer.packed.is_empty();
            let (answer, content) = query::open(answer);
            let state = answer.state;
            if tally.record(&cluster, answer, content.is_polled)
                && (state.is_complete() || is_partial && state != State::Failed)
            {
                sink.take(&cluster, state.is_complete(), content)?;
            }
        }
        if batch.is_last {
            return Ok(());
        }
        sink.flush()?;
        tally.show_progress();
    }
}
