//! The ManagedCluster that a command operates on.

use kube::{Api, Client};
use muster_api::cluster::ManagedCluster;

use muster_ctl::access::is_missing;
use muster_ctl::error::{CommandError, failed_to};

pub(super) async fn get_cluster(
    client: &Client,
    name: &str,
) -> Result<ManagedCluster, CommandError> {
    match Api::all(client.clone()).get(name).await {
        Err(error) if is_missing(&error, name) => {
            Err(CommandError::NotFound(format!("cluster {name}")))
        }
        found => found.map_err(failed_to("read the cluster")),
    }
}
