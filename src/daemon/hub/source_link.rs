//! The hub as a CloudEvents source.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kube::Client;
use muster_cloudevents::access::Principal;
use muster_workclient::Bus;
use muster_workclient::events::{SourceEvents, SourceSession, Trust};
use tokio::sync::watch;

use crate::daemon::events::{LinkError, Links};

/// The source for the hub's works, and the bus that it will join.
pub(super) type Source = (SourceSession, Arc<dyn Bus>);

/// Creates the source, if works travel as CloudEvents. `agents` is the bus of the gRPC port.
pub(super) fn connect(
    links: Option<&Links>,
    agents: Option<Arc<dyn Bus>>,
    hub: Client,
    trust: watch::Sender<Trust>,
) -> Result<Option<Source>, LinkError> {
    let Some(links) = links.filter(|it| it.config.settings.transport.driver.uses_events()) else {
        return Ok(None);
    };
    let bus = match agents {
        Some(agents) => agents,
        None => mqtt_bus(links)?,
    };
    let events = source_events(links, links.config.source());
    let grace = links.config.settings.agent.eviction_grace;
    let session = SourceSession::guarded(events, hub, grace.unwrap_or(Duration::MAX), trust)?;
    Ok(Some((session, bus)))
}

fn mqtt_bus(links: &Links) -> Result<Arc<dyn Bus>, LinkError> {
    let source = links.config.source();
    let settings = &links.config.settings;
    let alone = settings.clusters.is_empty();
    let client_id = settings.mqtt.client_id.clone().filter(|_| alone);
    let client_id = client_id.unwrap_or_else(|| format!("{source}-source"));
    links.bus(&client_id, &Principal::Source(source))
}

fn source_events(links: &Links, source: String) -> SourceEvents {
    let settings = &links.config.settings;
    let local = settings
        .clusters
        .iter()
        .filter(|_| !settings.agents_use_events());
    let except = settings
        .mqtt
        .except_clusters
        .iter()
        .chain(local.map(|it| &it.name))
        .cloned();
    SourceEvents {
        dialect: links.config.dialect(Some(&source)),
        source: source.into(),
        form: links.config.form(),
        others: except.collect::<BTreeSet<_>>(),
        options: links.config.client_options(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::daemon::events::tests::{BROKER, MQTT, settings};

    #[tokio::test]
    async fn clusters_that_read_the_hubs_api_are_sent_nothing() {
        let set = settings(&[MQTT, BROKER, ("mqtt.except_clusters", "edge-a,edge-b")]);
        let links = Links::start(&set).await.unwrap();
        let events = source_events(&links, links.config.source());
        assert_eq!(
            events.others,
            ["edge-a".to_owned(), "edge-b".to_owned()].into()
        );
        assert_eq!(
            events.options.resync_interval,
            Some(Duration::from_secs(600))
        );
    }

    #[test]
    fn a_source_id_is_not_taken_from_a_login_that_hubs_may_share() {
        let login = ("mqtt.username", "source.east");
        for (set, expected) in [
            (&[MQTT, BROKER, login][..], true),
            (&[MQTT, BROKER, login, ("mqtt.source", "east")][..], false),
            (&[MQTT, BROKER][..], false),
        ] {
            assert_eq!(
                Links::check_source(&settings(set)).is_err(),
                expected,
                "{set:?}"
            );
        }
    }
}
