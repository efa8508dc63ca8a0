//! A mutating webhook that sends the images of Deployments to a mirror, and adds a sidecar.

use std::sync::Arc;

use anyhow::{Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;

use super::fixture::Site;
use crate::support::eventually;
use crate::support::live::LIMIT;

/// Serves until it is dropped.
pub(super) struct Webhook {
    _server: AbortOnDropHandle<()>,
}

impl Webhook {
    /// Starts one for the site's namespace, and waits until the API server calls it.
    pub(super) async fn register(site: &Site) -> Result<Self> {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let provider = rustls::crypto::ring::default_provider().into();
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key)?;
        let tls = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (url, name) = (
            format!("https://{}", listener.local_addr()?),
            &site.namespace,
        );
        let server = AbortOnDropHandle::new(tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(answer(tls.clone(), socket));
            }
        }));

        let configuration = json!({"metadata": {"name": name}, "webhooks": [{
            "name": "mirror.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": url, "caBundle": BASE64_STANDARD.encode(made.cert.pem())},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}},
            "rules": [{"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"],
                "operations": ["CREATE", "UPDATE"]}]}]});
        let all = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
        site.bed.live(all, name).create(&configuration).await?;
        let path = format!("/apis/apps/v1/namespaces/{name}/deployments?dryRun=All");
        eventually(LIMIT, "the webhook to be called", || async {
            let (rest, probe) = (site.bed.cluster().rest(), site.deployment("probe", "web:1"));
            let created = rest.post(&path, &probe).await?.created()?;
            ensure!(created.to_string().contains("sidecar"), "{created}");
            Ok(())
        })
        .await?;
        Ok(Self { _server: server })
    }
}

/// Answers one AdmissionReview, and closes the connection.
async fn answer(tls: TlsAcceptor, socket: TcpStream) -> Result<()> {
    let mut stream = BufReader::new(tls.accept(socket).await?);
    let (mut line, mut length) = (String::new(), 0);
    while stream.read_line(&mut line).await? > "\r\n".len() {
        if let Some(value) = line.strip_prefix("Content-Length:") {
            length = value.trim().parse()?;
        }
        line.clear();
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await?;
    let request = serde_json::from_slice::<Value>(&body)?["request"].take();
    let patch = BASE64_STANDARD.encode(mutations(&request["object"]).to_string());
    let review = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response":
        {"uid": request["uid"], "allowed": true, "patchType": "JSONPatch", "patch": patch}});
    let head = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close";
    let response = format!("{head}\r\n\r\n{review}");
    stream.write_all(response.as_bytes()).await?;
    Ok(stream.shutdown().await?)
}

fn mutations(deployment: &Value) -> Value {
    let at = "/spec/template/spec/containers";
    let containers = &deployment["spec"]["template"]["spec"]["containers"];
    let image = containers[0]["image"].as_str().unwrap_or_default();
    let image = format!("mirror/{}", image.trim_start_matches("mirror/"));
    let mut patch = vec![json!({"op": "add", "path": format!("{at}/0/image"), "value": image})];
    if containers[1].is_null() {
        let sidecar = json!({"name": "sidecar", "image": "proxy:1"});
        patch.push(json!({"op": "add", "path": format!("{at}/-"), "value": sidecar}));
    }
    patch.into()
}
