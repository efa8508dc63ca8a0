//! Exports what the agents say about themselves in their leases.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use muster_contract::lease;
use muster_metrics::{Label, Metric, Sample};
use muster_registration::names;

/// An agent can claim any version, so only the most frequent ones get a series.
const MAX_VERSIONS: usize = 16;
const MAX_VERSION_BYTES: usize = 64;
const OTHER: &str = "other";
const UNKNOWN: &str = "unknown";

const AGENTS: Metric = Metric::gauge(
    "muster_cluster_agents",
    "Clusters that have joined, by the version of their agent. Only a hub that registers clusters exports it.",
)
.labels(&[
    Label::names(
        "version",
        "one of the 16 most frequent versions, `other`, or `unknown` for an agent that names none, such as OCM's",
    ),
    Label::names("release", "the number of the agent's release, or `unknown`"),
]);
const CERTIFICATE_EXPIRY: Metric = Metric::gauge(
    "muster_cluster_certificate_expiry_timestamp_seconds",
    "When the first certificate of an agent expires, in seconds since the Unix epoch. Only a hub that registers clusters exports it.",
)
.in_seconds();

/// The metrics that the registrar records.
pub const METRICS: &[Metric] = &[AGENTS, CERTIFICATE_EXPIRY];

/// The claims of one agent.
#[derive(Debug)]
pub(super) struct AgentClaims {
    version: Option<Box<str>>,
    release: Option<u32>,
    certificate_expiry: Option<Timestamp>,
}

impl AgentClaims {
    pub(super) fn read(lease: &Lease) -> Self {
        let annotation = |key| names::annotation(&lease.metadata, key);
        let version = annotation(lease::AGENT_VERSION).filter(|it| it.len() <= MAX_VERSION_BYTES);
        Self {
            version: version.map(Box::from),
            release: annotation(lease::AGENT_RELEASE).and_then(|it| it.parse().ok()),
            certificate_expiry: annotation(lease::CERTIFICATE_EXPIRY)
                .and_then(|it| it.parse().ok()),
        }
    }
}

/// Returns the series for these agents.
pub(super) fn samples<'a>(agents: impl Iterator<Item = &'a AgentClaims>) -> Vec<Sample> {
    let (mut versions, mut earliest) = (BTreeMap::<_, usize>::new(), None::<Timestamp>);
    for agent in agents {
        let version = agent.version.as_deref().filter(|it| *it != OTHER);
        *versions
            .entry((version.unwrap_or(UNKNOWN), agent.release))
            .or_default() += 1;
        earliest = earliest.into_iter().chain(agent.certificate_expiry).min();
    }
    let mut versions = Vec::from_iter(versions);
    versions.sort_by_key(|(_, clusters)| Reverse(*clusters));
    let others: usize = versions.iter().skip(MAX_VERSIONS).map(|(_, it)| it).sum();
    versions.truncate(MAX_VERSIONS);
    versions.extend((others > 0).then_some(((OTHER, None), others)));
    let by_version = versions.into_iter().map(|((version, release), clusters)| {
        let release = release.map(|it| it.to_string());
        AGENTS.sample(&[version, release.as_deref().unwrap_or(UNKNOWN)], clusters)
    });
    let expiry = earliest.map(|it| CERTIFICATE_EXPIRY.sample(&[], it.as_second()));
    by_version.chain(expiry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_series_does_not_grow_with_the_agents() {
        let agent = |number: i64| AgentClaims {
            version: Some(number.min(100).to_string().into()),
            release: Some(4),
            certificate_expiry: Timestamp::from_second(5_000 - number).ok(),
        };
        let agents: Vec<_> = (0..1_000).map(agent).collect();
        let samples = samples(agents.iter());
        assert_eq!(samples.len(), MAX_VERSIONS + 2);
        assert_eq!(samples[0], AGENTS.sample(&["100", "4"], 900));
        let last = [
            AGENTS.sample(&[OTHER, UNKNOWN], 85),
            CERTIFICATE_EXPIRY.sample(&[], 4_001),
        ];
        assert_eq!(samples[MAX_VERSIONS..], last);
    }
}
