//! Lists objects and then watches them. See ADR 0035 for why this is not kube's watcher.
//!
//! ```text
//! Start ──► Listing ──► Resuming ◄──► Watching
//!   ▲──────────┴───────────┴─────────────┘  a list has failed, or a watch cannot resume
//! ```
//!
//! The rules are those of "Efficient detection of changes" in the Kubernetes API concepts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::vec;

use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use kube::api::WatchEvent;
use kube::runtime::watcher::{Config, Error, Event, Result};
use kube::{Api, Resource};
use muster_net::packing::{Damaged, Mode, Unpacker};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use crate::buffering::Buffering;
use crate::collection::Collection;
use crate::delivered::Delivered;
use crate::event_reader::EventReader;
use crate::object::{AnyObject, Page, Versioned};
use crate::sparing::{MAX_OBJECTS, Sparing};

/// A watch that ends sooner than this without a change has achieved nothing.
const SHORT_WATCH: Duration = Duration::from_secs(1);
/// So many of those in a row are a failure. One may have met a server that was shutting down.
const MAX_SHORT_WATCHES: u8 = 3;

/// A step of a list or a watch.
#[derive(Debug)]
pub enum Step {
    /// A list starts.
    Listing,
    /// An item of the list.
    Item(AnyObject),
    /// The list is complete. The next poll sends the watch request.
    Listed,
    /// An object was created.
    Added(AnyObject),
    /// An object was changed.
    Modified(AnyObject),
    /// An object was deleted.
    Deleted(AnyObject),
}

impl Step {
    /// Returns the event of kube's watcher. `K` must be the type of the [`Collection`].
    pub fn into_event<K: Versioned>(self) -> Event<K> {
        match self {
            Self::Listing => Event::Init,
            Self::Item(object) => Event::InitApply(object.downcast()),
            Self::Listed => Event::InitDone,
            Self::Added(object) | Self::Modified(object) => Event::Apply(object.downcast()),
            Self::Deleted(object) => Event::Delete(object.downcast()),
        }
    }
}

/// The steps of lists and watches, and their errors.
pub type Steps = BoxStream<'static, Result<Step>>;

/// Like [`Steps`], as kube's watcher has them.
pub type Events<K> = BoxStream<'static, Result<Event<K>>>;

/// Like [`list_watch`], with the arguments of kube's watcher. The caller must back off after errors.
pub fn watcher<K>(api: Api<K>, config: Config) -> Events<K>
where
    K: Resource + Clone + DeserializeOwned + Send + 'static,
{
    let steps = list_watch(Arc::new(Collection::new(api, config)), Arc::default());
    steps.map_ok(Step::into_event).boxed()
}

/// Returns an endless stream that sends requests only while it is polled, and retries at the next
/// poll after an error. `accepted` is true while the server has a watch open for it.
pub fn list_watch(collection: Arc<Collection>, accepted: Arc<AtomicBool>) -> Steps {
    // Only for an agent's works. Brief watches of every type would burden a server after an outage.
    let buffering = Buffering::new(collection.own_writes.is_some());
    let watch = Box::new(ListWatch {
        collection,
        buffering,
        accepted,
        version: String::new(),
        was_cut_off: false,
        delivered: Delivered::default(),
        opened: Instant::now(),
        short_watches: 0,
        unpacker: Unpacker::default(),
        mode: Mode::Differences,
        sparing: None,
        page_size: None,
        state: State::Start,
    });
    stream::unfold(watch, |mut watch| async {
        let event = watch.next().await;
        match &event {
            Ok(step) => watch.delivered.note(step),
            Err(error) if needs_relist(error) => watch.enter(State::Start),
            // A proxy answers for a server that is down.
            Err(error) => watch.was_cut_off |= answer_of(error).is_none_or(|it| it.code >= 500),
        }
        Some((event, watch))
    })
    .boxed()
}

enum State {
    Start,
    /// The rest of a page, and the one that follows it.
    Listing(vec::IntoIter<AnyObject>, Option<PageToken>),
    Resuming,
    Watching(EventReader),
}

