//! `muster status --watch`: reprints the fleet status when it changes.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use kube::runtime::watcher::{self, Event};
use kube::runtime::{WatchStreamExt, watcher as watch};
use kube::{Client, ResourceExt};
use muster_inspect::fleet::{ClusterLine, DecisionLine, Fleet, Id, SetLine, WorkLine};

use super::fleet_apis::{Apis, NO_WORKS, decision_line, set_line, work_line};
use super::fleet_tables::Printer;
use super::views::Views;
use crate::cli::client::pagination::{Notes, PAGE_SIZE, optional};
use muster_ctl::access::missing_namespace_error;
use muster_ctl::error::{CommandError, permanent_watch_error, watch_message};
use muster_ctl::print;

/// The batching window for redraws, roughly the time it takes to notice one.
const COALESCE_INTERVAL: Duration = Duration::from_millis(200);

/// An event from one of the watches.
#[allow(clippy::large_enum_variant, reason = "each is handled at once")]
enum FleetEvent {
    Set(watcher::Result<Event<(Id, SetLine)>>),
    Work(watcher::Result<Event<(Id, WorkLine)>>),
    Cluster(watcher::Result<Event<(String, ClusterLine)>>),
    Decision(watcher::Result<Event<(Id, DecisionLine)>>),
}

/// A cache of watched objects, reduced to report lines.
struct Cache<K, V> {
    live: BTreeMap<K, V>,
    /// The items of the list in progress.
    incoming: BTreeMap<K, V>,
    /// Whether the initial list has completed or failed permanently.
    listed: bool,
}

impl<K, V> Default for Cache<K, V> {
    fn default() -> Self {
        Self {
            live: BTreeMap::new(),
            incoming: BTreeMap::new(),
            listed: false,
        }
    }
}

impl<K: Ord, V> Cache<K, V> {
    fn apply(&mut self, event: Event<(K, V)>) {
        match event {
            Event::Init => self.incoming.clear(),
            Event::InitApply((key, line)) => {
                self.incoming.insert(key, line);
            }
            Event::InitDone => {
                self.live = std::mem::take(&mut self.incoming);
                self.listed = true;
            }
            Event::Apply((key, line)) => {
                self.live.insert(key, line);
            }
            Event::Delete((key, _)) => {
                self.live.remove(&key);
            }
        }
    }
}

/// Prints the fleet whenever it changes. Returns only on error.
pub(super) async fn follow(
    client: Client,
    namespace: Option<&str>,
    printer: &mut Printer,
) -> Result<(), CommandError> {
    if let Some(namespace) = namespace
        && let Some(error) = missing_namespace_error(&client, namespace).await
    {
        return Err(error);
    }
    let apis = Apis::new(client.clone(), namespace);
    let mut events = pin!(events(&apis));
    let mut sets = Cache::default();
    let mut works = Cache::default();
    let mut clusters = Cache::default();
    let mut decisions = Cache::default();
    let mut notes = Notes::new();
    let mut errors = WatchErrors::default();
    let mut redraw = pin!(tokio::time::sleep(COALESCE_INTERVAL));
    let (mut due, mut interval, mut views) = (false, COALESCE_INTERVAL, Views::default());
    loop {
        tokio::select! {
            event = events.next() => {
                match event {
                    None => return Err(CommandError::Refused("the watches ended".to_owned())),
                    Some(FleetEvent::Set(Ok(event))) => sets.apply(event),
                    Some(FleetEvent::Work(Ok(event))) => works.apply(event),
                    Some(FleetEvent::Cluster(Ok(event))) => clusters.apply(event),
                    Some(FleetEvent::Set(Err(error))) => {
                        errors.report("ManifestWorkReplicaSets", &error)?;
                        continue;
                    }
                    Some(FleetEvent::Work(Err(error))) => {
                        let refusal = permanent_watch_error(&error);
                        if !refusal.is_some_and(|it| apis.goes_without_works(&it)) {
                            errors.report("ManifestWorks", &error)?;
                            continue;
                        }
                        works.live.clear();
                        works.listed = true;
                        if !notes.iter().any(|it| it == NO_WORKS) {
                            notes.push(NO_WORKS.to_owned());
                        }
                    }
                    Some(FleetEvent::Decision(Ok(event))) => decisions.apply(event),
                    Some(FleetEvent::Cluster(Err(error))) => {
                        let listed = &mut clusters.listed;
                        if !errors.go_without("ManagedClusters", &error, listed, &mut notes)? {
                            continue;
                        }
                    }
                    Some(FleetEvent::Decision(Err(error))) => {
                        let listed = &mut decisions.listed;
                        if !errors.go_without("PlacementDecisions", &error, listed, &mut notes)? {
                            continue;
                        }
                    }
                }
                if !due && sets.listed && works.listed && clusters.listed && decisions.listed {
                    due = true;
                    redraw.as_mut().reset(tokio::time::Instant::now() + interval);
                }
            }
            () = &mut redraw, if due => {
                due = false;
                let mut fleet = Fleet {
                    sets: sets.live.clone(),
                    works: works.live.clone(),
                    clusters: clusters.live.clone(),
                    decisions: if notes.iter().any(|it| it == NO_WORKS) {
                        BTreeMap::new()
                    } else {
                        decisions.live.clone()
                    },
                    failures: BTreeMap::new(),
                };
                let (began, mut notes) = (tokio::time::Instant::now(), notes.clone());
                views.complete(&client, &mut fleet, &mut notes).await;
                // A rollout in a large fleet must not keep the hub listing all the time.
                interval = COALESCE_INTERVAL.max(began.elapsed() * 4);
                printer.show(&fleet.report(namespace), &notes)?;
            }
        }
    }
}

