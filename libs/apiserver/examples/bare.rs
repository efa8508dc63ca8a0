//! Serves a bare API with RBAC, like envtest, and prints its kubeconfig:
//! `cargo run -p muster-apiserver --example bare > kubeconfig`.

use std::collections::BTreeMap;

use muster_apiserver::{ApiServer, Authorization, ConnectionLimits, ServeOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = ApiServer::builder()
        .authorization(Authorization::Rbac)
        .build()
        .await?;
    let options = ServeOptions {
        listen: "127.0.0.1:0".parse()?,
        dir: None,
        tokens: BTreeMap::new(),
        limits: ConnectionLimits::default(),
        ..ServeOptions::default()
    };
    let serving = server.serve(options).await?;
    println!("{}", serde_json::to_string(&serving.kubeconfig())?);
    std::future::pending().await
}
