//! The requests of the API bench. Responses are not decoded, because the client shares the CPUs.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use http::Request;
use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use memchr::memmem;
use serde_json::json;
use tokio::time::Instant;

use super::machine::millis;
use super::rounds::percentile;
use super::size::sized;
use super::{fixtures, servers, slow};

/// The JSON media type.
pub const JSON: &str = "application/json";
/// The protobuf media type.
pub const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// The media type of a list of metadata.
pub const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const WORKS: &str = "/apis/work.open-cluster-management.io/v1/namespaces/default/manifestworks";
/// Requests in flight.
const CONCURRENCY: usize = 32;
/// Changes that the watchers see in a round.
const CHANGES: usize = sized(100, 3);

/// A client of one server.
#[derive(Clone)]
pub struct Load {
    client: Client,
    ours: bool,
}

impl Load {
    /// `--slow` delays the measurements of a server that is `ours`.
    pub fn new(client: Client, ours: bool) -> Self {
        Self { client, ours }
    }

    fn start_clock(&self, injected_ms: usize) -> Instant {
        let begin = Instant::now();
        if self.ours {
            slow::spin(Duration::from_millis(injected_ms as u64));
        }
        begin
    }

    async fn open(
        &self,
        method: &str,
        path: &str,
        [content, accept]: [&str; 2],
        body: Vec<u8>,
    ) -> Result<Body> {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", content)
            .header("accept", accept);
        let (head, body) = self
            .client
            .send(request.body(body.into())?)
            .await?
            .into_parts();
        if !head.status.is_success() {
            bail!("{method} {path}: {:?}", body.collect_bytes().await?);
        }
        Ok(body)
    }

    async fn send(
        &self,
        method: &str,
        path: &str,
        media: [&str; 2],
        body: Vec<u8>,
    ) -> Result<Vec<u8>> {
        Ok(self
            .open(method, path, media, body)
            .await?
            .collect_bytes()
            .await?
            .into())
    }

    /// Creates or updates Deployments, and returns how many per second.
    #[allow(clippy::cast_precision_loss, reason = "a thousand objects")]
    pub async fn write(
        &self,
        prefix: &str,
        count: usize,
        media: &'static str,
        update: bool,
    ) -> Result<f64> {
        let requests = stream::iter(0..count).map(async |number| {
            let name = format!("{prefix}-{number}");
            let mut object = fixtures::manifest(&name, "default");
            object["spec"]["replicas"] = json!(u8::from(update));
            let (method, path) = if update {
                ("PUT", format!("{DEPLOYMENTS}/{name}"))
            } else {
                ("POST", DEPLOYMENTS.to_owned())
            };
            // A dry run encodes the body, as a client's own types would.
            let body = self
                .send(
                    method,
                    &format!("{path}?dryRun=All"),
                    [JSON, media],
                    object.to_string().into(),
                )
                .await?;
            anyhow::Ok((method, path, body))
        });
        let requests: Vec<_> = requests.buffered(CONCURRENCY).try_collect().await?;
        let begin = self.start_clock(count);
        // On tasks of their own, requests do not hop between this thread and the workers.
        let senders = requests.chunks(count.div_ceil(CONCURRENCY)).map(|share| {
            let (load, share) = (self.clone(), share.to_vec());
            tokio::spawn(async move {
                for (method, path, body) in share {
                    load.send(method, &path, [media; 2], body).await?;
                }
                anyhow::Ok(())
            })
        });
        for sent in try_join_all(senders).await? {
            sent?;
        }
        Ok(count as f64 / begin.elapsed().as_secs_f64())
    }

