//! `muster rollout history`: the revisions of a set's template.

use jiff::Timestamp;
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::release::Provenance;
use muster_fleet::replicaset::Revision;

use super::args::HistoryArgs;
use crate::cli::client::failure_log::FailureLog;
use muster_ctl::error::CommandError;
use muster_ctl::output::print_line;
use muster_ctl::print;
use muster_ctl::revisions::{
    StoredRevision, cause, revisions, running_template, shipped, whole_spec,
};
use muster_ctl::steering::failure::failure;
use muster_ctl::table::{one_line, table};
use muster_ctl::target::Target;

pub(super) async fn show(args: &HistoryArgs) -> Result<(), CommandError> {
    let target = args.set.open().await?;
    let set = target.get().await?;
    let mut found = revisions(&target, &set).await?;
    // The hub marks a revision later than its set, and not during a pause.
    for (revision, _) in &mut found {
        let own = revision.template.and_then(|it| failure(&set, &it));
        revision.failure = revision.failure.take().or(own);
    }
    if let Some(number) = args.revision {
        let wanted = found.iter().find(|(known, _)| known.number == number);
        let Some((revision, object)) = wanted else {
            return Err(CommandError::NotFound(format!(
                "revision {number} of {target}"
            )));
        };
        let spec = Box::pin(whole_spec(&target, object, args.show_secrets)).await?;
        let yaml = muster_yaml::from_json(&spec["manifestWorkTemplate"].to_string());
        let yaml = yaml.map_err(|source| CommandError::Yaml {
            what: format!("revision {number} of {target}"),
            source,
        })?;
        print_line(yaml.trim_end())?;
        if let Some(failure) = describe_failure(&target, &set, revision, true).await {
            print::note(failure);
        }
        return Ok(());
    }
    let template = running_template(&target, &set, &found)?;
    if found.is_empty() {
        return print_line(format!("{target} has no revisions"));
    }
    let rows = (found.iter().enumerate()).map(|(at, it)| row(it, &found[..at], &template));
    let header = ["REVISION", "CREATED", "CURRENT", "CHANGE-CAUSE", "BY"];
    print_line(table(header, rows))?;
    // Standard output stays a table.
    for (revision, _) in &found {
        describe_releases(revision).for_each(print::note);
    }
    let mut releases = found.iter().flat_map(|it| &it.0.releases);
    if releases.any(|it| it.user.is_some() && !it.is_verified) {
        print::note(
            "these users are the word of their clients; Kubernetes' audit log has the logins",
        );
    }
    let last = found.iter().rfind(|it| it.0.failure.is_some());
    for (revision, _) in &found {
        let with_log = last.is_some_and(|it| it.0 == *revision);
        if let Some(failure) = describe_failure(&target, &set, revision, with_log).await {
            print::note(failure);
        }
    }
    Ok(())
}

/// Says why a revision has failed, if that is known.
async fn describe_failure(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    revision: &Revision,
    with_log: bool,
) -> Option<String> {
    let failure = revision.failure.as_ref()?;
    let time = failure.time.strftime("%Y-%m-%dT%H:%M:%SZ");
    let text = format!(
        "revision {} failed at {time}: {}",
        revision.number,
        one_line(&failure.reason)
    );
    if with_log && let Ok(Some(log)) = FailureLog::of(&target.access.client, set, failure).await {
        return Some(format!("{text}\n{log}"));
    }
    Some(text)
}

fn format_time(time: Option<Timestamp>) -> String {
    let text = time.map(|it| it.strftime("%Y-%m-%dT%H:%M:%SZ").to_string());
    text.unwrap_or_else(|| "<unknown>".to_owned())
}

fn row(stored: &StoredRevision, earlier: &[StoredRevision], template: &[u8; 32]) -> [String; 5] {
    let revision = &stored.0;
    let current = revision.template.as_ref() == Some(template);
    let cause = one_line(cause(revision, earlier).unwrap_or("<none>"));
    let user = revision.releases.last().and_then(|it| it.user.as_deref());
    [
        revision.number.to_string(),
        format_time(shipped(stored)),
        if current { "*" } else { "" }.to_owned(),
        if revision.has_failed() {
            format!("(failed) {cause}")
        } else {
            cause
        },
        one_line(user.unwrap_or("<unknown>")),
    ]
}

/// Says what the row of a revision leaves out: its earlier releases, and who has approved or aborted one.
fn describe_releases(revision: &Revision) -> impl Iterator<Item = String> {
    let all = revision.releases.iter().enumerate();
    all.filter_map(|(at, release)| {
        let Provenance {
            user,
            message,
            approvals,
            aborted_by,
            ..
        } = release;
        let is_last = at + 1 == revision.releases.len();
        let mut facts = Vec::new();
        if !is_last {
            let user = user.as_deref().map(|it| format!(" by {it}"));
            let message = message.as_deref().map(|it| format!(" ({it})"));
            let (user, message) = (user.unwrap_or_default(), message.unwrap_or_default());
            facts.push(format!(
                "also shipped at {}{user}{message}",
                format_time(release.time)
            ));
        }
        facts.extend(approvals.iter().map(|(group, user)| match &**user {
            "" => format!("{group} approved"),
            user => format!("{group} approved by {user}"),
        }));
        facts.extend(aborted_by.iter().map(|user| format!("aborted by {user}")));
        let text = one_line(&facts.join(", "));
        (!facts.is_empty()).then(|| format!("revision {}: {text}", revision.number))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::apps::v1::ControllerRevision;

    fn revision(cause: Option<&str>) -> Revision {
        Revision {
            number: 3,
            template: Some([1; 32]),
            cause: cause.map(ToOwned::to_owned),
            ..Revision::read(&ControllerRevision::default())
        }
    }

    #[test]
    fn a_row_has_the_last_release_and_no_inherited_cause() {
        let stored = |cause| (revision(cause), ControllerRevision::default());
        let first = stored(Some("two\nlines"));
        assert_eq!(
            row(&first, &[], &[1; 32]),
            ["3", "<unknown>", "*", "two lines", "<unknown>"]
        );
        let earlier = [first.clone()];
        assert_eq!(row(&first, &earlier, &[2; 32])[2..4], ["", "<none>"]);
        let mut shipped = first;
        shipped.0.releases = vec![Provenance {
            time: "2026-01-02T03:04:05.678Z".parse().ok(),
            ..Provenance::signature(Some("ann".to_owned()), Some("abc123".to_owned()))
        }];
        let expected = ["3", "2026-01-02T03:04:05Z", "*", "abc123", "ann"];
        assert_eq!(row(&shipped, &earlier, &[1; 32]), expected);
    }
}