/// A page of a list, by its continue token. The first has none.
struct PageToken(Option<String>);

struct ListWatch {
    collection: Arc<Collection>,
    buffering: Buffering,
    accepted: Arc<AtomicBool>,
    /// The resource version to resume from.
    version: String,
    /// Whether the server may have been restored since it gave out that version.
    was_cut_off: bool,
    delivered: Delivered,
    /// When the latest watch was opened.
    opened: Instant,
    /// How many watches in a row have ended at once, since the last change.
    short_watches: u8,
    /// The objects as of `version`, from which the server's differences start.
    unpacker: Unpacker,
    /// What the open watch has asked for, or the next one will.
    mode: Mode,
    /// Set if the list has had only metadata.
    sparing: Option<Sparing>,
    /// The objects in a page of the running list, which large ones lower.
    page_size: Option<u32>,
    state: State,
}

impl ListWatch {
    /// Requests are boxed, so that an idle watch does not keep the room for them.
    async fn next(&mut self) -> Result<Step> {
        loop {
            match &mut self.state {
                State::Start => {
                    (self.was_cut_off, self.sparing, self.page_size) = (false, None, None);
                    self.unpacker = Unpacker::default();
                    self.enter(State::Listing(
                        vec::IntoIter::default(),
                        Some(PageToken(None)),
                    ));
                    return Ok(Step::Listing);
                }
                State::Listing(items, next) => {
                    if let Some(item) = items.next() {
                        return Ok(Step::Item(item));
                    }
                    let Some(page) = next.take() else {
                        self.enter(State::Resuming);
                        return Ok(Step::Listed);
                    };
                    Box::pin(self.list(page)).await?;
                }
                State::Resuming if self.was_cut_off => {
                    let server = Box::pin(self.collection.inventory()).await;
                    let server = server.map_err(Error::WatchStartFailed)?;
                    if !self.delivered.can_resume(&self.version, &server) {
                        self.enter(State::Start);
                    }
                    self.was_cut_off = false;
                }
                State::Resuming => Box::pin(self.open()).await?,
                State::Watching(reader) => {
                    let decoder = self.collection.decoder.object;
                    let event = reader.next(decoder, &mut self.unpacker);
                    let event = match self.delivered.deadline() {
                        Some(deadline) => Box::pin(timeout_at(deadline, event)).await,
                        None => Ok(event.await),
                    };
                    let Ok(event) = event else {
                        self.enter(State::Start);
                        continue;
                    };
                    let Some(event) = event else {
                        let has_gone_silent = reader.has_gone_silent;
                        self.enter(State::Resuming);
                        if has_gone_silent {
                            self.buffering.stalled();
                            self.short_watches = 0;
                            // The server ends such a watch on time, which also empties a proxy's buffer.
                            self.mode = Mode::Whole;
                            let error = kube::Error::Service("the watch has gone silent".into());
                            return Err(Error::WatchFailed(error));
                        }
                        self.mode = Mode::Differences;
                        self.buffering.ended();
                        self.watch_ended()?;
                        // A proxy may hold the head of the next response back until that ends too.
                        let is_brief = self.buffering.is_brief();
                        self.accepted.store(is_brief, Ordering::Relaxed);
                        continue;
                    };
                    let event = match event {
                        Err(kube::Error::Service(error))
                            if error.is::<Damaged>() && self.mode == Mode::Differences =>
                        {
                            self.enter(State::Resuming);
                            self.mode = Mode::Whole;
                            continue;
                        }
                        event => event.map_err(Error::WatchFailed)?,
                    };
                    if !matches!(event, WatchEvent::Bookmark(_)) {
                        self.buffering.changed();
                    }
                    let step = if self.sparing.is_some() {
                        Box::pin(self.follow_sparingly(event)).await?
                    } else {
                        self.follow(event)?
                    };
                    if let Some(event) = step {
                        self.short_watches = 0;
                        return Ok(event);
                    }
                }
            }
        }
    }