/// Merges the watches of sets, works, clusters and decisions.
fn events(apis: &Apis) -> impl Stream<Item = FleetEvent> + use<> {
    let config = || watcher::Config::default().page_size(PAGE_SIZE);
    let sets = watch(apis.sets.clone(), config()).default_backoff();
    let works = watch(
        apis.works.clone(),
        config().labels(muster_contract::query::carrier::OTHER_WORKS),
    )
    .default_backoff();
    let clusters = watch(apis.clusters.clone(), config()).default_backoff();
    let sets =
        sets.map(|event| FleetEvent::Set(event.map(|event| map(event, |set| set_line(&set)))));
    let works =
        works.map(|event| FleetEvent::Work(event.map(|event| map(event, |work| work_line(&work)))));
    let clusters = clusters.map(|event| {
        let line = |cluster: muster_api::cluster::ManagedCluster| {
            (cluster.name_any(), ClusterLine::read(&cluster))
        };
        FleetEvent::Cluster(event.map(|event| map(event, line)))
    });
    let decisions = watch(apis.decisions.clone(), config()).default_backoff();
    let decisions = decisions
        .map(|event| FleetEvent::Decision(event.map(|event| map(event, |it| decision_line(&it)))));
    stream::select_all([
        sets.boxed(),
        works.boxed(),
        clusters.boxed(),
        decisions.boxed(),
    ])
}

fn map<K, L>(event: Event<K>, line: impl FnOnce(K) -> L) -> Event<L> {
    match event {
        Event::Init => Event::Init,
        Event::InitDone => Event::InitDone,
        Event::InitApply(object) => Event::InitApply(line(object)),
        Event::Apply(object) => Event::Apply(line(object)),
        Event::Delete(object) => Event::Delete(line(object)),
    }
}

/// The last error of each watch, kept to avoid repeating it.
#[derive(Default)]
struct WatchErrors(BTreeMap<&'static str, String>);

impl WatchErrors {
    /// Takes an error of a watch that is optional. Returns whether the report goes without it from now on.
    fn go_without(
        &mut self,
        what: &'static str,
        error: &watcher::Error,
        is_listed: &mut bool,
        notes: &mut Notes,
    ) -> Result<bool, CommandError> {
        let Some(refusal) = permanent_watch_error(error) else {
            return self.report(what, error).map(|()| false);
        };
        let is_first = !std::mem::replace(is_listed, true);
        if is_first {
            optional(Err::<(), _>(refusal), what, notes)?;
        }
        Ok(is_first)
    }

    fn report(&mut self, what: &'static str, error: &watcher::Error) -> Result<(), CommandError> {
        if let Some(source) = permanent_watch_error(error) {
            return Err(CommandError::Api {
                what: format!("watch {what}"),
                source,
            });
        }
        let message = watch_message(error);
        if self.0.get(what) != Some(&message) {
            print::note(format_args!("failed to watch {what}, retrying: {message}"));
            self.0.insert(what, message);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use muster_apiserver::{ApiServer, Storage};

    use super::*;

    #[test]
    fn the_cache_holds_the_last_list_plus_later_changes() {
        let mut cache = Cache::default();
        let keys = |cache: &Cache<u8, u8>| cache.live.keys().copied().collect::<Vec<_>>();
        for event in [
            Event::Init,
            Event::InitApply((1, 0)),
            Event::InitApply((2, 0)),
        ] {
            cache.apply(event);
        }
        assert_eq!((keys(&cache), cache.listed), (vec![], false));
        cache.apply(Event::InitDone);
        assert_eq!((keys(&cache), cache.listed), (vec![1, 2], true));
        cache.apply(Event::Apply((3, 0)));
        cache.apply(Event::Delete((1, 0)));
        assert_eq!(keys(&cache), [2, 3]);
        // An object deleted between watches disappears only when the relist completes.
        cache.apply(Event::Init);
        cache.apply(Event::InitApply((3, 1)));
        assert_eq!(keys(&cache), [2, 3]);
        cache.apply(Event::InitDone);
        assert_eq!(keys(&cache), [3]);
    }

    #[tokio::test]
    async fn a_missing_namespace_is_reported() {
        let server = ApiServer::builder().storage(Storage::Memory);
        let server = server.build().await.unwrap();
        let mut printer = Printer::new(None, Some("nope".to_owned()));
        let result = follow(server.client(), Some("nope"), &mut printer).await;
        assert_eq!(result.unwrap_err().to_string(), "namespace nope not found");
        server.shutdown().await;
    }
}
