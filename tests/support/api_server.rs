//! A real kube-apiserver, as a reference for the embedded one and as a cluster for agents.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use http::Request;
use k8s_openapi::api::core::v1::Namespace;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::etcd::Etcd;
use super::parts::{Part, Parts};
use super::ports::on_free_ports;
use super::process::Process;
use super::rest::Rest;

/// The administrator's bearer token. The server listens on loopback only.
const TOKEN: &str = "yellow-canary-of-the-administrator";

/// What a server is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flavor {
    /// It runs without controllers; see `tests/README.md`.
    Plain,
    /// The same, with an audit log and permission checks on owner references.
    Audited,
    /// It has controllers, and an audit log of the writes of service accounts.
    Controlled,
}

impl Flavor {
    /// Returns its flags, and writes the files that they name into `dir`.
    fn flags(self, dir: &Path) -> Result<Vec<String>> {
        // ServiceAccount would wait for a controller to make each namespace's default account.
        let alone = "--disable-admission-plugins=ServiceAccount \
            --service-cluster-ip-range=10.0.0.0/24";
        let (flags, rule) = match self {
            Self::Plain => (alone.to_owned(), None),
            // As on OpenShift.
            Self::Audited => (
                format!("{alone} --enable-admission-plugins=OwnerReferencesPermissionEnforcement"),
                Some(json!({"level": "Metadata"})),
            ),
            // Webhooks and aggregated APIs must not make it dial anything but loopback.
            Self::Controlled => (
                "--enable-aggregator-routing --service-cluster-ip-range=127.96.0.0/16 \
                 --advertise-address=127.0.0.1 --allow-privileged \
                 --disable-admission-plugins=TaintNodesByCondition"
                    .to_owned(),
                Some(
                    json!({"level": "Metadata", "userGroups": ["system:serviceaccounts"],
                    "verbs": ["create", "update", "patch", "delete", "deletecollection"]}),
                ),
            ),
        };
        let mut flags: Vec<_> = flags.split(' ').map(str::to_owned).collect();
        if let Some(rule) = rule {
            let policy = json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy",
                "omitStages": ["RequestReceived"], "rules": [rule]});
            std::fs::write(dir.join("audit.json"), policy.to_string())?;
            flags.push(format!("--audit-policy-file={}/audit.json", dir.display()));
            flags.push(format!("--audit-log-path={}/audit.log", dir.display()));
        }
        Ok(flags)
    }
}

/// A running kube-apiserver.
#[derive(Debug)]
pub(crate) struct RealApiServer {
    process: Process,
    program: PathBuf,
    args: Vec<OsString>,
    log: PathBuf,
    audit: PathBuf,
    cluster: Cluster,
}

