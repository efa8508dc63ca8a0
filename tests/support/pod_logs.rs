//! The kubelet's endpoint for logs, which the API server calls.
//!
//! Each container has three lines, or 20,000 if its pod's name has `chatty`. Each line has markup.

use std::fmt::Write;
use std::sync::Arc;

use anyhow::{Context, Result};
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// Returns the task that serves them.
pub(super) fn serve(listener: TcpListener) -> Result<impl Future<Output = ()>> {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let provider = rustls::crypto::ring::default_provider().into();
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)?;
    let tls = TlsAcceptor::from(Arc::new(config));
    Ok(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(answer(tls.clone(), socket));
        }
    })
}

async fn answer(tls: TlsAcceptor, socket: TcpStream) -> Result<()> {
    let (mut stream, mut head) = (BufReader::new(tls.accept(socket).await?), String::new());
    while stream.read_line(&mut head).await? > "\r\n".len() {}
    let uri = head.split(' ').nth(1).context("no request line")?;
    let parameter = |name| uri.split(['?', '&']).find_map(|it| it.strip_prefix(name));
    let lines: usize = if uri.contains("chatty") { 20_000 } else { 3 };
    let tail = parameter("tailLines=").map_or(Ok(lines), str::parse)?;
    let run = parameter("previous=true").map_or("this", |_| "previous");
    let mut response = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n".to_owned();
    for line in lines.saturating_sub(tail) + 1..=lines {
        writeln!(response, "<b id='evil'>{run} run, line {line}")?;
    }
    stream.write_all(response.as_bytes()).await?;
    Ok(stream.shutdown().await?)
}