    async fn open(&mut self) -> Result<()> {
        let only_metadata = self.sparing.as_ref().is_some_and(Sparing::only_metadata);
        let seconds = self.buffering.begin(self.collection.timeout_seconds());
        let request = self
            .collection
            .watch(&self.version, self.mode, only_metadata, seconds);
        let response = request.await;
        match response {
            Ok(reader) => {
                self.enter(State::Watching(reader));
                self.opened = self.buffering.opened();
                Ok(())
            }
            Err(error) => {
                self.enter(State::Resuming);
                self.buffering.failed_to_open();
                Err(Error::WatchStartFailed(error))
            }
        }
    }

    /// Fails if the server ends every watch at once, so that the caller backs off.
    fn watch_ended(&mut self) -> Result<()> {
        self.short_watches = if self.opened.elapsed() < SHORT_WATCH {
            self.short_watches.saturating_add(1)
        } else {
            0
        };
        if self.short_watches < MAX_SHORT_WATCHES {
            return Ok(());
        }
        // The event that calls for a list may have been lost. If one list does not help, no other will.
        if self.short_watches == MAX_SHORT_WATCHES {
            self.enter(State::Start);
        }
        let error = kube::Error::Service("the server ends each watch at once".into());
        Err(Error::WatchFailed(error))
    }

    fn enter(&mut self, state: State) {
        let is_watching = matches!(state, State::Watching(_));
        self.accepted.store(is_watching, Ordering::Relaxed);
        self.state = state;
    }

    async fn list(&mut self, PageToken(continue_token): PageToken) -> Result<()> {
        let list = self.page(continue_token).await;
        let list = list.map_err(Error::InitialListFailed)?;
        if list.continue_token.is_none() {
            self.advance(list.resource_version.as_deref())?;
        }
        let next = list.continue_token.map(|token| PageToken(Some(token)));
        self.enter(State::Listing(list.items.into_iter(), next));
        Ok(())
    }

    async fn page(&mut self, continue_token: Option<String>) -> kube::Result<Page> {
        let collection = &*self.collection;
        if let (Some(writes), None) = (&collection.own_writes, &continue_token) {
            let outline = collection.outline(MAX_OBJECTS, &mut self.unpacker).await?;
            if !outline.only_metadata {
                return Ok(outline);
            }
            if outline.continue_token.is_none() {
                let sparing = self.sparing.insert(Sparing::new(writes.clone()));
                let items = sparing.read_all(collection, outline.items).await?;
                return Ok(Page { items, ..outline });
            }
        }
        collection
            .list(continue_token, &mut self.page_size, &mut self.unpacker)
            .await
    }

    /// Like [`Self::follow`]. If the object cannot be read, the next watch has the same event again.
    async fn follow_sparingly(&mut self, event: WatchEvent<AnyObject>) -> Result<Option<Step>> {
        let version = match &event {
            WatchEvent::Added(it) | WatchEvent::Modified(it) | WatchEvent::Deleted(it) => {
                it.resource_version().map(str::to_owned)
            }
            _ => return self.follow(event),
        };
        let Some(sparing) = &mut self.sparing else {
            return self.follow(event);
        };
        let completed = sparing.complete(&self.collection, event).await;
        if sparing.outgrow() || completed.is_err() {
            self.enter(State::Resuming);
        }
        let event = completed.map_err(Error::WatchStartFailed)?;
        let step = event.map_or(Ok(None), |it| self.follow(it))?;
        // The object can be newer than its event.
        self.advance(version.as_deref())?;
        Ok(step)
    }

