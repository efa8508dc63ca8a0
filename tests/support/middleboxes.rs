//! What stands between a client and its server in real networks: tinyproxy, nginx, HAProxy and PgBouncer.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Result;
use muster_pki::Authority;
use tokio::net::TcpStream;

use super::parts::Part;
use super::ports::on_free_ports;
use super::postgres::{PASSWORD, Postgres};
use super::process::Process;
use super::world::Servers;

/// An address of this machine that is not loopback, and so is not exempt from proxies.
pub(crate) const REMOTE: &str = "0.0.0.0";
/// The login that the proxy demands.
pub(crate) const PROXY_LOGIN: &str = "ann:yellow-canary-of-the-proxy";

/// One of those programs, on a port of loopback.
#[derive(Debug)]
pub(crate) struct Middlebox {
    _process: Process,
    pub(crate) port: u16,
    log: PathBuf,
}

impl Middlebox {
    /// Runs a program with the path of `config` after its `flags`. `PORT` there stands for a free port.
    async fn start(program: &Path, flags: &[&str], dir: &Path, config: &str) -> Result<Self> {
        on_free_ports(|[port]| async move {
            let (file, log) = (
                dir.join(format!("{port}.conf")),
                dir.join(format!("{port}.log")),
            );
            std::fs::write(&file, config.replace("PORT", &port.to_string()))?;
            let args = flags.iter().map(OsString::from).chain([file.into()]);
            let listens =
                || async move { Ok(TcpStream::connect(("127.0.0.1", port)).await.map(drop)?) };
            let args: Vec<_> = args.collect();
            let (process, ()) =
                Process::start("a middlebox", program, &args, &log, listens).await?;
            Ok(Self {
                _process: process,
                port,
                log,
            })
        })
        .await
    }

    /// Starts an HTTP proxy that demands [`PROXY_LOGIN`], and logs each request.
    pub(crate) async fn proxy(servers: &Servers, dir: &Path) -> Result<Self> {
        let login = PROXY_LOGIN.replace(':', " ");
        let config = format!("Port PORT\nListen 127.0.0.1\nLogLevel Connect\nBasicAuth {login}\n");
        Self::start(&servers.part(Part::Tinyproxy)?, &["-d", "-c"], dir, &config).await
    }

    /// Starts nginx with its defaults, TLS, HTTP/2 and these `directives`. `dir/nginx-ca.pem` verifies it.
    pub(crate) async fn nginx(servers: &Servers, dir: &Path, directives: &str) -> Result<Self> {
        let (ca, pair) = (dir.join("nginx-ca.pem"), dir.join("nginx.pem"));
        if !ca.exists() {
            let authority = Authority::generate()?;
            let names = [REMOTE, "127.0.0.1"].map(str::to_owned);
            let (certificate, key) = authority.issue_server(names.into())?;
            std::fs::write(&ca, authority.pem())?;
            std::fs::write(&pair, certificate + &key.to_pem())?;
        }
        let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let folders = folders
            .map(|it| format!("{it}_temp_path temporary;"))
            .concat();
        let config = format!(
            "daemon off; master_process off; pid PORT.pid; user root; events {{}}
             http {{ {folders} log_format brief '$connection $ssl_alpn_protocol $request $status';
               server {{ listen 127.0.0.1:PORT ssl http2; access_log PORT.log brief;
                 ssl_certificate {0}; ssl_certificate_key {0}; {directives} }} }}",
            pair.display()
        );
        let flags = ["-e", "stderr", "-p", &dir.to_string_lossy(), "-c"];
        Self::start(&servers.part(Part::Nginx)?, &flags, dir, &config).await
    }

    /// Starts HAProxy as a TCP balancer that takes these ports in turn, and checks no health.
    pub(crate) async fn balancer(servers: &Servers, dir: &Path, ports: &[u16]) -> Result<Self> {
        let backends = ports
            .iter()
            .map(|it| format!("  server s{it} 127.0.0.1:{it}\n"));
        let config = format!(
            "listen hubs\n  mode tcp\n  balance roundrobin\n  bind 127.0.0.1:PORT\n{}",
            backends.collect::<Vec<_>>().concat()
        );
        Self::start(&servers.part(Part::Haproxy)?, &["-db", "-f"], dir, &config).await
    }

    /// Starts a pooler for a database in this `pool_mode`.
    pub(crate) async fn pooler(servers: &Servers, database: &Postgres, mode: &str) -> Result<Self> {
        let dir = servers.new_dir(&super::unique_name("pooler"))?;
        // It reads its configuration, and then refuses to stay root.
        let user = if dir.metadata()?.uid() == 0 {
            "user = nobody"
        } else {
            ""
        };
        let config = format!(
            "[databases]\nmuster = host=127.0.0.1 port={} user=muster password={PASSWORD}\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = PORT\nunix_socket_dir =\n\
             auth_type = any\npool_mode = {mode}\n{user}\n",
            database.address().port()
        );
        Self::start(&servers.part(Part::Pgbouncer)?, &[], &dir, &config).await
    }

    /// The URL of a proxy, with its login.
    pub(crate) fn proxy_url(&self) -> String {
        format!("http://{PROXY_LOGIN}@127.0.0.1:{}", self.port)
    }

    /// Returns the lines of its log that have this text.
    pub(crate) fn lines(&self, text: &str) -> Result<Vec<String>> {
        let log = std::fs::read_to_string(&self.log)?;
        let lines = log.lines().filter(|line| line.contains(text));
        Ok(lines.map(str::to_owned).collect())
    }
}
