//! `muster demo`: runs a hub and simulated clusters in one process and displays a rollout.

mod documents;
mod rollout_board;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client};
use muster_api::constants as names;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use tempfile::NamedTempFile;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::daemon::{self, Daemon, Roles};
use crate::{reference, telemetry};
use muster_ctl::exit::{FAILED, INCOMPLETE, USAGE_ERROR, fail, print_failed, print_unfinished};
use muster_ctl::{print, terminal};
use muster_settings::{Cluster, ClusterAccess, Settings, Sources};
use rollout_board::Board;

/// Minimum time between redraws. Faster updates would be unreadable.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// Options of the demo.
#[derive(Debug, Clone)]
pub struct DemoOptions {
    /// Number of simulated clusters.
    pub clusters: u16,
    /// Manifests to use instead of the sample.
    pub file: Option<PathBuf>,
    /// Whether to exit once all clusters are done or `timeout` expires.
    pub once: bool,
    /// How long to wait if `once` is set.
    pub timeout: Duration,
    /// How long a simulated replica takes to become ready.
    pub pace: Duration,
    /// How the workloads of the last cluster fail, if they do.
    pub fail: Option<String>,
}

/// Runs the demo until Ctrl-C or, with `once`, until the rollout finishes, fails or times out.
pub fn run(options: DemoOptions) -> ExitCode {
    if let Some(Err(error)) = options
        .fail
        .as_deref()
        .map(str::parse::<muster_simulator::Failure>)
    {
        return fail(USAGE_ERROR, &format!("--fail: {error}"));
    }
    let documents = match documents::read(options.file.as_deref()) {
        Ok(documents) => documents,
        Err(error) => return fail(USAGE_ERROR, &error),
    };
    let settings = match settings(&options) {
        Ok(settings) => settings,
        Err(error) => return fail(USAGE_ERROR, &error),
    };
    let telemetry = match telemetry::init(&settings.telemetry, reference::metrics()) {
        Ok(telemetry) => telemetry,
        Err(error) => return fail(FAILED, &error),
    };
    daemon::block_on(async move {
        let stop = daemon::stop_signal();
        let running = match Box::pin(Daemon::start(
            &settings,
            Roles::HubAndAgents,
            Some(telemetry),
        ))
        .await
        {
            Ok(running) => running,
            Err(error) => return fail(FAILED, &error),
        };
        let code = tokio::select! {
            code = show(&running, &options, documents) => {
                match code {
                    Ok(code) => code,
                    Err(error) if options.once => print_unfinished(&error),
                    Err(error) => print_failed(&error),
                }
            }
            _ = stop => interrupted(options.once),
        };
        let stuck = running.stop_within(stop_timeout(options.clusters)).await;
        if stuck.is_empty() {
            code
        } else {
            fail(FAILED, &format!("failed to stop: {stuck:?}"))
        }
    })
}

/// Returns the exit code after a signal. With `once`, a finished rollout would already have ended
/// the demo.
fn interrupted(once: bool) -> ExitCode {
    if once {
        fail(INCOMPLETE, &"interrupted before the rollout finished")
    } else {
        ExitCode::SUCCESS
    }
}

/// Returns the stop timeout for each group of actors. All agents share a thread, which a thousand
/// of them keep busy during a rollout. Unlike a pod, the demo is not killed after 30 seconds.
fn stop_timeout(clusters: u16) -> Duration {
    Duration::from_secs(8) + Duration::from_millis(100) * u32::from(clusters)
}

/// Builds the demo settings: no persistence, free ports, fast polls and quiet logs. Ignores the
/// settings file and the environment (except `RUST_LOG`), so the demo behaves the same everywhere.
fn settings(options: &DemoOptions) -> Result<Settings, muster_settings::SettingsError> {
    let sources = [
        ("hub.listen", "127.0.0.1:0".to_owned()),
        ("hub.min_success_time", "1s".to_owned()),
        ("telemetry.listen", "127.0.0.1:0".to_owned()),
        (
            "telemetry.log_level",
            std::env::var("RUST_LOG").unwrap_or_else(|_| "warn".to_owned()),
        ),
        ("agent.queries", "all".to_owned()),
        ("feedback.poll_interval", "250ms".to_owned()),
        ("simulator.pace", format!("{}ms", options.pace.as_millis())),
    ]
    .into_iter()
    .fold(Sources::default(), |sources, (key, value)| {
        sources.with_flag(key, value)
    });
    let mut settings = Settings::load(&sources)?;
    let failing = options
        .fail
        .iter()
        .map(|how| format!("cluster{}/*={how}", options.clusters));
    settings.simulator.failures.extend(failing);
    settings.clusters = (1..=options.clusters)
        .map(|n| Cluster {
            name: format!("cluster{n}"),
            access: ClusterAccess::Simulated,
            labels: BTreeMap::from([("name".to_owned(), format!("cluster{n}"))]),
        })
        .collect();
    Ok(settings)
}

