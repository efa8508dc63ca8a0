//! What 100,000 works cost in a file and in PostgreSQL.
//!
//! The store runs in its own process, and is used through the Kubernetes client that a controller
//! has. Every write is validated, gets its managed fields and is synced. The baseline sends the same
//! bytes to a table of the same server, one row for each statement, over 16 connections.
//!
//! The memory for each work is the slope between two starts: with a fifth of the works, and with all.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use kube::api::{ListParams, Patch, PatchParams, PostParams, Request, WatchParams};
use kube::{Api, Client};
use muster_api::work::RawManifestWork;
use muster_apiserver::{Keyring, Postgres, Storage};
use muster_kubeclient::list_each;
use muster_workclient::work_store;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::support::figure::{Figure, Report};
use crate::support::machine::{millis, resident_kib};
use crate::support::process::{Process, commands};
use crate::support::rounds::percentile;
use crate::support::size::sized;
use crate::support::{fixtures, servers, slow};
use crate::tests_support::parts::{MissingPart, Parts};
use crate::tests_support::postgres::Postgres as Server;

/// The argument of the store's process.
pub(crate) const STORE: &str = "store-process";
/// Its last argument, if it has a key.
pub(crate) const ENCRYPTED: &str = "encrypted";

const WORKS: usize = sized(100_000, 200);
/// The works that are there before the timed writes.
pub(crate) const FIRST: usize = WORKS / 5;
const IN_CLUSTER: usize = 100;
/// The writes whose way to a watch is timed, one after the other.
const SAMPLES: usize = sized(1000, 20);
/// The requests in flight, and the connections of the baseline.
const CONCURRENCY: usize = 256;
const CONNECTIONS: usize = 16;
const LIMIT: Duration = Duration::from_secs(900);

pub(crate) fn run() -> Result<()> {
    servers::block_on_for(LIMIT, async {
        let (mut report, dir) = (Report::start(), tempfile::tempdir()?);
        let file = dir.path().join("works.redb").display().to_string();
        let database = match Server::start(&Parts::find()?, true).await {
            Err(error) if error.is::<MissingPart>() => {
                eprintln!("skipped PostgreSQL and the baseline: {error}");
                return measure(&mut report, "a file", &[&file], None).await;
            }
            database => database?,
        };
        let bare = Some(bare(&database).await?);
        measure(&mut report, "a file", &[&file], bare).await?;
        let url = format!("postgres://muster@{}/muster", database.address());
        let password = database.password_file().display().to_string();
        measure(&mut report, "PostgreSQL", &[&url, &password], bare).await
    })
}

/// `bare` has the rates of inserts and updates.
#[allow(clippy::cast_precision_loss, reason = "no bench counts to 2^52")]
async fn measure(
    report: &mut Report,
    place: &str,
    storage: &[&str],
    bare: Option<[f64; 2]>,
) -> Result<()> {
    let figure = |what: &str, value, unit| {
        Figure::new(format!("{what}, {WORKS} works in {place}"), value, unit)
    };
    let arguments = [&[STORE], storage].concat();
    let restart = async |mut old: Process| {
        old.command::<f64>("close").await?;
        old.end().await?;
        let mut store = Process::start(&arguments)?;
        store.answer::<f64>().await?;
        let bytes: f64 = store.command("memory").await?;
        anyhow::Ok((store, bytes))
    };
    let mut store = Process::start(&arguments)?;
    store.answer::<f64>().await?;
    store.command::<f64>("begin").await?;
    let (mut store, few) = restart(store).await?;
    for (index, (command, statement)) in [("create", "INSERT"), ("report", "UPDATE")]
        .into_iter()
        .enumerate()
    {
        let rate = (WORKS - FIRST) as f64 / store.command::<f64>(command).await?;
        let figure = figure(["creates", "status updates"][index], rate, "1/s");
        report.add(match bare {
            Some(bare) => {
                figure.above(bare[index], format!("a bare {statement} of the same bytes"))
            }
            None => figure,
        });
    }
    store.kill().await?;

    let mut store = Process::start(&arguments)?;
    report.add(figure("restart after a kill", store.answer().await?, "s"));
    let (mut store, all) = restart(store).await?;
    let bytes = (all - few) / (WORKS - FIRST) as f64;
    let memory = figure("memory for each work with its status", bytes, "B");
    report.add(
        memory.params(json!({"json_bytes": json(0, true)?.len(), "resident_bytes": [few, all]})),
    );
    report.add(figure("list in pages", store.command("list").await?, "s"));
    let to = if storage.len() > 1 {
        "a watch at another hub"
    } else {
        "a watch"
    };
    report.add(figure(
        &format!("from a write to {to}, p99"),
        store.command("watch").await?,
        "ms",
    ));
    store.end().await
}

fn names(number: usize) -> (String, String) {
    (
        format!("c{}", number / IN_CLUSTER),
        format!("work-{}", number % IN_CLUSTER),
    )
}

fn json(number: usize, has_status: bool) -> Result<Vec<u8>> {
    let (cluster, name) = names(number);
    let mut work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"namespace": cluster, "name": name}, "spec": fixtures::work_spec(&name, "shop")});
    if has_status {
        work["status"] = fixtures::event_status(1);
    }
    Ok(serde_json::to_vec(&work)?)
}

