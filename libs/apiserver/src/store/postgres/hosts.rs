//! Finds the host that takes writes.

use std::time::Duration;

use tokio::time::timeout;
use tokio_postgres::config::{Host, TargetSessionAttrs};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Config, SimpleQueryMessage, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::error::PostgresError;

type Stream = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;
type Connection = tokio_postgres::Connection<Socket, Stream>;

/// Logs in at the first host that takes writes, and returns its settings too. The hosts share
/// `limit`, so that one that hangs leaves time for the others.
pub(super) async fn connect(
    all: &Config,
    tls: &MakeRustlsConnect,
    limit: Duration,
) -> Result<(Client, Connection, Config), PostgresError> {
    let hosts = all.get_hosts();
    let share = limit / u32::try_from(hosts.len()).unwrap_or(u32::MAX).max(1);
    let limit = all.get_connect_timeout().copied().unwrap_or(share);
    let mut errors = Vec::new();
    for (index, host) in hosts.iter().enumerate() {
        let one = only(all, index);
        let error = match timeout(limit, one.connect(tls.clone())).await {
            Ok(Ok((client, connection))) => return Ok((client, connection, one)),
            Ok(Err(error)) => error.into(),
            Err(_) => PostgresError::Timeout(limit),
        };
        if hosts.len() == 1 {
            return Err(error);
        }
        errors.push(format!("{}:{}: {error}", name(host), port(all, index)));
    }
    Err(PostgresError::Hosts(errors.join("; ")))
}

pub(super) fn name(host: &Host) -> String {
    match host {
        Host::Tcp(name) => name.clone(),
        Host::Unix(dir) => dir.display().to_string(),
    }
}

fn port(all: &Config, index: usize) -> u16 {
    let ports = all.get_ports();
    ports.get(index).or(ports.first()).copied().unwrap_or(5432)
}

/// Returns the settings for one host. A [`Config`] cannot drop the others.
fn only(all: &Config, index: usize) -> Config {
    let mut one = Config::new();
    match &all.get_hosts()[index] {
        Host::Tcp(name) => one.host(name),
        Host::Unix(dir) => one.host_path(dir),
    };
    macro_rules! copy {
        ($($set:ident = $value:expr),+) => {$(
            if let Some(value) = $value {
                one.$set(value);
            }
        )+};
    }
    copy!(
        hostaddr = all.get_hostaddrs().get(index).copied(),
        user = all.get_user(),
        password = all.get_password(),
        dbname = all.get_dbname(),
        options = all.get_options(),
        application_name = all.get_application_name().or(Some("muster")),
        tcp_user_timeout = all.get_tcp_user_timeout().copied(),
        keepalives_interval = all.get_keepalives_interval(),
        keepalives_retries = all.get_keepalives_retries()
    );
    one.port(port(all, index))
        .ssl_mode(all.get_ssl_mode())
        .ssl_negotiation(all.get_ssl_negotiation())
        .channel_binding(all.get_channel_binding())
        .keepalives(all.get_keepalives())
        .keepalives_idle(all.get_keepalives_idle())
        // A standby may lag behind what clients have seen.
        .target_session_attrs(TargetSessionAttrs::ReadWrite);
    one
}

/// Returns whether a pooler passes the client's backend on to others between transactions. A second
/// login that fails or waits proves nothing.
pub(super) async fn shares_backend(
    client: &Client,
    config: &Config,
    tls: &MakeRustlsConnect,
) -> Result<bool, tokio_postgres::Error> {
    let first = backend(client).await?;
    let other = async {
        let (other, connection) = config.connect(tls.clone()).await.ok()?;
        tokio::spawn(connection);
        backend(&other).await.ok()
    };
    let other = timeout(Duration::from_secs(2), Box::pin(other)).await;
    Ok(other.ok().flatten() == Some(first.clone()) || backend(client).await? != first)
}

async fn backend(client: &Client) -> Result<Option<String>, tokio_postgres::Error> {
    let query = "SELECT pg_backend_pid() || ' ' || pg_postmaster_start_time()";
    let messages = client.simple_query(query).await?;
    Ok(messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    }))
}
