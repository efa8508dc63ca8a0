//! What encryption costs the writes of a store.
//!
//! Rounds with and without a key alternate. In each, an empty store gets works, and a status for each.

use std::time::Duration;

use anyhow::Result;

use super::stores::{ENCRYPTED, FIRST, STORE};
use crate::support::figure::{Figure, Report};
use crate::support::process::Process;
use crate::support::rounds::{Ratio, median};
use crate::support::servers;
use crate::support::size::sized;
use crate::tests_support::parts::{MissingPart, Parts};
use crate::tests_support::postgres::Postgres;

const ROUNDS: usize = sized(5, 1);

pub(crate) fn run() -> Result<()> {
    servers::block_on_for(Duration::from_secs(900), async {
        let mut report = Report::start();
        report.add(measure("a file", None).await?);
        match Postgres::start(&Parts::find()?, true).await {
            Err(error) if error.is::<MissingPart>() => eprintln!("skipped PostgreSQL: {error}"),
            database => report.add(measure("PostgreSQL", Some(&database?)).await?),
        }
        Ok(())
    })
}

async fn measure(place: &str, database: Option<&Postgres>) -> Result<Figure> {
    let (mut plain, mut encrypted) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        plain.push(rate(database, None).await?);
        encrypted.push(rate(database, Some(ENCRYPTED)).await?);
    }
    let ratio = Ratio::of(&encrypted, &plain);
    let name = format!("encrypted writes, {FIRST} works in {place}");
    let figure = Figure::of_rounds(name, &encrypted, "1/s");
    Ok(figure.in_rounds(median(&plain), "without a key", ratio))
}

/// Returns writes a second.
#[allow(clippy::cast_precision_loss, reason = "no bench counts to 2^52")]
async fn rate(database: Option<&Postgres>, flag: Option<&str>) -> Result<f64> {
    let dir = tempfile::tempdir()?;
    let storage = match database {
        Some(database) => {
            database
                .sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public AUTHORIZATION muster")
                .await?;
            database.sql("CHECKPOINT").await?;
            let url = format!("postgres://muster@{}/muster", database.address());
            vec![url, database.password_file().display().to_string()]
        }
        None => vec![dir.path().join("works.redb").display().to_string()],
    };
    let arguments = std::iter::once(STORE).chain(storage.iter().map(String::as_str));
    let mut store = Process::start(&arguments.chain(flag).collect::<Vec<_>>())?;
    store.answer::<f64>().await?;
    let seconds: f64 = store.command("begin").await?;
    store.end().await?;
    Ok(2.0 * FIRST as f64 / seconds)
}