impl RealApiServer {
    /// Starts a server with its objects under `prefix` in `etcd` and its files in `dir`, and waits
    /// until it is ready.
    pub(super) async fn start(
        parts: &Parts,
        dir: &Path,
        etcd: &Etcd,
        prefix: &str,
        flavor: Flavor,
    ) -> Result<Self> {
        let program = parts.path(Part::KubeApiServer)?;
        let dir = &dir.join(prefix);
        std::fs::create_dir_all(dir)?;
        let key = rcgen::KeyPair::generate()?;
        let signing_key = dir.join("service-account.key");
        std::fs::write(&signing_key, key.serialize_pem())?;
        let public_key = dir.join("service-account.pub");
        std::fs::write(&public_key, key.public_key_pem())?;
        let tokens = write_tokens(dir)?;
        let cert_dir = dir.join("certs");
        write_serving_certificate(&cert_dir, &[])?;
        let log = dir.join("kube-apiserver.log");
        let kubeconfig = dir.join("kubeconfig");
        let audit = dir.join("audit.log");
        let more = flavor.flags(dir)?;

        on_free_ports(|[port]| {
            let args: Vec<OsString> = [
                format!("--etcd-servers={}", etcd.url()),
                format!("--etcd-prefix=/{prefix}"),
                "--bind-address=127.0.0.1".to_owned(),
                format!("--secure-port={port}"),
                format!("--cert-dir={}", cert_dir.display()),
                "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
                format!("--service-account-key-file={}", public_key.display()),
                format!(
                    "--service-account-signing-key-file={}",
                    signing_key.display()
                ),
                format!("--token-auth-file={}", tokens.display()),
                "--authorization-mode=RBAC".to_owned(),
                // An endpoint on loopback is refused, again and again.
                "--endpoint-reconciler-type=none".to_owned(),
            ]
            .into_iter()
            .chain(more.iter().cloned())
            .map(OsString::from)
            .collect();
            let (cert_dir, log, kubeconfig) = (&cert_dir, &log, &kubeconfig);
            let audit = &audit;
            async move {
                write_kubeconfig(kubeconfig, port, &cert_dir.join("apiserver.crt"))?;
                let ready = || is_ready(kubeconfig);
                let (process, config) =
                    Process::start("kube-apiserver", program, &args, log, ready).await?;
                let cluster = connect(config, kubeconfig, parts)?;
                Ok(Self {
                    process,
                    program: program.to_owned(),
                    args,
                    log: log.clone(),
                    audit: audit.clone(),
                    cluster,
                })
            }
        })
        .await
    }

    /// The cluster that it serves.
    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Like [`Self::restart`], with more flags.
    #[allow(dead_code, reason = "not for benches")]
    pub(crate) async fn restart_with(mut self, flags: &[String]) -> Result<Self> {
        self.args.extend(flags.iter().map(OsString::from));
        self.restart().await
    }

    /// Kills the server with SIGKILL, starts it again on the same port with the same
    /// etcd, and waits until it is ready. Clients made before go on working.
    pub(crate) async fn restart(mut self) -> Result<Self> {
        self.kill_and_start().await?;
        Ok(self)
    }

    /// Like [`Self::restart`], in place.
    pub(crate) async fn kill_and_start(&mut self) -> Result<()> {
        self.process.end().await?;
        let ready = || is_ready(self.cluster.kubeconfig());
        let (process, _) = Process::start(
            "kube-apiserver",
            &self.program,
            &self.args,
            &self.log,
            ready,
        )
        .await?;
        self.process = process;
        Ok(())
    }

    /// Stops it.
    pub(crate) async fn stop(self) -> Result<()> {
        self.process.kill().await
    }

    /// How many watches of `resource` (a plural, as in `configmaps`) are open now. The server
    /// itself watches many built-in types, so what counts is the difference.
    pub(crate) async fn open_watches(&self, resource: &str) -> Result<u64> {
        self.open_watches_of_all(&[resource]).await
    }

    /// The same of several resources together, at one moment.
    pub(crate) async fn open_watches_of_all(&self, resources: &[&str]) -> Result<u64> {
        let metrics = self.metrics().await?;
        let of_one = |resource: &&str| {
            let labels = [("resource", *resource), ("verb", "WATCH")];
            sum(&metrics, "apiserver_longrunning_requests", &labels)
        };
        resources.iter().map(of_one).sum()
    }

    /// How many requests with `verb` (as in `LIST`) were answered for `resource` since the
    /// server started. A watch counts when it ends.
    pub(crate) async fn requests(&self, verb: &str, resource: &str) -> Result<u64> {
        let labels = [("resource", resource), ("verb", verb)];
        sum(&self.metrics().await?, "apiserver_request_total", &labels)
    }

    /// Returns the entries of the audit log.
    pub(crate) fn asked(&self) -> Result<Vec<Value>> {
        let log = std::fs::read_to_string(&self.audit)?;
        let whole = log.lines().map(serde_json::from_str::<Value>);
        // The last line may just be being written.
        Ok(whole.filter_map(Result::ok).collect())
    }

