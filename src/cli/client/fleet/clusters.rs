//! `muster clusters`: the members of the fleet and their heartbeats.

use std::process::ExitCode;

use clap::Args;
use jiff::Timestamp;
use muster_apimachinery::age::age;
use muster_membership::roster::{self, Entry};

use crate::daemon;
use muster_ctl::access::HubArgs;
use muster_ctl::clock::hub_time;
use muster_ctl::error::{failed_to, finish};
use muster_ctl::output::{Output, document, print_line};
use muster_ctl::table::table;

const HEADER: [&str; 7] = [
    "NAME",
    "ACCEPTED",
    "JOINED",
    "AVAILABLE",
    "SINCE",
    "LAST SEEN",
    "NOTE",
];
const WIDE_HEADER: [&str; 3] = ["KUBERNETES", "AGENT", "CERTIFICATE EXPIRES"];

#[derive(Debug, Args)]
pub(in crate::cli) struct ClustersArgs {
    /// Output format. wide adds versions and the expiry of each certificate.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Output>,
    #[command(flatten)]
    hub: HubArgs,
}

impl ClustersArgs {
    pub(in crate::cli) fn run(self) -> ExitCode {
        finish(daemon::block_on(async {
            let client = self.hub.client().await?;
            let now = hub_time(&client).await;
            let entries = roster::read_at(&client, now)
                .await
                .map_err(failed_to("list the clusters"))?;
            let extra = match self.output {
                None => 0,
                Some(Output::Wide) => WIDE_HEADER.len(),
                Some(output) => return print_line(document(&entries, "the clusters", output)?),
            };
            let header = [&HEADER[..], &WIDE_HEADER[..extra]].concat();
            let rows = entries
                .into_iter()
                .map(|entry| row(entry, now)[..HEADER.len() + extra].to_vec());
            print_line(table(header, rows))
        }))
    }
}

fn row(entry: Entry, now: Timestamp) -> [String; 10] {
    let ago = |time| age(time, now);
    let note = if entry.deleting {
        Some("being deleted".to_owned())
    } else if entry.pending_requests.is_empty() {
        entry
            .clock_out_of_sync
            .then(|| match &entry.clock_difference {
                Some(difference) => format!("clock out of sync: {difference}"),
                None => "clock out of sync".to_owned(),
            })
    } else {
        Some(format!("pending: {}", entry.pending_requests.join(", ")))
    };
    let behind = entry.behind.then(|| "agent is behind".to_owned());
    let note = note.into_iter().chain(behind).reduce(|a, b| a + "; " + &b);
    [
        Some(entry.name),
        Some(entry.accepted.to_string()),
        Some(entry.joined.to_string()),
        entry
            .available
            .as_ref()
            .map(|condition| condition.status.clone()),
        entry.since.map(ago),
        entry.last_seen.map(ago),
        note,
        entry.kubernetes_version,
        entry.agent_version,
        entry.certificate_expiry.map(|time| time.to_string()),
    ]
    .map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
}
