//! `muster rollout history`: the releases of a set.

use jiff::Timestamp;
use muster_api::set::ManifestWorkReplicaSet;
use muster_ctl::error::CommandError;
use muster_ctl::output::{document, print_line};
use muster_ctl::print;
use muster_ctl::revisions::{
    StoredRevision, cause, describe, provenance, releases, revisions, running, shipped, whole_spec,
};
use muster_ctl::table::{one_line, table};
use muster_ctl::target::Target;
use muster_fleet::release::{Failure, Provenance, Release, State};
use serde_json::json;

use super::args::HistoryArgs;
use crate::cli::client::failure_log::FailureLog;

type Row<'a> = (Release, &'a StoredRevision);

pub(super) async fn show(args: &HistoryArgs) -> Result<(), CommandError> {
    let target = args.set.open().await?;
    let set = target.get().await?;
    let found = revisions(&target, &set).await?;
    let mut all = releases(&set, &found);
    // The hub has yet to see an abort.
    if let Some((last, _)) = all.last_mut().filter(|it| it.0.state == State::Rolling) {
        let failure = Failure::read(set.metadata.annotations.as_ref());
        last.failure = failure.filter(|it| it.is_of(last.revision));
    }
    if let Some(number) = args.revision {
        let what = format!("revision {number} of {target}");
        let Some((release, (_, object))) = all.iter().find(|it| it.0.number == number) else {
            return Err(CommandError::NotFound(what));
        };
        let spec = Box::pin(whole_spec(&target, object, args.show_secrets)).await?;
        let yaml = muster_yaml::from_json(&spec["manifestWorkTemplate"].to_string());
        let yaml = yaml.map_err(|source| CommandError::Yaml { what, source })?;
        print_line(yaml.trim_end())?;
        if let Some(failure) = describe_failure(&target, &set, release, true).await {
            print::note(failure);
        }
        return Ok(());
    }
    if let Some(format) = args.output {
        let releases = Box::pin(describe(&target, &set, &all)).await;
        let history = json!({"namespace": target.access.namespace, "name": target.name, "releases": releases});
        return print_line(document(&history, "the history", format.into())?);
    }
    if all.is_empty() {
        return print_line(format!("{target} has no revisions"));
    }
    let running = running(&set).and_then(|(number, revision)| {
        let same = all.iter().filter(|it| it.0.revision == revision);
        same.map(|it| it.0.number)
            .max_by_key(|it| (*it == number, *it))
    });
    let rows = (all.iter().enumerate()).map(|(at, it)| row(it, &all[..at], running));
    let header = ["REVISION", "CREATED", "CURRENT", "CHANGE-CAUSE", "BY"];
    print_line(table(header, rows))?;
    // Standard output stays a table.
    let mut people =
        (all.iter()).filter_map(|it| Some((it.0.number, provenance(&it.1.0, it.0.number)?)));
    people
        .clone()
        .filter_map(describe_people)
        .for_each(print::note);
    if people.any(|(_, it)| it.user.is_some() && !it.is_verified) {
        print::note(
            "these users are the word of their clients; Kubernetes' audit log has the logins",
        );
    }
    let last = all.iter().rposition(|it| it.0.failure.is_some());
    for (at, (release, _)) in all.iter().enumerate() {
        if let Some(failure) = describe_failure(&target, &set, release, last == Some(at)).await {
            print::note(failure);
        }
    }
    Ok(())
}

/// Says why a release has failed, if that is known.
async fn describe_failure(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    release: &Release,
    with_log: bool,
) -> Option<String> {
    let failure = release.failure.as_ref()?;
    let (time, reason) = (format_time(Some(failure.time)), one_line(&failure.reason));
    let text = format!("revision {} failed at {time}: {reason}", release.number);
    if with_log && let Ok(Some(log)) = FailureLog::of(&target.access.client, set, failure).await {
        return Some(format!("{text}\n{log}"));
    }
    Some(text)
}

fn format_time(time: Option<Timestamp>) -> String {
    let text = time.map(|it| it.strftime("%Y-%m-%dT%H:%M:%SZ").to_string());
    text.unwrap_or_else(|| "<unknown>".to_owned())
}

fn row((release, stored): &Row<'_>, earlier: &[Row<'_>], running: Option<u32>) -> [String; 5] {
    let (revision, number) = (&stored.0, release.number);
    let cause = one_line(cause(revision, number, earlier).unwrap_or("<none>"));
    let user = provenance(revision, number).and_then(|it| it.user.as_deref());
    [
        number.to_string(),
        format_time(shipped(release, stored)),
        if running == Some(number) { "*" } else { "" }.to_owned(),
        if release.state == State::Failed || release.failure.is_some() {
            format!("(failed) {cause}")
        } else {
            cause
        },
        one_line(user.unwrap_or("<unknown>")),
    ]
}

/// Says who has approved or aborted a release.
fn describe_people((number, people): (u32, &Provenance)) -> Option<String> {
    let approvals = people.approvals.iter().map(|(group, user)| match &**user {
        "" => format!("{group} approved"),
        user => format!("{group} approved by {user}"),
    });
    let aborted = people
        .aborted_by
        .iter()
        .map(|user| format!("aborted by {user}"));
    let facts: Vec<_> = approvals.chain(aborted).collect();
    (!facts.is_empty()).then(|| format!("revision {number}: {}", one_line(&facts.join(", "))))
}