    async fn metrics(&self) -> Result<String> {
        let request = Request::get("/metrics").body(Vec::new())?;
        Ok(self.cluster.client().request_text(request).await?)
    }
}

/// The sum of a metric's series with these label values; 0 when there is none.
fn sum(metrics: &str, name: &str, labels: &[(&str, &str)]) -> Result<u64> {
    let wanted: Vec<String> = labels
        .iter()
        .map(|(label, value)| format!("{label}=\"{value}\""))
        .collect();
    let mut sum = 0;
    for line in metrics.lines() {
        let Some((series, value)) = line.rsplit_once(' ') else {
            continue;
        };
        let Some((series_name, series_labels)) = series.split_once('{') else {
            continue;
        };
        let series_labels: Vec<&str> = series_labels.trim_end_matches('}').split(',').collect();
        if series_name == name
            && wanted
                .iter()
                .all(|label| series_labels.contains(&label.as_str()))
        {
            sum += value
                .parse::<u64>()
                .with_context(|| format!("odd metric: {line}"))?;
        }
    }
    Ok(sum)
}

/// Writes the file with the administrator's token into `dir`, and returns its path.
pub(super) fn write_tokens(dir: &Path) -> Result<PathBuf> {
    let file = dir.join("tokens.csv");
    std::fs::write(&file, format!("{TOKEN},system:admin,,system:masters\n"))?;
    Ok(file)
}

/// Provides an ECDSA certificate for loopback and `more` addresses. Without one, each server spends
/// CPU generating two RSA keys.
pub(super) fn write_serving_certificate(dir: &Path, more: &[&str]) -> Result<()> {
    let names = ["127.0.0.1", "localhost"].iter().chain(more);
    let names: Vec<_> = names.map(ToString::to_string).collect();
    let issued = rcgen::generate_simple_self_signed(names)?;
    let key = issued.signing_key.serialize_pem();
    std::fs::create_dir_all(dir)?;
    std::fs::write(dir.join("apiserver.crt"), issued.cert.pem())?;
    Ok(std::fs::write(dir.join("apiserver.key"), key)?)
}

/// Writes a kubeconfig (JSON is YAML) for the administrator of the server on `port`.
pub(super) fn write_kubeconfig(path: &Path, port: u16, ca: &Path) -> Result<()> {
    let kubeconfig = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{
            "name": "tests",
            "cluster": {
                "server": format!("https://127.0.0.1:{port}"),
                "certificate-authority": ca,
            },
        }],
        "users": [{ "name": "admin", "user": { "token": TOKEN } }],
        "contexts": [{ "name": "tests", "context": { "cluster": "tests", "user": "admin" } }],
        "current-context": "tests",
    });
    Ok(std::fs::write(
        path,
        serde_json::to_string_pretty(&kubeconfig)?,
    )?)
}

/// Returns the client configuration once the server is ready and has its default namespace.
pub(super) async fn is_ready(kubeconfig: &Path) -> Result<Config> {
    let kubeconfig = Kubeconfig::read_from(kubeconfig)?;
    let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    let client = Client::try_from(config.clone())?;
    let answer = client
        .request_text(Request::get("/readyz").body(Vec::new())?)
        .await?;
    ensure!(answer == "ok", "readyz says {answer}");
    let namespaces: Api<Namespace> = Api::all(client.clone());
    namespaces
        .get_opt("default")
        .await?
        .ok_or_else(|| anyhow!("no namespace \"default\" yet"))?;
    Ok(config)
}

/// Returns the cluster that `config` and the file `kubeconfig` lead to.
pub(super) fn connect(mut config: Config, kubeconfig: &Path, parts: &Parts) -> Result<Cluster> {
    let client = Client::try_from(config.clone())?;
    // Return every response as it is, even a 504.
    config.default_retry = false;
    let rest = Rest::new(Client::try_from(config)?);
    Ok(Cluster::new(client, rest, kubeconfig.to_owned(), parts))
}
