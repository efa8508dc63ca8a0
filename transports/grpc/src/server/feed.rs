//! Turns a watch on the hub's API into the events of one subscription.
//!
//! A feed knows what its client has, and sends what differs. It reads the watch only as fast as the
//! client reads the feed. A resync corrects what it knows and lists again, so that answers and live
//! changes cannot overtake each other.

use std::collections::{HashMap, HashSet, VecDeque};
use std::fmt::Debug;
use std::sync::Arc;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::{self, BoxStream};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource};
use muster_cloudevents::{Action, Event, Message};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tonic::Status;
use tracing::{debug, warn};

use super::quota::{Quota, Share};
use super::registry::{Entry, Registered, Registry};
use super::reviews::User;
use crate::proto::CloudEvent;

/// Resync requests that may wait for a feed.
const MAX_RESYNCS: usize = 4;
/// The feeds of one user, each with a watch. Clusters that join with one token need two each.
const MAX_OF_USER: usize = 2048;
/// Objects that a feed holds while its client reads.
const PAGE_SIZE: u32 = 100;

/// How objects look to a client.
pub(super) trait View: Send + 'static {
    type Object: Resource + Clone + DeserializeOwned + Debug + Send + 'static;
    /// The most IDs that a feed keeps. Beyond that, it ends.
    const MAX_OBJECTS: usize;

    /// Returns the ID of an object, and a text that changes whenever the client must be notified.
    fn identify(&self, object: &Self::Object) -> (String, String);
    /// Encodes an object, unless there is nothing to tell yet.
    fn changed(&mut self, object: Self::Object, action: Action) -> Option<Event>;
    /// Encodes a deletion. `last` is missing if the watch did not see it.
    fn removed(&mut self, id: String, last: Option<Self::Object>) -> Option<Event>;
}

/// What a client says it has.
pub(super) struct Resync {
    /// Versions by ID.
    pub(super) known: HashMap<String, String>,
    /// Whether it lacks everything else.
    pub(super) is_complete: bool,
}

/// The feeds of a service.
pub(super) struct Feeds {
    registry: Registry<mpsc::Sender<Arc<Resync>>>,
    quota: Arc<Quota>,
}

impl Feeds {
    pub(super) fn new() -> Self {
        let quota = Quota::new(MAX_OF_USER, "subscriptions");
        Self {
            registry: Registry::default(),
            quota,
        }
    }

    pub(super) fn subscribe<V: View>(
        &self,
        name: &str,
        user: &User,
        api: Api<V::Object>,
        config: watcher::Config,
        view: V,
    ) -> Result<BoxStream<'static, CloudEvent>, Status> {
        let share = self.quota.share(user.key);
        share.add(1)?;
        let (sender, resyncs) = mpsc::channel(MAX_RESYNCS);
        let config = config.page_size(PAGE_SIZE);
        let start = move || {
            muster_kubeclient::watcher(api.clone(), config.clone())
                .default_backoff()
                .boxed()
        };
        let feed = Box::new(Feed {
            watch: start(),
            start: Box::new(start),
            view,
            resyncs,
            known: HashMap::new(),
            listed: HashSet::new(),
            gone: VecDeque::new(),
            registered: self.registry.add(name, user.key, sender),
            _share: share,
        });
        let events = stream::unfold(feed, async |mut feed| {
            let event = feed.next().await?;
            Some((Message::from(event).into(), feed))
        });
        Ok(events.boxed())
    }

    /// Passes a request to the feeds of this name, and waits until they have room for it.
    pub(super) async fn resync(&self, name: &str, resync: Resync) {
        let resync = Arc::new(resync);
        let senders = |feeds: &mut Vec<Entry<mpsc::Sender<_>>>| {
            feeds.iter().map(|it| it.value.clone()).collect()
        };
        let feeds: Vec<_> = self.registry.with(name, senders);
        join_all(feeds.iter().map(|feed| feed.send(Arc::clone(&resync)))).await;
    }
}

type Watch<K> = BoxStream<'static, watcher::Result<watcher::Event<K>>>;

struct Feed<V: View> {
    view: V,
    start: Box<dyn Fn() -> Watch<V::Object> + Send>,
    watch: Watch<V::Object>,
    resyncs: mpsc::Receiver<Arc<Resync>>,
    /// The versions that the client has, by ID.
    known: HashMap<String, String>,
    /// The IDs in the running list.
    listed: HashSet<String>,
    /// IDs that the client has and the last list did not.
    gone: VecDeque<String>,
    registered: Registered<mpsc::Sender<Arc<Resync>>>,
    _share: Share,
}

impl<V: View> Feed<V> {
    async fn next(&mut self) -> Option<Event> {
        while self.known.len() <= V::MAX_OBJECTS {
            let event = if let Some(id) = self.gone.pop_front() {
                self.view.removed(id, None)
            } else {
                tokio::select! {
                    biased;
                    resync = self.resyncs.recv() => {
                        self.resync(&*resync?);
                        None
                    }
                    event = self.watch.next() => self.observe(event?),
                }
            };
            if event.is_some() {
                return event;
            }
        }
        None
    }

    fn resync(&mut self, resync: &Resync) {
        if resync.is_complete {
            // The IDs stay, because their events may be on the way.
            self.known.values_mut().for_each(String::clear);
        }
        self.known.extend(resync.known.clone());
        self.watch = (self.start)();
    }

    fn observe(&mut self, event: watcher::Result<watcher::Event<V::Object>>) -> Option<Event> {
        let feed = &*self.registered.name;
        match event {
            Ok(watcher::Event::Init) => self.listed.clear(),
            Ok(watcher::Event::InitApply(object)) => return self.apply(object, true),
            Ok(watcher::Event::Apply(object)) => return self.apply(object, false),
            Ok(watcher::Event::Delete(object)) => {
                let (id, _) = self.view.identify(&object);
                self.known.remove(&id);
                return self.view.removed(id, Some(object));
            }
            Ok(watcher::Event::InitDone) => {
                let listed = std::mem::take(&mut self.listed);
                let gone = self.known.extract_if(|id, _| !listed.contains(id));
                self.gone.extend(gone.map(|(id, _)| id));
            }
            // OCM's agents subscribe to add-ons, which most hubs do not have.
            Err(watcher::Error::InitialListFailed(kube::Error::Api(status)))
                if status.code == 404 =>
            {
                debug!(feed, "the hub does not have the kind of a subscription");
            }
            Err(error) => warn!(feed, %error, "failed to watch for a subscription, retrying"),
        }
        None
    }

    fn apply(&mut self, object: V::Object, is_listed: bool) -> Option<Event> {
        let (id, version) = self.view.identify(&object);
        if is_listed {
            self.listed.insert(id.clone());
        }
        let action = match self.known.insert(id, version.clone()) {
            Some(known) if known == version => return None,
            _ if is_listed => Action::ResyncResponse,
            Some(_) => Action::UpdateRequest,
            None => Action::CreateRequest,
        };
        self.view.changed(object, action)
    }
}
