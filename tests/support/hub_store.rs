//! Where the hub of a story keeps its objects.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::muster::hub_kubeconfig;
use super::world::{Backend, OwnCluster, World};

/// The store of a hub, and the way to it.
pub(crate) struct HubStore {
    /// The lines for the hub's section of the settings.
    pub(crate) settings: String,
    /// The administrator's kubeconfig.
    pub(crate) kubeconfig: PathBuf,
    /// The API server, unless it is the hub's own.
    pub(crate) server: Option<OwnCluster>,
}

impl HubStore {
    /// The hub's own API server, with its data in `dir`.
    pub(crate) fn embedded(dir: &Path) -> Self {
        let data = dir.join("data");
        Self {
            settings: format!("listen = 'HUB'\ndata_dir = '{}'", data.display()),
            kubeconfig: hub_kubeconfig(&data),
            server: None,
        }
    }

    /// An API server that the story has started.
    pub(crate) fn external(server: OwnCluster) -> Self {
        let kubeconfig = server.cluster().kubeconfig().to_owned();
        Self {
            settings: format!(
                "api = 'kubeconfig'\nkubeconfig = '{}'\nresolve_placements = true",
                kubeconfig.display()
            ),
            kubeconfig,
            server: Some(server),
        }
    }

    /// The store that the backend of the story stands for.
    pub(crate) async fn on(world: &World, dir: &Path) -> Result<Self> {
        Ok(if world.backend() == Backend::Embedded {
            Self::embedded(dir)
        } else {
            Self::external(world.own_cluster().await?)
        })
    }
}