    /// Creates ManifestWorks.
    pub async fn fill(&self, numbers: Range<usize>) -> Result<()> {
        let work =
            json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"name": "@", "labels": {"app": "web"}},
            "spec": fixtures::work_spec("web", "default")})
            .to_string();
        stream::iter(numbers)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENCY, async |number| {
                self.send(
                    "POST",
                    WORKS,
                    [JSON; 2],
                    work.replacen('@', &format!("work-{number}"), 1).into(),
                )
                .await
                .map(drop)
            })
            .await
    }

    /// Gets a work, and returns the size of its JSON.
    pub async fn work_bytes(&self) -> Result<usize> {
        Ok(self
            .send("GET", &format!("{WORKS}/work-0"), [JSON; 2], Vec::new())
            .await?
            .len())
    }

    /// Waits until a watch of the works delivers an event.
    pub async fn until_watchable(&self) -> Result<()> {
        let path = format!("{WORKS}?watch=true&fieldSelector=metadata.name=work-0");
        servers::until(Duration::from_secs(300), "a watch of works", async || {
            let Ok(mut body) = self.open("GET", &path, [JSON; 2], Vec::new()).await else {
                return Ok(false);
            };
            let event = body.frame().await.transpose()?;
            let event = event.and_then(|frame| frame.into_data().ok());
            Ok(event.is_some_and(|event| event.starts_with(br#"{"type":"ADDED""#)))
        })
        .await
    }

    /// Lists the works in pages of `limit`, and returns the milliseconds until the last byte.
    pub async fn list(&self, accept: &str, limit: usize, expected: usize) -> Result<f64> {
        const ITEM: &[u8] = br#""name":"work-"#;
        /// The continue token is within this many bytes of one end of a page.
        const EDGE: usize = 1024;
        let (begin, mut token, mut items) = (self.start_clock(expected / 10), String::new(), 0);
        loop {
            let mut body = self
                .open(
                    "GET",
                    &format!("{WORKS}?limit={limit}&continue={token}"),
                    [JSON, accept],
                    Vec::new(),
                )
                .await?
                .into_data_stream();
            let (mut head, mut tail) = (Vec::new(), Vec::new());
            while let Some(chunk) = body.try_next().await? {
                head.extend(chunk.iter().take(EDGE - head.len()));
                let unread = tail.len().saturating_sub(ITEM.len() - 1);
                tail.extend_from_slice(&chunk);
                items += memmem::find_iter(&tail[unread..], ITEM).count();
                tail.drain(..tail.len().saturating_sub(EDGE));
            }
            let edges = String::from_utf8([head, tail].concat())?;
            let rest = edges.split_once(r#""continue":""#).unwrap_or_default().1;
            rest.split_once('"')
                .unwrap_or_default()
                .0
                .clone_into(&mut token);
            if token.is_empty() {
                ensure!(items == expected, "{items} works instead of {expected}");
                return Ok(millis(begin.elapsed()));
            }
        }
    }

    /// Returns the 99th percentile of the milliseconds from a patch until all watchers have it.
    pub async fn watch(&self, watchers: usize, round: usize) -> Result<f64> {
        async fn event(body: &mut Body) -> Result<()> {
            while !body
                .frame()
                .await
                .context("the watch ended")??
                .data_ref()
                .is_some_and(|data| data.ends_with(b"\n"))
            {}
            Ok(())
        }
        let (all, one) = (
            format!("{WORKS}?watch=true&fieldSelector=metadata.name=work-1"),
            format!("{WORKS}/work-1"),
        );
        let open = stream::iter(0..watchers).map(|_| self.open("GET", &all, [JSON; 2], Vec::new()));
        let mut bodies: Vec<_> = open.buffered(CONCURRENCY).try_collect().await?;
        try_join_all(bodies.iter_mut().map(event)).await?;
        let mut times = Vec::new();
        for change in 0..CHANGES {
            let patch = json!({"metadata": {"labels": {"change": format!("{round}-{change}")}}});
            let begin = self.start_clock(50);
            let seen = async {
                try_join_all(bodies.iter_mut().map(event))
                    .await
                    .map(|_| begin.elapsed())
            };
            let sent = self.send(
                "PATCH",
                &one,
                ["application/merge-patch+json", JSON],
                patch.to_string().into(),
            );
            times.push(millis(tokio::try_join!(seen, sent)?.0));
        }
        Ok(percentile(&times, 0.99))
    }

    /// Returns kube-apiserver's resident memory.
    pub async fn resident_bytes(&self) -> Result<f64> {
        let text = String::from_utf8(
            self.send("GET", "/metrics", ["text/plain"; 2], Vec::new())
                .await?,
        )?;
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix("process_resident_memory_bytes "));
        Ok(value.context("no memory metric")?.parse()?)
    }
}