/// Returns inserts and updates a second.
#[allow(clippy::cast_precision_loss, reason = "no bench counts to 2^52")]
async fn bare(database: &Server) -> Result<[f64; 2]> {
    database
        .sql("CREATE TABLE bare (cluster text, name text, work bytea, PRIMARY KEY (cluster, name))")
        .await?;
    let clients = try_join_all((0..CONNECTIONS).map(|_| database.connect("muster"))).await?;
    let rate = async |sql: &str, has_status| -> Result<f64> {
        let began = Instant::now();
        let writers = clients.iter().enumerate().map(async |(first, client)| {
            let statement = client.prepare(sql).await?;
            for number in (first..WORKS).step_by(CONNECTIONS) {
                let (cluster, name) = names(number);
                client
                    .execute(&statement, &[&cluster, &name, &json(number, has_status)?])
                    .await?;
            }
            anyhow::Ok(())
        });
        try_join_all(writers).await?;
        Ok(WORKS as f64 / began.elapsed().as_secs_f64())
    };
    let inserts = rate("INSERT INTO bare VALUES ($1, $2, $3)", false).await?;
    let updates = rate(
        "UPDATE bare SET work = $3 WHERE (cluster, name) = ($1, $2)",
        true,
    )
    .await?;
    database.sql("DROP TABLE bare").await?;
    database.sql("CHECKPOINT").await?;
    Ok([inserts, updates])
}

/// The store's process. It prints the seconds of its start, and then one number for each command.
#[allow(clippy::cast_precision_loss, reason = "memory of a process")]
pub(crate) fn run_store() -> Result<()> {
    let mut arguments: Vec<_> = std::env::args().skip(2).collect();
    let keys = match arguments.pop_if(|it| it == ENCRYPTED) {
        Some(_) => Keyring::parse(&"5a".repeat(32))?,
        None => Keyring::NONE,
    };
    let storage = match &*arguments {
        [file] => Storage::Redb(file.into()),
        [url, password] => {
            let mut database = Postgres::new(url)?;
            database.password_file = Some(password.into());
            Storage::Postgres(database)
        }
        _ => bail!("no storage in {arguments:?}"),
    };
    servers::block_on_for(LIMIT, async {
        let began = Instant::now();
        let server = work_store(storage.clone()).encryption(keys).build().await?;
        let client = server.client();
        println!("{}", began.elapsed().as_secs_f64());
        let mut commands = commands();
        while let Some(command) = commands.recv().await {
            let began = Instant::now();
            slow::spin(Duration::from_millis(100));
            let seconds = |()| began.elapsed().as_secs_f64();
            let answer = match &*command {
                "memory" => resident_kib()? as f64 * 1024.0,
                "begin" => {
                    write_all(&client, 0..FIRST, false).await?;
                    write_all(&client, 0..FIRST, true).await.map(seconds)?
                }
                "create" => write_all(&client, FIRST..WORKS, false).await.map(seconds)?,
                "report" => write_all(&client, FIRST..WORKS, true).await.map(seconds)?,
                "close" => {
                    server.clone().shutdown().await;
                    seconds(())
                }
                "list" => list(client.clone()).await.map(seconds)?,
                _ if storage.is_shared() => {
                    let other = work_store(storage.clone()).build().await?.client();
                    watch(&client, other).await?
                }
                _ => watch(&client, client.clone()).await?,
            };
            println!("{answer}");
        }
        Ok(())
    })
}

async fn write(client: Client, number: usize, status: Option<Value>) -> Result<()> {
    let (cluster, name) = names(number);
    let works =
        Request::new(Api::<RawManifestWork>::namespaced(client.clone(), &cluster).resource_url());
    let request = match status {
        None => works.create(&PostParams::default(), json(number, false)?),
        Some(status) => {
            let patch = Patch::Merge(json!({"status": status}));
            works.patch_subresource("status", &name, &PatchParams::default(), &patch)
        }
    };
    client.request_text(request?).await?;
    Ok(())
}

async fn write_all(client: &Client, works: Range<usize>, has_status: bool) -> Result<()> {
    let writes = stream::iter(works).map(async |number| {
        let status = has_status.then(|| fixtures::event_status(1));
        tokio::spawn(write(client.clone(), number, status)).await?
    });
    writes.buffer_unordered(CONCURRENCY).try_collect().await
}

async fn list(client: Client) -> Result<()> {
    let (works, mut count) = (Api::<RawManifestWork>::all(client), 0);
    list_each(&works, &ListParams::default(), |work| {
        count += usize::from(work.status.is_some());
    })
    .await?;
    ensure!(count == WORKS, "{count} of {WORKS} works have a status");
    Ok(())
}

/// Returns the 99th percentile, in milliseconds.
async fn watch(writer: &Client, watcher: Client) -> Result<f64> {
    let works = Api::<RawManifestWork>::all(watcher);
    let version = works
        .list(&ListParams::default().limit(1))
        .await?
        .metadata
        .resource_version;
    let events = works
        .watch(&WatchParams::default(), &version.unwrap_or_default())
        .await?;
    let (mut events, mut times) = (std::pin::pin!(events), Vec::new());
    for number in 0..SAMPLES {
        let began = Instant::now();
        let seen = async {
            events
                .try_next()
                .await?
                .context("the watch has ended")
                .map(|_| began.elapsed())
        };
        let ((), took) = tokio::try_join!(
            write(writer.clone(), number, Some(fixtures::event_status(2))),
            seen
        )?;
        times.push(millis(took));
    }
    Ok(percentile(&times, 0.99))
}
