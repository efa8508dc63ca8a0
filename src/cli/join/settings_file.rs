//! The settings file that `muster join` and `muster init` write for an agent.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;

use muster_membership::CredentialStore;
use serde_json::json;

use muster_settings::{Cluster, ClusterAccess, Proxy};

/// Where an agent gets its works.
#[derive(Debug, Clone, Copy)]
pub(in crate::cli) enum Works<'a> {
    /// From the hub's API.
    Api,
    /// From the broker at this address.
    Mqtt(&'a str),
    /// From the gRPC server at this address.
    Grpc(&'a str),
}

/// Returns the settings of an agent that keeps its files in `dir`, which must be absolute.
pub(in crate::cli) fn render(dir: &Path, cluster: &Cluster, works: Works<'_>) -> String {
    // A JSON string is also a TOML string.
    let path = |key: &str, path: &Path| format!("{key} = {}", json!(path.to_string_lossy()));
    let (driver, server) = match works {
        Works::Api => ("kube", None),
        Works::Mqtt(address) => ("mqtt", Some(("broker", address))),
        Works::Grpc(address) => ("grpc", Some(("url", address))),
    };
    let mut lines = vec![
        "# Start the agent with `muster agent --config` and this file.".to_owned(),
        format!("\n[transport]\ndriver = \"{driver}\""),
        format!("\n[registration]\n{}", path("dir", dir)),
    ];
    if let Some((name, address)) = server {
        let [ca, certificate, key] = CredentialStore::new(dir, &cluster.name).tls_files();
        lines.extend([
            format!("\n[{driver}]\n{name} = {}", json!(address)),
            path("ca_file", &ca),
            path("client_cert_file", &certificate),
            path("client_key_file", &key),
        ]);
        if let Works::Grpc(_) = works {
            lines.push("\n[mqtt]".to_owned());
        }
        lines.push(path("data_dir", dir));
    }
    lines.push(format!("\n[[clusters]]\nname = {}", json!(cluster.name)));
    match &cluster.access {
        ClusterAccess::Kubeconfig { file, context } => {
            lines.extend(file.iter().map(|file| path("kubeconfig", file)));
            lines.extend(
                context
                    .iter()
                    .map(|context| format!("context = {}", json!(context))),
            );
        }
        ClusterAccess::InCluster => lines.push("in_cluster = true".to_owned()),
        ClusterAccess::Simulated => lines.push("simulated = true".to_owned()),
    }
    lines.extend(
        cluster
            .labels
            .iter()
            .map(|(key, value)| format!("labels.{} = {}", json!(key), json!(value))),
    );
    lines.join("\n") + "\n"
}

/// The values of `--queries`.
pub(in crate::cli) const QUERIES: [&str; 2] = ["objects", "all"];

/// Returns the section `[agent]`, or nothing if the agent answers no queries.
pub(in crate::cli) fn queries_section(queries: Option<&str>) -> String {
    queries.map_or_else(String::new, |it| {
        format!("\n[agent]\nqueries = {}\n", json!(it))
    })
}

/// Returns the section `[telemetry]` with the next free port, if the default is taken, as by a hub.
pub(in crate::cli) fn telemetry_section() -> String {
    const DEFAULT: u16 = 9090;
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    match (DEFAULT..DEFAULT + 10).find(is_free).unwrap_or(0) {
        DEFAULT => String::new(),
        port => format!("\n[telemetry]\nlisten = \"127.0.0.1:{port}\"\n"),
    }
}

/// Returns the section `[proxy]`, or nothing without a proxy.
pub(super) fn proxy_section(proxy: &Proxy) -> String {
    let ca_file = proxy.ca_file.as_ref().map(|it| it.display().to_string());
    let keys = [
        ("url", &proxy.url),
        ("no_proxy", &proxy.no_proxy),
        ("ca_file", &ca_file),
    ];
    let line =
        |(key, value): (_, &Option<_>)| Some(format!("{key} = {}\n", json!(value.as_ref()?)));
    let lines: String = keys.into_iter().filter_map(line).collect();
    if lines.is_empty() {
        lines
    } else {
        format!("\n[proxy]\n{lines}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_settings::{Driver, Settings, Sources};

    #[test]
    fn the_written_settings_load_as_they_were_given() {
        let cluster = Cluster {
            name: "edge-1".to_owned(),
            access: ClusterAccess::Kubeconfig {
                file: Some("/a \"b\"/c".into()),
                context: Some("x\\y".to_owned()),
            },
            labels: [("example.com/tier".to_owned(), "edge".to_owned())].into(),
        };
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("agent.toml");
        for (works, driver) in [
            (Works::Api, Driver::Kube),
            (Works::Mqtt("hub:8883"), Driver::Mqtt),
            (Works::Grpc("hub:8090"), Driver::Grpc),
        ] {
            std::fs::write(&file, render(dir.path(), &cluster, works)).unwrap();
            let settings = Settings::load(&Sources::default().with_file(&file)).unwrap();
            assert_eq!(
                (&settings.clusters[0], settings.transport.driver),
                (&cluster, driver)
            );
            assert_eq!(settings.registration.dir.as_deref(), Some(dir.path()));
        }
    }
}
