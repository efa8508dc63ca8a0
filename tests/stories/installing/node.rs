//! Runs the pod of a Deployment with crun, from the objects in its cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use muster_testing::free_ports;
use serde_json::{Value, json};

use crate::support::Cluster;
use crate::support::live::Live;
use crate::support::muster::get;
use crate::support::pod::{Container, Pod};
use crate::support::unique_name;

/// For a pod that names no user, as OpenShift would choose it.
const ARBITRARY_USER: u32 = 1_000_660_000;

pub(super) struct Node<'a> {
    pub(super) crun: PathBuf,
    /// The root of the image.
    pub(super) root: PathBuf,
    pub(super) dir: PathBuf,
    pub(super) cluster: &'a Cluster,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

impl Node<'_> {
    /// Runs the Deployment in the namespace of the same name, and waits until it is ready.
    pub(super) async fn run(&self, name: &str) -> Result<Pod> {
        let path = format!("/apis/apps/v1/namespaces/{name}/deployments");
        let live = Live::new(self.cluster.rest(), &path, name);
        let has_pod = |it: &Value| it["status"]["replicas"].is_number();
        let mut template =
            live.is("have an admitted pod", has_pod).await?["spec"]["template"].take();
        let context = &mut template["spec"]["securityContext"];
        if context["runAsUser"].is_null() {
            context["runAsUser"] = ARBITRARY_USER.into();
            context["runAsGroup"] = 0.into();
            context["fsGroup"] = ARBITRARY_USER.into();
        }
        let pod = &template["spec"];
        let (server, ca) = self.cluster.server()?;
        let server: SocketAddr = server.trim_start_matches("https://").parse()?;
        let token = self
            .cluster
            .token(name, text(&pod["serviceAccountName"]))
            .await?;
        let account = json!({"token": token, "ca.crt": ca, "namespace": name});
        let container =
            Container::of(&template, name, &self.root)?.account(&self.dir, server, &account)?;
        let mut container = self.mount(container, name, pod).await?;

        // The network is the machine's, where others may have the ports.
        let [port] = free_ports();
        let mut env = BTreeMap::from([
            ("KUBERNETES_SERVICE_HOST", server.ip().to_string()),
            ("MUSTER__TELEMETRY__LISTEN", format!("127.0.0.1:{port}")),
            ("MUSTER__TELEMETRY__HTTPS_LISTEN", "127.0.0.1:0".to_owned()),
        ]);
        for variable in items(&pod["containers"][0]["env"]) {
            let mut value = text(&variable["value"]).to_owned();
            for (other, known) in &env {
                value = value.replace(&format!("$({other})"), known);
            }
            for (field, kind) in [
                ("secretKeyRef", "secrets"),
                ("configMapKeyRef", "configmaps"),
            ] {
                if let Some(from) = variable["valueFrom"].get(field) {
                    let data = self.data(name, kind, &from["name"]).await?;
                    value.push_str(data[text(&from["key"])].as_str().context("no such key")?);
                }
            }
            env.insert(text(&variable["name"]), value);
        }
        for (name, value) in env {
            container = container.env(name, &value);
        }
        let ready = |_| async move {
            let (code, body) = get(port, "/readyz").await?;
            ensure!(code == 200, "{body}");
            Ok(())
        };
        container
            .start(&self.crun, &self.dir, "/muster", ready)
            .await
    }

    async fn mount(
        &self,
        mut container: Container,
        namespace: &str,
        pod: &Value,
    ) -> Result<Container> {
        for mount in items(&pod["containers"][0]["volumeMounts"]) {
            let (name, at) = (text(&mount["name"]), text(&mount["mountPath"]));
            let volume = items(&pod["volumes"])
                .find(|it| it["name"] == name)
                .context("no volume")?;
            container = if let Some(map) = volume.get("configMap") {
                let files = self.data(namespace, "configmaps", &map["name"]).await?;
                container.volume(&self.dir, name, &files)?
            } else if let Some(secret) = volume.get("secret") {
                let files = self
                    .data(namespace, "secrets", &secret["secretName"])
                    .await?;
                container.volume(&self.dir, name, &files)?
            } else if let Some(claim) = volume.get("persistentVolumeClaim") {
                container.disk(at, self.dir.join(text(&claim["claimName"])))?
            } else {
                container.disk(at, self.dir.join(unique_name("empty")))?
            };
        }
        Ok(container)
    }

    async fn data(&self, namespace: &str, kind: &str, name: &Value) -> Result<Value> {
        let path = format!("/api/v1/namespaces/{namespace}/{kind}/{}", text(name));
        let mut data = self.cluster.rest().get(&path).await?.ok()?["data"].take();
        if kind == "secrets" {
            for (_, value) in data.as_object_mut().into_iter().flatten() {
                *value = String::from_utf8(BASE64_STANDARD.decode(text(value))?)?.into();
            }
        }
        Ok(data)
    }
}