    /// Advances to an event's version. Returns `None` for a bookmark.
    fn follow(&mut self, event: WatchEvent<AnyObject>) -> Result<Option<Step>> {
        let (object, step): (_, fn(AnyObject) -> Step) = match event {
            WatchEvent::Added(object) => (object, Step::Added),
            WatchEvent::Modified(object) => (object, Step::Modified),
            WatchEvent::Deleted(object) => (object, Step::Deleted),
            WatchEvent::Bookmark(bookmark) => {
                self.advance(Some(&bookmark.metadata.resource_version))?;
                return Ok(None);
            }
            WatchEvent::Error(status) => return Err(Error::WatchError(status)),
        };
        self.advance(object.resource_version())?;
        Ok(Some(step(object)))
    }

    fn advance(&mut self, version: Option<&str>) -> Result<()> {
        let version = version.filter(|version| !version.is_empty());
        version
            .ok_or(Error::NoResourceVersion)?
            .clone_into(&mut self.version);
        Ok(())
    }
}

/// Returns the API server's status in a watch error, if it has one.
pub fn answer_of(error: &Error) -> Option<&kube::core::Status> {
    match error {
        Error::InitialListFailed(kube::Error::Api(status))
        | Error::WatchStartFailed(kube::Error::Api(status))
        | Error::WatchFailed(kube::Error::Api(status))
        | Error::WatchError(status) => Some(status),
        _ => None,
    }
}

