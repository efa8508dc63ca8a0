//! PostgreSQL as providers offer it: their connection strings, poolers and failovers.

use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use muster_apiserver::{ApiServer, ServeOptions, Storage};
use muster_pki::{Authority, Key, SigningRequest, Subject};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::process::Command;

use crate::support::live::LIMIT;
use crate::support::middleboxes::Middlebox;
use crate::support::parts::Part;
use crate::support::postgres::{PASSWORD, Postgres};
use crate::support::{Rest, Servers, Story, eventually};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

pub(super) fn stories() -> Vec<Story> {
    once![
        muster_connects_as_psql_does,
        a_host_that_hangs_is_skipped_and_a_demoted_one_is_left,
        a_pooler_must_keep_sessions,
    ]
}

/// Returns a server on a database, or the error of its first attempt.
async fn connect(url: &str) -> Result<Result<ApiServer, String>> {
    let database = match muster_apiserver::Postgres::new(url) {
        Ok(database) => database,
        Err(error) => return Ok(Err(error.to_string())),
    };
    let builder = ApiServer::builder().storage(Storage::Postgres(database));
    let server = Box::pin(builder.build()).await?;
    let failure = server.storage_failure().context("no storage")?;
    let failure = eventually(LIMIT, "the first attempt to end", || async {
        let failure = failure.borrow().clone();
        ensure!(failure.is_some() || server.is_ready());
        Ok(failure)
    });
    let Some(error) = failure.await? else {
        return Ok(Ok(server));
    };
    server.shutdown().await;
    Ok(Err(error))
}

/// Makes a database offer TLS for the name `localhost`, and demand a certificate of the user `card`.
/// Returns the folder with `ca`, `other`, `card.crt` and `card.key`.
async fn with_tls(servers: &Servers, database: &Postgres) -> Result<String> {
    let (dir, ca, key) = (
        servers.new_dir("libpq")?,
        Authority::generate()?,
        Key::generate()?,
    );
    let subject = Subject {
        common_name: "card".to_owned(),
        ..Subject::default()
    };
    let request = SigningRequest::parse(SigningRequest::create(&subject, &key)?.as_bytes())?;
    let (now, hour) = (Timestamp::now(), SignedDuration::from_hours(1));
    std::fs::write(
        dir.join("card.crt"),
        ca.issue(&request, now - hour..now + hour)?,
    )?;
    std::fs::write(dir.join("card.key"), key.to_pem())?;
    std::fs::set_permissions(dir.join("card.key"), std::fs::Permissions::from_mode(0o600))?;
    std::fs::write(dir.join("ca"), ca.pem())?;
    std::fs::write(dir.join("other"), Authority::generate()?.pem())?;
    let (certificate, key) = ca.issue_server(vec!["localhost".to_owned()])?;
    database.write("server.crt", &certificate)?;
    database.write("server.key", &key.to_pem())?;
    database.write("ca.crt", ca.pem())?;
    let access = "hostssl all card all cert\nhost all card all reject\nhost all all all trust\n";
    database.write("pg_hba.conf", access)?;
    for statement in [
        "CREATE USER card IN ROLE muster",
        "ALTER SYSTEM SET ssl = on",
        "ALTER SYSTEM SET ssl_ca_file = 'ca.crt'",
        "SELECT pg_reload_conf()",
    ] {
        database.sql(statement).await?;
    }
    database.returns("SHOW ssl", "on").await?;
    Ok(dir.display().to_string())
}

