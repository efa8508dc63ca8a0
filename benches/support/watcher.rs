//! Watches Deployments in a separate process with kube alone, as a baseline.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use futures::StreamExt;
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{DynamicObject, ListParams, WatchEvent, WatchParams};
use kube::config::Kubeconfig;
use kube::core::{ApiResource, Request};
use kube::{Api, Client};
use serde_json::Value;
use tokio::sync::watch;

use super::agent::KUBECONFIGS;
use super::process::{self, Process, Usage};
use super::servers;

/// The program's argument that makes it a watcher.
pub const ARGUMENT: &str = "watcher";

/// How long it may take until something was seen.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Name of the n-th Deployment of a namespace.
pub fn object_name(number: usize) -> String {
    format!("web-{number:04}")
}

/// Runs it: `watcher FOLDER`. Obeys `watch NAMESPACE`, `seen COUNT` and `usage`.
pub fn run() -> Result<()> {
    let mut arguments = std::env::args().skip_while(|arg| arg != ARGUMENT).skip(1);
    let dir = PathBuf::from(arguments.next().context("no folder with kubeconfigs")?);
    servers::block_on(serve_commands(&dir))
}

async fn serve_commands(dir: &Path) -> Result<()> {
    let [_, spoke] = KUBECONFIGS.map(|name| dir.join(name));
    let client = servers::spoke_client(Kubeconfig::read_from(spoke)?).await?;
    let (seen, mut seen_so_far) = watch::channel(0);
    let mut commands = process::commands();
    while let Some(command) = commands.recv().await {
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["watch", namespace] => values(client.clone(), namespace, seen.clone()).await?,
            ["seen", count] => {
                let count: usize = count.parse()?;
                let all = seen_so_far.wait_for(|seen| *seen >= count);
                let waited = tokio::time::timeout(WAIT_TIMEOUT, all).await;
                waited.map(|seen| seen.map(drop)).with_context(|| {
                    format!("the watcher has not seen {count} in {WAIT_TIMEOUT:?}")
                })??;
            }
            ["usage"] => {}
            _ => bail!("odd command: {command}"),
        }
        println!("{}", serde_json::to_string(&Usage::now()?)?);
    }
    Ok(())
}

async fn values(client: Client, namespace: &str, seen: watch::Sender<usize>) -> Result<()> {
    let resource = ApiResource::erase::<Deployment>(&());
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &resource);
    let version = api.list(&ListParams::default().limit(1)).await?.metadata;
    let version = version.resource_version.context("a list has a version")?;
    let request = Request::new(api.resource_url());
    let request = request.watch(&WatchParams::default(), &version)?;
    let events = client.request_events::<Value>(request).await?;
    let mut events = Box::pin(events);
    tokio::spawn(async move {
        while let Some(event) = events.next().await {
            match event {
                Ok(WatchEvent::Modified(value)) => {
                    std::hint::black_box(value);
                    seen.send_modify(|seen| *seen += 1);
                }
                Ok(_) => {}
                Err(error) => eprintln!("watch: {error}"),
            }
        }
    });
    Ok(())
}

/// A handle to the child process.
pub struct Watcher {
    process: Process,
    seen: usize,
}

impl Watcher {
    /// Starts it with the kubeconfigs in `dir`.
    pub fn start(dir: &Path) -> Result<Self> {
        let dir = dir.to_str().context("an odd folder for temporary files")?;
        Ok(Self {
            process: Process::start(&[ARGUMENT, dir])?,
            seen: 0,
        })
    }

    /// Begins to watch one more namespace.
    pub async fn watch(&mut self, namespace: &str) -> Result<Usage> {
        self.process.command(&format!("watch {namespace}")).await
    }

    /// Waits until it has seen so many more states of objects.
    pub async fn sees(&mut self, more: usize) -> Result<Usage> {
        self.seen += more;
        self.process.command(&format!("seen {}", self.seen)).await
    }

    /// Returns its current usage.
    pub async fn usage(&mut self) -> Result<Usage> {
        self.process.usage().await
    }
}