fn needs_relist(error: &Error) -> bool {
    match error {
        Error::InitialListFailed(_)
        | Error::NoResourceVersion
        // A resumed watch would meet the same event again.
        | Error::WatchFailed(kube::Error::LinesCodecMaxLineLengthExceeded) => true,
        // As in client-go. The same version would probably get the same error again.
        Error::WatchError(status) => status.code != 429,
        _ => answer_of(error).is_some_and(|status| status.code == 410),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::client::Body;
    use kube::core::PartialObjectMeta;
    use serde_json::{Value, json};
    use tokio::time::timeout;

    use super::*;

    type Response = (u16, String);

    fn object(version: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": format!("x{version}"), "resourceVersion": version}})
    }

    fn page(version: &str, token: &str) -> Response {
        let list = json!({"metadata": {"resourceVersion": version, "continue": token},
            "items": [object("1"), object("2")]});
        (200, list.to_string())
    }

    fn status(code: u16) -> Value {
        json!({"kind": "Status", "status": "Failure", "code": code})
    }

    fn events(events: &[(&str, Value)]) -> Response {
        let line = |(kind, object): &(&str, Value)| {
            json!({"type": kind, "object": object}).to_string() + "\n"
        };
        (200, events.iter().map(line).collect())
    }

    /// Returns the requests, events and errors of a watcher, up to the first request without a response.
    async fn transcript<K: Resource<DynamicType = ()>>(
        start: fn(Api<K>, Config) -> Events<K>,
        responses: &[Response],
    ) -> Vec<String> {
        let log = Arc::new(Mutex::new(Vec::new()));
        let (requests, mut responses) = (Arc::clone(&log), Vec::from(responses).into_iter());
        let server = tower::service_fn(move |mut request: http::Request<Body>| {
            request.headers_mut().remove(muster_net::packing::HEADER);
            let line = format!("{} {:?}", request.uri(), request.headers());
            requests.lock().unwrap().push(line);
            let response = responses.next();
            async {
                let Some((code, body)) = response else {
                    return std::future::pending().await;
                };
                if code == 0 {
                    return Err(std::io::Error::other("connection refused"));
                }
                let response = http::Response::builder().status(code);
                Ok(response.body(Body::from(body.into_bytes())).unwrap())
            }
        });
        let config = Config::default().labels("a=b").fields("c=d");
        let mut events = start(Api::all(kube::Client::new(server, "default")), config);
        while let Ok(Some(event)) = timeout(Duration::from_secs(1), events.next()).await {
            let line = event.map_or_else(|error| error.to_string(), |event| event.to_string());
            log.lock().unwrap().push(line);
        }
        log.lock().unwrap().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn requests_and_events_match_those_of_kube() {
        let responses = [
            (500, status(500).to_string()),
            page("3", "more"),
            (410, status(410).to_string()),
            page("", ""),
            page("4", "more"),
            page("4", ""),
            (403, status(403).to_string()),
            (400, "bad request".to_owned()),
            events(&[]),
            events(&[("ADDED", object("5")), ("MODIFIED", object("6"))]),
            events(&[("DELETED", object("7"))]),
            events(&[("BOOKMARK", object("8"))]),
            events(&[("ERROR", status(429)), ("ADDED", object("9"))]),
            events(&[("ERROR", status(410)), ("ADDED", object("10"))]),
            page("11", ""),
            events(&[("ADDED", object(""))]),
            page("12", ""),
        ];
        let whole = transcript::<ConfigMap>(watcher, &responses).await;
        assert!(whole.last().unwrap().contains("resourceVersion=12"));
        let of_kube = transcript::<ConfigMap>(
            |api, it| kube::runtime::watcher(api, it).boxed(),
            &responses,
        );
        assert_eq!(whole, of_kube.await);

        let metadata = transcript::<PartialObjectMeta<ConfigMap>>;
        assert_eq!(
            metadata(watcher, &responses).await,
            metadata(
                |api, it| kube::runtime::watcher(api, it).boxed(),
                &responses
            )
            .await
        );
    }

    #[tokio::test(start_paused = true)]
    async fn after_an_outage_a_watch_resumes_unless_the_server_went_back() {
        for (version, resumes) in [("30", true), ("31", true), ("4", false)] {
            let responses = [page("30", ""), (0, String::new()), page(version, "")];
            let log = transcript::<ConfigMap>(watcher, &responses).await;
            assert_eq!(
                log.last().unwrap().contains("watch=true"),
                resumes,
                "{log:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_that_cannot_resume_relists() {
        for response in [
            (410, status(410).to_string()),
            (200, " ".repeat(33 << 20)),
            events(&[("ERROR", status(500))]),
            events(&[("ERROR", status(504))]),
        ] {
            let log = transcript::<ConfigMap>(watcher, &[page("3", ""), response]).await;
            assert_eq!(log[log.len() - 2..], log[..2], "{log:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn watches_that_keep_ending_at_once_are_an_error() {
        let empty = [
            events(&[]),
            events(&[("BOOKMARK", object("4"))]),
            events(&[]),
        ];
        for count in [2, 3] {
            let responses = [&[page("3", "")], &empty[..count]].concat();
            let log = transcript::<ConfigMap>(watcher, &responses).await;
            let fails = log.iter().any(|it| it.ends_with("ends each watch at once"));
            assert_eq!(fails, count == 3, "{log:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn watches_that_keep_ending_at_once_cause_one_list() {
        let mut responses = vec![page("3", ""), events(&[]), events(&[]), events(&[])];
        // The last page answers the check before a watch resumes.
        responses.extend([page("9", ""), events(&[]), page("9", "")]);
        let log = transcript::<ConfigMap>(watcher, &responses).await;
        let starts = log.iter().filter(|it| **it == log[0]);
        assert_eq!(starts.count(), 2, "{log:?}");
        assert!(log.last().unwrap().contains("resourceVersion=9"), "{log:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_without_a_response_fails_and_is_repeated() {
        for (responses, expected) in [(vec![], "60s"), (vec![page("3", "")], "30s")] {
            let mut responses = responses.into_iter();
            let server = tower::service_fn(move |_: http::Request<Body>| {
                let response = responses.next();
                async {
                    let Some((_, body)) = response else {
                        return std::future::pending::<std::io::Result<_>>().await;
                    };
                    Ok(http::Response::new(Body::from(body.into_bytes())))
                }
            });
            let api = Api::<ConfigMap>::all(kube::Client::new(server, "default"));
            let errors = watcher(api, Config::default()).filter_map(async |it| it.err());
            let errors = timeout(Duration::from_secs(200), errors.take(2).collect::<Vec<_>>());
            let first = errors.await.unwrap()[0].to_string();
            assert!(first.ends_with(expected), "{first}");
        }
    }
}
