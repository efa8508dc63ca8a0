//! The drivers through which agents receive their works.

use kube::Client;
use muster_cloudevents::access::Principal;
use muster_workclient::events::AgentEvents;
use muster_workclient::{BuildError, Driver, HubConfig, LOOPBACK_HUB_ID, WorkClient};

use super::throttle::throttled;
use crate::runtime::events::{LinkError, Links};
use crate::settings::{self, Settings};

/// Returns the driver for the API of a remote hub.
pub(crate) fn kube_driver(settings: &Settings) -> Driver {
    Driver::Kube(HubConfig::Kubeconfig {
        path: settings.hub.kubeconfig.clone(),
        context: settings.hub.context.clone(),
    })
}

/// Returns the driver for an agent that receives its works as CloudEvents.
pub(in crate::runtime) fn mqtt_driver(links: &Links, cluster: &str) -> Result<Driver, LinkError> {
    let mqtt = &links.config.settings.mqtt;
    // Clients that share an ID would disconnect each other.
    let single = links.config.settings.clusters.len() == 1;
    let client_id = mqtt.client_id.clone().filter(|_| single);
    let agent = client_id.unwrap_or_else(|| format!("{cluster}-work-agent"));
    let bus = links.bus(&agent, &Principal::Agent(cluster.to_owned()))?;
    let file = match &mqtt.data_dir {
        None => None,
        Some(dir) => {
            muster_privatefiles::create_dir_all(dir).map_err(|source| LinkError::DataDir {
                path: dir.clone(),
                source,
            })?;
            Some(dir.join(format!("{cluster}.redb")))
        }
    };
    let hub_id = match (&links.config.driver_file, &mqtt.broker) {
        (Some(config), _) => config.broker.clone(),
        (None, Some(broker)) => broker.clone(),
        (None, None) => LOOPBACK_HUB_ID.to_owned(),
    };
    Ok(Driver::Events {
        agent: Box::new(AgentEvents {
            cluster: cluster.into(),
            agent,
            dialect: links.config.dialect(None),
            form: links.config.form(),
            file,
            options: links.config.client_options(),
        }),
        bus,
        hub_id,
    })
}

/// Connects to the hub's API. `local_hub` is the hub of this process, if it has one.
pub(super) async fn hub_works(
    settings: &Settings,
    local_hub: Option<&Client>,
) -> Result<(WorkClient, Client), BuildError> {
    if let (settings::Driver::Loopback, Some(hub)) = (settings.transport.driver, local_hub) {
        let driver = Driver::Loopback(hub.clone());
        let works = WorkClient::builder(driver).build().await?;
        let client = works.client();
        return Ok((works, client));
    }
    let works = WorkClient::builder(kube_driver(settings)).build().await?;
    Ok(with_limits(works, settings))
}

/// Returns a work client, and its client under the agents' rate limit for the hub.
pub(super) fn with_limits(works: WorkClient, settings: &Settings) -> (WorkClient, Client) {
    let agent = &settings.agent;
    let client = throttled(works.client(), agent.hub_qps, agent.hub_burst.get());
    (works, client)
}