async fn muster_connects_as_psql_does(servers: Arc<Servers>) -> Result<()> {
    const ENCRYPTED: Option<&str> = Some("t");
    let (psql, database) = (
        servers.part(Part::Postgres)?.join("psql"),
        servers.postgres().await?,
    );
    let (dir, port) = (
        with_tls(&servers, &database).await?,
        database.address().port(),
    );
    for (number, (text, expected)) in [
        ("muster@IP?sslmode=disable", Some("f")),
        ("muster@IP?sslmode=prefer", ENCRYPTED),
        ("muster@IP?sslmode=require", ENCRYPTED),
        ("muster@IP?ssl=true&gssencmode=disable", ENCRYPTED),
        ("muster@IP?sslmode=require&sslrootcert=DIR/ca", ENCRYPTED),
        ("muster@IP?sslmode=require&sslrootcert=DIR/other", None),
        ("muster@IP?sslmode=verify-ca", None),
        ("muster@IP?sslmode=verify-ca&sslrootcert=DIR/ca", ENCRYPTED),
        ("muster@IP?sslmode=verify-ca&sslrootcert=DIR/other", None),
        ("muster@IP?sslmode=verify-full&sslrootcert=DIR/ca", None),
        (
            "muster@NAME?sslmode=verify-full&sslrootcert=DIR/ca",
            ENCRYPTED,
        ),
        (
            "muster@NAME?sslmode=verify-full&sslrootcert=DIR/absent",
            None,
        ),
        (
            "muster@NAME?sslrootcert=DIR/ca&target_session_attrs=primary",
            ENCRYPTED,
        ),
        ("muster@IP?sslmode=maybe", None),
        ("muster@IP?pgbouncer=true", None),
        ("card@IP?sslmode=require", None),
        (
            "card@IP?sslmode=require&sslcert=DIR/card.crt&sslkey=DIR/card.key",
            ENCRYPTED,
        ),
        (
            "user=muster host=localhost port=PORT sslmode=verify-full sslrootcert='DIR/ca'",
            ENCRYPTED,
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let text = text
            .replace("IP", "127.0.0.1:PORT/muster")
            .replace("NAME", "localhost:PORT/muster");
        let text = text.replace("PORT", &port.to_string()).replace("DIR", &dir);
        let url = if text.contains('@') {
            format!("postgresql://{text}&application_name=case{number}")
        } else {
            format!("{text} application_name=case{number}")
        };
        let query = format!(
            "SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) \
             WHERE application_name = 'case{number}'"
        );
        let mut command = Command::new(&psql);
        let output = command
            .args(["-XAtwc", &query, &url])
            .env("HOME", &dir)
            .output()
            .await?;
        let theirs = output.status.success().then(|| output.stdout.trim_ascii());
        ensure!(theirs == expected.map(str::as_bytes), "{url}: {output:?}");
        match (connect(&url).await?, expected) {
            (Ok(server), Some(expected)) => {
                database.returns(&query, expected).await?;
                server.shutdown().await;
            }
            (ours, _) => ensure!(ours.is_err() && expected.is_none(), "{url}: {ours:?}"),
        }
    }
    Ok(())
}

async fn a_host_that_hangs_is_skipped_and_a_demoted_one_is_left(
    servers: Arc<Servers>,
) -> Result<()> {
    let (primary, silent) = (
        servers.postgres().await?,
        TcpListener::bind("127.0.0.1:0").await?,
    );
    let (standby, hangs) = (primary.standby(true).await?, silent.local_addr()?);
    let (first, second) = (primary.address(), standby.address());
    let url =
        |hosts: &str| format!("postgres://muster:{PASSWORD}@{hosts}/muster?connect_timeout=4");
    let error = connect(&url(&format!("{hangs},{second}"))).await?.err();
    let error = error.context("a standby was used")?;
    ensure!(error.contains(&format!("{hangs}: no response")), "{error}");
    ensure!(
        error.contains(&format!("{second}: ")) && !error.contains(PASSWORD),
        "{error}"
    );

    let all = url(&format!("{hangs},{first},{second}"));
    let server = eventually(LIMIT, "a login", || async {
        connect(&all).await?.map_err(anyhow::Error::msg)
    });
    let server = server.await?;
    let serving = server.serve(ServeOptions::default()).await?;
    let mut config = kube::Config::try_from(serving.kubeconfig())?;
    config.default_retry = false;
    let rest = Rest::new(config.try_into()?);
    let map = |name| json!({"metadata": {"name": name}});
    rest.post(MAPS, &map("before")).await?.created()?;
    let position = primary.sql("SELECT pg_current_wal_lsn()").await?;
    let has_all = format!("SELECT pg_last_wal_replay_lsn() >= '{position}'");
    standby.returns(&has_all, "t").await?;
    primary
        .sql("ALTER SYSTEM SET default_transaction_read_only = on")
        .await?;
    primary.sql("SELECT pg_reload_conf()").await?;
    standby.sql("SELECT pg_promote()").await?;

    // Another hub writes to the successor. This one only reads, and must not call that object missing.
    let other = connect(&url(&second.to_string()))
        .await?
        .map_err(anyhow::Error::msg)?;
    Rest::new(other.client())
        .post(MAPS, &map("after"))
        .await?
        .created()?;
    let answer = eventually(LIMIT, "an answer", || async {
        let answer = rest.get(&format!("{MAPS}/after")).await?;
        ensure!(answer.code != 503, "{answer:?}");
        Ok(answer)
    });
    answer.await?.ok()?;
    eventually(LIMIT, "a write", || async {
        rest.post(MAPS, &map("last")).await?.created()
    })
    .await?;
    serving.stop().await;
    other.shutdown().await;
    server.shutdown().await;
    Ok(())
}

async fn a_pooler_must_keep_sessions(servers: Arc<Servers>) -> Result<()> {
    let database = servers.postgres().await?;
    let url = |pooler: &Middlebox| format!("postgres://muster@127.0.0.1:{}/muster", pooler.port);
    let shared = Middlebox::pooler(&servers, &database, "transaction").await?;
    let error = connect(&url(&shared)).await?.err().unwrap_or_default();
    ensure!(
        error.contains("in transaction mode, such as PgBouncer"),
        "{error}"
    );
    let (client, connection) =
        tokio_postgres::connect(&url(&shared), tokio_postgres::NoTls).await?;
    tokio::spawn(connection);
    let unchanged = "DO $$ BEGIN ASSERT current_setting('enable_seqscan') = 'on'; END $$";
    client.batch_execute(unchanged).await?;

    let own = Middlebox::pooler(&servers, &database, "session").await?;
    let server = connect(&url(&own)).await?.map_err(anyhow::Error::msg)?;
    let map = json!({"metadata": {"name": "pooled"}});
    Rest::new(server.client())
        .post(MAPS, &map)
        .await?
        .created()?;
    server.shutdown().await;
    Ok(())
}
