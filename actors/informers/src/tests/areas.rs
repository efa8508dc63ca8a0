//! Area subscriptions.

use actix::{Actor, Context, Handler};
use muster_runtime::supervision::tell_past_limit;

use super::*;

/// Tracks the objects of an area, as a sink buffer does.
#[derive(Debug, Default)]
struct Mirror {
    state: Mutex<Known>,
}

#[derive(Debug, Default, Clone)]
struct Known {
    /// Versions by namespace and name.
    objects: BTreeMap<String, u64>,
    /// Last versions of deleted objects, which a late state must not bring back.
    gone: BTreeMap<String, u64>,
    lists: usize,
    batches: u128,
}

fn key(object: &WatchedObject) -> String {
    format!("{}/{}", object.namespace(), object.name())
}

impl AreaFilter for Mirror {
    fn forward<'a>(&'a self, _: u64, events: &'a [AreaEvent]) -> BoxFuture<'a, ()> {
        let mut known = self.state.lock().unwrap();
        known.batches += 1;
        for event in events {
            match event {
                AreaEvent::ListStarted => {}
                AreaEvent::Applied(object) => {
                    let (key, version) = (key(object), object.version());
                    let last = known.gone.get(&key).max(known.objects.get(&key));
                    if last.is_none_or(|last| *last < version) {
                        known.objects.insert(key, version);
                    }
                }
                AreaEvent::Deleted(last) => {
                    known.objects.remove(&key(last));
                    known.gone.insert(key(last), last.version());
                }
                AreaEvent::ListFinished(listed) => {
                    known.lists += 1;
                    known.objects.retain(|key, _| {
                        let (namespace, name) = key.split_once('/').unwrap();
                        listed.holds(namespace, name)
                    });
                }
            }
        }
        Box::pin(async {})
    }
}

/// All area subscriptions of a world, and the coverage received for them.
#[derive(Default, Clone)]
pub(super) struct Areas {
    desired: Arc<Mutex<BTreeMap<Area, AreaSubscription>>>,
    coverage: Arc<Mutex<BTreeMap<Area, Coverage>>>,
}

impl Actor for Areas {
    type Context = Context<Self>;
}

impl Handler<AreaCoverageChanged> for Areas {
    type Result = ();

    fn handle(&mut self, changed: AreaCoverageChanged, _: &mut Self::Context) {
        *self.coverage.lock().unwrap() = changed.0;
    }
}

/// A subscriber to one area. Unsubscribes when dropped.
pub(super) struct AreaSubscriber {
    area: Area,
    mirror: Arc<Mirror>,
    all: Areas,
    supervisor: Addr<WatchSupervisor>,
}

impl WatchFixture {
    pub(super) fn area(&self, namespace: Option<&str>) -> AreaSubscriber {
        let subscriber = AreaSubscriber {
            area: Area {
                resource: Resource::new("", "v1", "configmaps"),
                namespace: namespace.map(Into::into),
            },
            mirror: Arc::default(),
            all: self.areas.clone(),
            supervisor: self.supervisor.clone(),
        };
        subscriber.set(subscriber.mirror.clone(), 0);
        subscriber
    }
}

impl Drop for AreaSubscriber {
    fn drop(&mut self) {
        self.all.desired.lock().unwrap().remove(&self.area);
        self.send();
    }
}

impl AreaSubscriber {
    pub(super) fn set(&self, filter: Arc<dyn AreaFilter>, epoch: u64) {
        let (area, subscription) = (self.area.clone(), AreaSubscription { filter, epoch });
        self.all.desired.lock().unwrap().insert(area, subscription);
        self.send();
    }

    fn send(&self) {
        let areas = self.all.desired.lock().unwrap().clone();
        let subscriber = self.all.clone().start().recipient();
        tell_past_limit(&self.supervisor, SetAreas { areas, subscriber });
    }

    fn coverage(&self) -> Coverage {
        let coverage = self.all.coverage.lock().unwrap();
        coverage
            .get(&self.area)
            .cloned()
            .unwrap_or(Coverage::Opening)
    }

    fn known(&self) -> Known {
        self.mirror.state.lock().unwrap().clone()
    }

    /// Waits until exactly these objects are known.
    async fn holds(&self, wanted: &[&str]) {
        let known = || self.known().objects.into_keys().collect::<Vec<_>>();
        eventually(known, |known| *known == wanted).await;
    }

    pub(super) async fn watched(&self) {
        let coverage = || self.coverage();
        eventually(coverage, |coverage| *coverage == Coverage::Watched).await;
    }
}

/// Neither events nor requests reach beyond the namespace.
#[actix::test]
async fn an_area_receives_only_its_own_objects() {
    let world = WatchFixture::start(5).await;
    world.write("a", "old", "1").await;
    world.write("b", "old", "1").await;
    let area = world.area(Some("a"));
    world.open(&[MAPS_OF_A]).await;
    area.watched().await;
    area.holds(&["a/old"]).await;
    world.write("a", "new", "1").await;
    world.write("b", "new", "1").await;
    area.holds(&["a/new", "a/old"]).await;
    world.delete("a", "old").await;
    area.holds(&["a/new"]).await;
    assert_eq!(area.known().lists, 1);
    drop(area);
    world.open(&[]).await;
    world.end().await;
}

