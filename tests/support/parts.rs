//! Which real programs this machine has: `tests/parts/provide` finds or makes them and
//! names each by an environment variable.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

/// A real program that stories run against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Buildah,
    /// A folder: definitions of widely used software, a folder for each.
    Bundles,
    Chromedriver,
    /// A folder: etcd, kube-apiserver, kube-controller-manager and kube-scheduler.
    ControlPlane,
    Crun,
    Etcd,
    Faketime,
    /// A folder: the programs of `tests/peers/clients`.
    GoClients,
    Helm,
    /// The last Helm that does not use server-side apply.
    Helm3,
    /// A folder with the contents of the image.
    ImageRoot,
    KubeApiServer,
    Kubectl,
    /// A minimal kubelet for `kubectl port-forward`.
    Kubelet,
    Mosquitto,
    MosquittoPasswd,
    MosquittoPub,
    MosquittoSub,
    Nginx,
    /// HAProxy, as a balancer.
    Haproxy,
    /// A folder: the kubelet, kube-proxy, a container runtime and an image.
    Node,
    /// A folder: the same as [`Self::ControlPlane`], of the oldest supported Kubernetes.
    OldControlPlane,
    OldKubectl,
    /// A folder: the Prometheus operator's definitions, one a file.
    OperatorCrds,
    Pgbouncer,
    /// A folder: the programs of a PostgreSQL server.
    Postgres,
    Prometheus,
    Promtool,
    /// A folder: an OpenID Connect provider.
    Provider,
    /// A folder for `PYTHONPATH`.
    PythonClient,
    Systemd,
    Tinyproxy,
}

impl Part {
    /// The environment variable that holds the program's path.
    const fn variable(self) -> &'static str {
        match self {
            Self::Chromedriver => "MUSTER_CHROMEDRIVER",
            Self::Buildah => "MUSTER_BUILDAH",
            Self::Bundles => "MUSTER_BUNDLES",
            Self::ControlPlane => "MUSTER_CONTROL_PLANE",
            Self::Crun => "MUSTER_CRUN",
            Self::Etcd => "MUSTER_ETCD",
            Self::Faketime => "MUSTER_FAKETIME",
            Self::GoClients => "MUSTER_GO_CLIENTS",
            Self::Helm => "MUSTER_HELM",
            Self::Helm3 => "MUSTER_HELM3",
            Self::ImageRoot => "MUSTER_IMAGE_ROOT",
            Self::KubeApiServer => "MUSTER_KUBE_APISERVER",
            Self::Kubectl => "MUSTER_KUBECTL",
            Self::Kubelet => "MUSTER_KUBELET",
            Self::Mosquitto => "MUSTER_MOSQUITTO",
            Self::MosquittoPasswd => "MUSTER_MOSQUITTO_PASSWD",
            Self::MosquittoPub => "MUSTER_MOSQUITTO_PUB",
            Self::MosquittoSub => "MUSTER_MOSQUITTO_SUB",
            Self::Haproxy => "MUSTER_HAPROXY",
            Self::Nginx => "MUSTER_NGINX",
            Self::Node => "MUSTER_NODE",
            Self::OldControlPlane => "MUSTER_OLD_CONTROL_PLANE",
            Self::OldKubectl => "MUSTER_OLD_KUBECTL",
            Self::OperatorCrds => "MUSTER_OPERATOR_CRDS",
            Self::Pgbouncer => "MUSTER_PGBOUNCER",
            Self::Postgres => "MUSTER_POSTGRES",
            Self::Prometheus => "MUSTER_PROMETHEUS",
            Self::Promtool => "MUSTER_PROMTOOL",
            Self::Provider => "MUSTER_PROVIDER",
            Self::PythonClient => "MUSTER_PYTHON_CLIENT",
            Self::Systemd => "MUSTER_SYSTEMD",
            Self::Tinyproxy => "MUSTER_TINYPROXY",
        }
    }
}

/// A story needs a part that this machine does not have. The harness turns it into a
/// skipped story, or into a failed one where `CI=true`.
#[derive(Debug, thiserror::Error)]
#[error("no {} here; tests/parts/provide gets it or tells how to", .0.variable())]
pub(crate) struct MissingPart(pub(crate) Part);

/// The programs found.
#[derive(Debug)]
pub(crate) struct Parts {
    paths: HashMap<String, PathBuf>,
}

impl Parts {
    /// Takes what the environment names; for the rest, asks `tests/parts/provide --found`,
    /// which installs and builds nothing, so that a plain `cargo test` finds what an earlier
    /// `tests/run` made.
    pub(crate) fn find() -> Result<Self> {
        let provide = super::repository::root().join("tests/parts/provide");
        let output = Command::new(&provide)
            .arg("--found")
            .output()
            .with_context(|| format!("failed to run {}", provide.display()))?;
        let paths = String::from_utf8(output.stdout)?
            .lines()
            .filter_map(|line| line.split_once('='))
            .map(|(name, path)| (name.to_owned(), PathBuf::from(path)))
            .collect();
        Ok(Self { paths })
    }

    /// The same, with another program for `part`.
    pub(super) fn with(&self, part: Part, path: PathBuf) -> Self {
        let mut paths = self.paths.clone();
        paths.insert(part.variable().to_owned(), path);
        Self { paths }
    }

    /// The path of `part`.
    pub(crate) fn path(&self, part: Part) -> Result<&Path, MissingPart> {
        self.paths
            .get(part.variable())
            .map(PathBuf::as_path)
            .ok_or(MissingPart(part))
    }
}
