//! What the status of a container says about its runs.

use jiff::{SignedDuration, Timestamp};

use super::object::Object;
use super::state::excerpt;

/// The kubelet forgets a crash after the container has run for this long.
const BACKOFF_RESET: SignedDuration = SignedDuration::from_mins(10);
/// The reasons with which a container runtime reports a command that it could not start.
const NOT_STARTED: [&str; 2] = ["StartError", "ContainerCannotRun"];

/// Describes the container's last exit, if it has had one.
pub(super) fn last_exit(pod: Object<'_>, container: Object<'_>) -> Option<String> {
    let state = ["state", "lastState"].map(|it| Object(&container.0[it]["terminated"]));
    let exit = state.into_iter().find(|it| it.has("/exitCode"))?;
    let (name, reason) = (container.text("/name"), exit.text("/reason"));
    let code = exit.integer("/exitCode")?;
    let text = format!("container {name} exited with code {code} ({reason})");
    let mut specs = pod
        .items("/spec/initContainers")
        .chain(pod.items("/spec/containers"));
    // Such a message may be the end of the log, which not every reader of a status may see.
    let may_be_log = !NOT_STARTED.contains(&reason)
        && specs.any(|it| {
            it.text("/name") == name
                && it.text("/terminationMessagePolicy") == "FallbackToLogsOnError"
        });
    Some(match excerpt(exit.text("/message")) {
        message if may_be_log || message.is_empty() => text,
        message => format!("{text}: {message}"),
    })
}

/// Returns whether the container has ended with an error, and not been started again yet.
pub(super) fn has_crashed(container: Object<'_>) -> bool {
    let code = container.integer("/state/terminated/exitCode");
    code.is_some_and(|code| code != 0)
}

/// Returns whether a crash is one of a series. The kubelet then backs off, and says so only later.
pub(super) fn has_crashed_again(container: Object<'_>) -> bool {
    let end = |state: &str| {
        let time = container.0[state]["terminated"]["finishedAt"].as_str();
        time?.parse::<Timestamp>().ok()
    };
    let ends = end("state").zip(end("lastState"));
    has_crashed(container)
        && ends.is_some_and(|(last, before)| last.duration_since(before) < BACKOFF_RESET)
}

/// Returns how often the container has ended. Its `restartCount` lags by the kubelet's back-off.
pub(super) fn exits(container: Object<'_>) -> i64 {
    let is_down = container.has("/state/terminated")
        || container.has("/state/waiting") && container.has("/lastState/terminated");
    let restarts = container.integer("/restartCount").unwrap_or_default();
    restarts.saturating_add(is_down.into())
}