#[actix::test]
async fn a_busy_area_gets_at_most_one_batch_every_five_milliseconds() {
    let world = WatchFixture::start(5).await;
    let area = world.area(Some("a"));
    area.watched().await;
    let (started, before) = (tokio::time::Instant::now(), area.known().batches);
    // Fewer than a full batch.
    for value in 0..60 {
        world.write("a", "busy", &value.to_string()).await;
    }
    let batches = area.known().batches - before;
    assert!(
        batches <= started.elapsed().as_millis() / 5 + 1,
        "{batches}"
    );
    world.write("a", "last", "1").await;
    area.holds(&["a/busy", "a/last"]).await;
    drop(area);
    world.end().await;
}

/// The area gets a list, and existing subscribers lose nothing.
#[actix::test]
async fn an_area_joins_an_open_watch() {
    let world = WatchFixture::start(1).await;
    world.write("a", "x", "1").await;
    world.write("a", "y", "1").await;
    let (x, y) = (
        world.config_map("a", "x").await,
        world.config_map("a", "y").await,
    );
    world.open(&[MAPS_OF_A]).await;
    x.watched().await;
    let area = world.area(Some("a"));
    area.holds(&["a/x", "a/y"]).await;
    world.write("a", "x", "2").await;
    x.receives(Some("2")).await;
    y.receives(Some("1")).await;
    world.open(&[MAPS_OF_A]).await;
    // The watch stays open for the area alone.
    drop((x, y));
    world.write("a", "z", "1").await;
    area.holds(&["a/x", "a/y", "a/z"]).await;
    assert_eq!(world.gate.most(), 1);
    world.end().await;
}

#[actix::test]
async fn nested_areas_share_one_watch() {
    let world = WatchFixture::start(5).await;
    world.write("a", "x", "1").await;
    world.write("b", "x", "1").await;
    let (all, one) = (world.area(None), world.area(Some("a")));
    let x = world.config_map("b", "x").await;
    world.open(&[MAPS]).await;
    all.holds(&["a/x", "b/x"]).await;
    one.holds(&["a/x"]).await;
    x.receives(Some("1")).await;
    world.delete("a", "x").await;
    all.holds(&["b/x"]).await;
    one.holds(&[]).await;
    drop(all);
    world
        .open(&[
            MAPS_OF_A,
            &of_object("/api/v1/namespaces/b/configmaps", "x"),
        ])
        .await;
    world.write("a", "y", "1").await;
    one.holds(&["a/y"]).await;
    world.end().await;
}

/// With a free slot, the new watch lists before the old one is closed.
#[actix::test]
async fn a_restart_of_areas_loses_nothing_and_leaves_the_others_alone() {
    let world = WatchFixture::start(5).await;
    world.write("a", "x", "1").await;
    let area = world.area(Some("a"));
    let other = world.config_map("b", "x").await;
    other.watched().await;
    area.holds(&["a/x"]).await;
    let opened = world.gate.opened();
    for round in 0..20 {
        let name = format!("n{round:02}");
        let scope = RestartScope::Areas;
        world
            .supervisor
            .send(RestartInformers { scope })
            .await
            .unwrap();
        world.write("a", &name, "1").await;
        let has = |known: &Known| known.objects.contains_key(&format!("a/{name}"));
        eventually(|| area.known(), has).await;
        world.delete("a", &name).await;
        eventually(|| area.known(), |known| !has(known)).await;
        eventually(|| area.known().lists, |lists| *lists == round + 2).await;
    }
    world
        .open(&[
            MAPS_OF_A,
            &of_object("/api/v1/namespaces/b/configmaps", "x"),
        ])
        .await;
    assert_eq!(world.gate.opened(), opened + 20);
    area.holds(&["a/x"]).await;
    world.end().await;
}

#[actix::test]
async fn an_unwatched_area_receives_the_reason() {
    let world = WatchFixture::start(1).await;
    // Use another type, so that no watch could serve both.
    let x = world
        .subscribe(&Resource::new("", "v1", "secrets"), "b", "x")
        .await;
    x.watched().await;
    let area = world.area(Some("a"));
    let coverage = || area.coverage();
    eventually(coverage, |coverage| {
        *coverage == Coverage::Polled(Unwatched::Full(1))
    })
    .await;
    world.gate.refuse(MAPS_OF_A, 403);
    drop(x);
    let reason = eventually(coverage, |coverage| {
        matches!(
            coverage,
            Coverage::Polled(Unwatched::Refused(Denial::Forbidden, _))
        )
    })
    .await;
    assert!(format!("{reason:?}").contains("no watch of"), "{reason:?}");
    world.gate.allow();
    area.watched().await;
    world.write("a", "x", "1").await;
    area.holds(&["a/x"]).await;
    world.end().await;
}

#[actix::test]
async fn a_new_epoch_causes_a_list_and_a_new_filter_does_not() {
    let world = WatchFixture::start(5).await;
    world.write("a", "old", "1").await;
    let mut area = world.area(Some("a"));
    area.watched().await;
    area.mirror = Arc::default();
    area.set(area.mirror.clone(), 0);
    tokio::time::sleep(Duration::from_secs(1)).await;
    world.write("a", "new", "1").await;
    area.holds(&["a/new"]).await;
    assert_eq!(area.known().lists, 0);
    area.set(area.mirror.clone(), 1);
    area.holds(&["a/new", "a/old"]).await;
    assert_eq!(area.known().lists, 1);
    world.end().await;
}
