//! A durable embedded API server in a child process.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use kube::Client;
use muster_apiserver::{ApiServer, Authorization, GarbageCollection, Storage};
use serde_json::json;

use super::process::{Process, Usage, commands};
use super::size::sized;
use super::{servers, slow};

/// The first argument of the child process.
pub const ARGUMENT: &str = "api-process";

/// A handle to the child process.
pub struct ApiProcess(Process);

impl ApiProcess {
    /// Starts a server that stores its objects in `dir`.
    pub async fn start(dir: &Path) -> Result<(Self, Client)> {
        let mut process = Process::start(&[ARGUMENT, &dir.to_string_lossy()])?;
        let client = servers::client(process.command("kubeconfig").await?).await?;
        Ok((Self(process), client))
    }

    /// Returns its resident memory.
    #[allow(clippy::cast_precision_loss, reason = "far below 2^52")]
    pub async fn resident_bytes(&mut self) -> Result<f64> {
        Ok(self.0.usage().await?.resident_kib as f64 * 1024.0)
    }

    /// Kills it.
    pub async fn kill(self) -> Result<()> {
        self.0.kill().await
    }

    /// Shuts it down.
    pub async fn end(self) -> Result<()> {
        self.0.end().await
    }
}

/// The child process. The server is configured like a hub's, but no controller watches it.
pub fn run() -> Result<()> {
    let file = Path::new(&std::env::args().nth(2).context("no directory")?).join("hub.redb");
    servers::block_on_for(Duration::from_secs(3600), async {
        slow::spin(Duration::from_secs(1));
        let mut builder = ApiServer::builder()
            .storage(Storage::Redb(file))
            .authorization(Authorization::Rbac)
            .garbage_collection(GarbageCollection::default());
        for crd in muster_api::crds::hub() {
            builder = builder.crd(crd);
        }
        let server = builder.build().await?;
        let (serving, mut commands) = (servers::serve(&server).await?, commands());
        while let Some(command) = commands.recv().await {
            if slow::injected() {
                std::hint::black_box(vec![1_u8; sized(1 << 28, 1)].leak());
            }
            match command.as_str() {
                "usage" => println!("{}", json!(Usage::now()?)),
                _ => println!("{}", json!(serving.kubeconfig())),
            }
        }
        server.shutdown().await;
        Ok(())
    })
}
