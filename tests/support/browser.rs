//! A headless Chromium, driven over WebDriver.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::parts::{Part, Parts};
use super::ports::on_free_ports;
use super::process::Process;
use super::waiting::{eventually, within};

/// The timeout for a page. It covers a pause between snapshots (30 s), a request's wait for its turn
/// (60 s) and the request itself (60 s).
const LIMIT: Duration = Duration::from_secs(180);
/// The timeout of one command, which may have to start the browser on a busy machine.
const COMMAND_LIMIT: Duration = Duration::from_secs(300);

/// Disables the network, first-run setup, and the sandbox, which containers do not allow.
const FLAGS: [&str; 9] = [
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
];

/// A browser with one window.
#[derive(Debug)]
pub(crate) struct Browser {
    driver: Process,
    port: u16,
    session: String,
}

/// The folder for screenshots, which are kept after the run.
fn screenshots() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("screenshots")
}

impl Browser {
    /// Starts one with its files under `dir`.
    pub(crate) async fn start(parts: &Parts, dir: &Path) -> Result<Self> {
        let program = parts.path(Part::Chromedriver)?;
        let (driver, port) = on_free_ports(|[port]| async move {
            let args = [format!("--port={port}").into()];
            let log = dir.join("chromedriver.log");
            let ready = || async move {
                let status = request(port, "GET", "/status", "").await?;
                ensure!(status["ready"] == true, "{status}");
                Ok(())
            };
            let (driver, ()) = Process::start("chromedriver", program, &args, &log, ready).await?;
            Ok((driver, port))
        })
        .await?;
        let profile = format!("--user-data-dir={}", dir.join("profile").display());
        let size = "--window-size=1280,1600".to_owned();
        let flags = FLAGS.map(str::to_owned).into_iter().chain([profile, size]);
        let wanted = json!({"capabilities": {"alwaysMatch": {
            "browserName": "chrome",
            "acceptInsecureCerts": true,
            "goog:chromeOptions": {"args": flags.collect::<Vec<_>>()},
            "goog:loggingPrefs": {"browser": "ALL"},
        }}});
        let session = post(port, "/session", &wanted).await?;
        let session = session["sessionId"].as_str().context("no session")?;
        Ok(Self {
            driver,
            port,
            session: session.to_owned(),
        })
    }

    async fn command(&self, path: &str, body: &Value) -> Result<Value> {
        let path = format!("/session/{}{path}", self.session);
        post(self.port, &path, body).await
    }

    pub(crate) async fn open(&self, url: &str) -> Result<()> {
        self.command("/url", &json!({"url": url})).await?;
        Ok(())
    }

    /// Runs a script and returns its result.
    pub(crate) async fn run(&self, script: &str) -> Result<Value> {
        let body = json!({"script": script, "args": []});
        self.command("/execute/sync", &body).await
    }

    /// Waits until the result of a script satisfies `wanted`.
    pub(crate) async fn shows(
        &self,
        what: &str,
        script: &str,
        wanted: impl Fn(&str) -> bool,
    ) -> Result<String> {
        eventually(LIMIT, &format!("the page to show {what}"), || async {
            let value = self.run(script).await?;
            let text = value.as_str().context("no text")?.to_owned();
            ensure!(wanted(&text), "{text}");
            Ok(text)
        })
        .await
    }

    /// Presses keys, given by WebDriver's codes, one after the other.
    pub(crate) async fn press(&self, keys: &str) -> Result<()> {
        let stroke = |key| ["keyDown", "keyUp"].map(|type_| json!({"type": type_, "value": key}));
        let strokes: Vec<_> = keys.chars().flat_map(stroke).collect();
        let keyboard = json!({"type": "key", "id": "keyboard", "actions": strokes});
        self.command("/actions", &json!({"actions": [keyboard]}))
            .await?;
        Ok(())
    }

    /// Sets the preferred colour scheme.
    pub(crate) async fn prefers(&self, scheme: &str) -> Result<()> {
        let feature = json!({"name": "prefers-color-scheme", "value": scheme});
        let media = json!({"cmd": "Emulation.setEmulatedMedia", "params": {"features": [feature]}});
        self.command("/goog/cdp/execute", &media).await?;
        Ok(())
    }

    pub(crate) async fn resize(&self, width: u32, height: u32) -> Result<()> {
        let size =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        let metrics = json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": size});
        self.command("/goog/cdp/execute", &metrics).await?;
        Ok(())
    }

    /// Returns script errors and policy violations.
    pub(crate) async fn complaints(&self) -> Result<Vec<String>> {
        let log = self.command("/se/log", &json!({"type": "browser"})).await?;
        let lines = log.as_array().into_iter().flatten();
        let texts = lines.filter_map(|line| line["message"].as_str().map(str::to_owned));
        Ok(texts.collect())
    }

    /// Writes a picture of the page, and returns its size in bytes.
    pub(crate) async fn screenshot(&self, name: &str) -> Result<usize> {
        let path = format!("/session/{}/screenshot", self.session);
        let answer = request(self.port, "GET", &path, "").await?;
        let picture = answer.as_str().context("no picture")?;
        let picture = base64::engine::general_purpose::STANDARD.decode(picture)?;
        std::fs::create_dir_all(screenshots())?;
        std::fs::write(screenshots().join(format!("{name}.png")), &picture)?;
        Ok(picture.len())
    }

    /// Ends the browser and its driver.
    pub(crate) async fn close(self) -> Result<()> {
        let path = format!("/session/{}", self.session);
        request(self.port, "DELETE", &path, "").await?;
        self.driver.kill().await
    }
}

async fn post(port: u16, path: &str, body: &Value) -> Result<Value> {
    request(port, "POST", path, &body.to_string()).await
}

async fn request(port: u16, method: &str, path: &str, body: &str) -> Result<Value> {
    let what = format!("chromedriver to answer {method} {path} {body}");
    within(COMMAND_LIMIT, &what, exchange(port, method, path, body)).await?
}

async fn exchange(port: u16, method: &str, path: &str, body: &str) -> Result<Value> {
    let mut connection = TcpStream::connect(("127.0.0.1", port)).await?;
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    connection.write_all(head.as_bytes()).await?;
    connection.write_all(body.as_bytes()).await?;
    // The driver keeps connections open, whatever it is asked for.
    let mut connection = BufReader::new(connection);
    let (mut status, mut length) = (String::new(), None);
    connection.read_line(&mut status).await?;
    loop {
        let mut line = String::new();
        connection.read_line(&mut line).await?;
        let Some((name, value)) = line.split_once(':') else {
            break;
        };
        if name.eq_ignore_ascii_case("content-length") {
            length = Some(value.trim().parse()?);
        }
    }
    let mut body = vec![0; length.context("an answer without a length")?];
    connection.read_exact(&mut body).await?;
    let mut body: Value = serde_json::from_slice(&body)?;
    ensure!(
        status.starts_with("HTTP/1.1 200"),
        "{method} {path}: {body}"
    );
    Ok(body["value"].take())
}