/// A watch event that updates the board.
enum Change {
    Set(Box<watcher::Event<ManifestWorkReplicaSet>>),
    Work(Box<watcher::Event<ManifestWork>>),
}

fn changes(client: &Client) -> impl Stream<Item = Change> + Send + use<> {
    let config = watcher::Config::default;
    let sets: Api<ManifestWorkReplicaSet> = Api::all(client.clone());
    let works: Api<ManifestWork> = Api::all(client.clone());
    let owned = config().labels(names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY);
    let sets = muster_kubeclient::watcher(sets, config())
        .default_backoff()
        .filter_map(|event| async { event.ok().map(Box::new).map(Change::Set) });
    let works = muster_kubeclient::watcher(works, owned)
        .default_backoff()
        .filter_map(|event| async { event.ok().map(Box::new).map(Change::Work) });
    stream::select(sets.boxed(), works.boxed())
}

fn apply_change(board: &mut Board, change: Change) {
    use watcher::Event::{Apply, Delete, Init, InitApply, InitDone};
    match change {
        Change::Set(event) => match *event {
            Apply(set) | InitApply(set) => board.set_changed(&set),
            Delete(set) => board.set_deleted(&set),
            Init | InitDone => {}
        },
        Change::Work(event) => match *event {
            Apply(work) | InitApply(work) => board.work_changed(&work),
            Delete(work) => board.work_deleted(&work),
            Init | InitDone => {}
        },
    }
}

/// Formats a count as `1 cluster` or `3 clusters`.
fn clusters(number: usize) -> String {
    let s = if number == 1 { "" } else { "s" };
    format!("{number} cluster{s}")
}

/// Prints what is running and how to inspect it.
fn print_banner(
    running: &Daemon,
    number: u16,
    kubeconfig: &io::Result<NamedTempFile>,
) -> io::Result<()> {
    let s = if number == 1 { "" } else { "s" };
    print::line(format_args!(
        "muster demo: a hub and {number} simulated cluster{s}, all in this process."
    ))?;
    if let Some(address) = running.telemetry_address() {
        print::line(format_args!(
            "dashboard: http://{address}/ (also /metrics, /readyz, /debug/actors)"
        ))?;
    }
    match kubeconfig {
        Ok(file) => print::line(format_args!(
            "inspect the hub with kubectl:\n  KUBECONFIG={} kubectl get mwrs,manifestworks -A -o wide\n",
            file.path().display()
        )),
        Err(error) => print::line(format_args!(
            "failed to write a kubeconfig for kubectl: {error}\n"
        )),
    }
}

async fn show(
    running: &Daemon,
    options: &DemoOptions,
    mut documents: Vec<kube::api::DynamicObject>,
) -> io::Result<ExitCode> {
    // `run` always starts an embedded hub.
    let (Some(client), Some(kubeconfig)) = (running.hub_client(), running.hub_kubeconfig()) else {
        return Ok(fail(FAILED, &"the demo has no hub"));
    };
    // This fails in an image without a temporary directory, which has no kubectl either.
    let kubeconfig = daemon::temporary_kubeconfig(&kubeconfig);
    print_banner(running, options.clusters, &kubeconfig)?;
    if let Some(how) = &options.fail {
        print::line(format_args!("cluster{} will fail: {how}", options.clusters))?;
    }
    let missing = documents::missing_placements(&documents);
    for placement in &missing {
        let name = placement.metadata.name.as_deref().unwrap_or_default();
        print::line(format_args!(
            "placement {name} is not in the file: creating one that selects every cluster"
        ))?;
    }
    documents.splice(0..0, missing);
    let started = Instant::now();
    let mut changes = changes(&client);
    if let Err(error) = documents::apply(&client, &documents).await {
        return Ok(fail(FAILED, &error));
    }
    let what: Vec<String> = documents
        .iter()
        .map(|d| {
            format!(
                "{} {}",
                documents::kind(d),
                d.metadata.name.as_deref().unwrap_or("")
            )
        })
        .collect();
    print::line(format_args!("created on the hub: {}\n", what.join(", ")))?;

    let mut board = Board::default();
    let mut screen = Screen::new();
    let mut redraw = interval(REDRAW_INTERVAL);
    redraw.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut dirty = true;
    let mut reported = false;
    loop {
        tokio::select! {
            Some(change) = changes.next() => {
                apply_change(&mut board, change);
                dirty = true;
            }
            _ = redraw.tick() => {
                // The sums lag behind the works, so wait for a quiet tick to report success.
                let quiet = !dirty;
                if dirty {
                    screen.draw(&board)?;
                    dirty = false;
                }
                let timed_out = options.once && started.elapsed() > options.timeout;
                if !reported && (quiet || timed_out) && board.all_done() {
                    reported = true;
                    let (finished, _) = board.count();
                    let all = if finished == 1 { "" } else { "all " };
                    let (clusters, took) = (clusters(finished), started.elapsed());
                    print::line(format_args!("{all}{clusters} finished in {took:.1?}"))?;
                    if options.once {
                        return Ok(ExitCode::SUCCESS);
                    }
                    print::line(
                        "edit the replica set with kubectl to see another rollout; press Ctrl-C \
                         to exit",
                    )?;
                    screen.start_new_frame();
                }
                if options.once && board.has_failed() {
                    return Ok(fail(INCOMPLETE, &"the rollout has failed"));
                }
                if timed_out {
                    let (finished, all) = board.count();
                    let (clusters, timeout) = (clusters(all), options.timeout);
                    let mut text = format!("{finished} of {clusters} finished within {timeout:?}");
                    if finished == all {
                        text.push_str("; not every replica set is Ready");
                    }
                    return Ok(fail(INCOMPLETE, &text));
                }
            }
        }
    }
}

/// The output. It is redrawn in place on a terminal; elsewhere, changed lines are appended.
struct Screen {
    terminal: bool,
    /// Number of lines in the last frame.
    height: usize,
    /// The previous output.
    lines: BTreeMap<String, String>,
}

impl Screen {
    fn new() -> Self {
        Self {
            terminal: io::stdout().is_terminal(),
            height: 0,
            lines: BTreeMap::new(),
        }
    }

    fn draw(&mut self, board: &Board) -> io::Result<()> {
        if !self.terminal {
            let lines = board.lines();
            for line in changed(&self.lines, &lines) {
                print::line(line)?;
            }
            self.lines = lines;
            return Ok(());
        }
        // The cursor cannot go back above the first line.
        let max_rows = terminal::size().map_or(usize::MAX, |size| size.rows.saturating_sub(2));
        let frame = board.render(max_rows);
        let back = match self.height {
            0 => String::new(),
            lines => format!("\x1b[{lines}A\x1b[J"),
        };
        self.height = frame.lines().count() + 1;
        // Disable wrapping, so that each line takes one row on a terminal of any width.
        print::bytes(format!("{back}\x1b[?7l{frame}\n\x1b[?7h\n"))
    }

    /// Makes the next frame start below any text printed since the last one.
    const fn start_new_frame(&mut self) {
        self.height = 0;
    }
}

/// Returns the new and changed lines.
fn changed<'a>(
    before: &BTreeMap<String, String>,
    now: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = &'a String> {
    now.iter()
        .filter(|(key, line)| before.get(*key) != Some(*line))
        .map(|(_, line)| line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_lines_are_reprinted() {
        let lines = |lines: &[(&str, &str)]| {
            let lines = lines.iter();
            lines
                .map(|(key, line)| ((*key).to_owned(), (*line).to_owned()))
                .collect::<BTreeMap<_, _>>()
        };
        let before = lines(&[("a", "1"), ("b", "1"), ("gone", "1")]);
        let now = lines(&[("a", "1"), ("b", "2"), ("c", "1")]);
        let reported: Vec<&String> = changed(&before, &now).collect();
        assert_eq!(reported, ["2", "1"]);
        assert_eq!(changed(&now, &now).count(), 0);
    }

    #[test]
    fn cluster_counts_are_pluralized() {
        assert_eq!(clusters(1), "1 cluster");
        assert_eq!(clusters(0), "0 clusters");
    }

    #[test]
    fn an_interrupt_fails_only_with_once() {
        assert_eq!(interrupted(true), ExitCode::from(INCOMPLETE));
        assert_eq!(interrupted(false), ExitCode::SUCCESS);
    }
}
