//! A Kubernetes watch as a stream of messages for an actor.
//!
//! Requests, decoding and retries run on the workers ([`Io`]). The actor receives only the fields
//! it needs, through a bounded channel, so a slow actor slows down its own watch and nothing else.

use std::any::Any;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use kube::runtime::watcher;
use kube::{Api, Resource};
use muster_kubeclient::api_text::{text, with_cause};
use muster_kubeclient::{Collection, OwnWrites, Step, Steps, answer_of, list_watch};
use muster_workqueue::{Backoff, BackoffPolicy};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tracing::{debug, error, warn};

use crate::erased::{Erased, erase, restore};
use crate::supervision::{Io, Running, StreamHealth, metrics, panic_text};

/// Capacity of the channel to the actor. Lists come in pages of 500, and two pages keep the decoder
/// busy while the actor handles one.
const BUFFER: usize = 1_000;

/// How long a retried watch must go without an error to count as recovered, provided the server has
/// accepted its request. A quiet stream has no event that would show it.
const RECOVERY_PERIOD: Duration = Duration::from_secs(5);

/// Server-side timeout of a watch request, in seconds. The next request resumes from the same
/// version. A silently dropped connection is detected 5 s after this timeout, so it is shorter than
/// the default of five minutes. Bookmarks cannot be used for that, because a quiet type may get
/// none. It is also below the 60 s after which balancers commonly end a silent response.
pub const WATCH_TIMEOUT_SECONDS: u32 = 50;

/// Delay after a panic. The next list will probably contain the same object.
pub const PANIC_DELAY: Duration = Duration::from_secs(1);

/// An event of a watch, with its object reduced to `T`.
#[derive(Debug)]
pub enum WatchEvent<T> {
    /// A list has started. Objects that do not appear before [`WatchEvent::Listed`] were deleted.
    Listing,
    /// An item of the list.
    Item(T),
    /// The list is complete.
    Listed,
    /// An object was created or changed.
    Changed(T),
    /// An object was deleted. Carries its last state.
    Gone(T),
}

impl<T> WatchEvent<T> {
    /// Converts the object of this event, if it has one.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> WatchEvent<U> {
        match self {
            Self::Listing => WatchEvent::Listing,
            Self::Item(object) => WatchEvent::Item(convert(object)),
            Self::Listed => WatchEvent::Listed,
            Self::Changed(object) => WatchEvent::Changed(convert(object)),
            Self::Gone(object) => WatchEvent::Gone(convert(object)),
        }
    }
}

/// Watches `api` for as long as the returned stream lives; it never ends by itself.
///
/// `reduce` runs on a worker, in order. Errors are reported to `health` and retried with
/// client-go's backoff, or sooner while the server may be restarting.
///
/// Every restart relists, which reveals missed deletions. A panic in `reduce`
/// restarts the watch.
pub fn watch<K, T>(
    io: &Io,
    api: Api<K>,
    config: watcher::Config,
    health: StreamHealth,
    mut reduce: impl FnMut(K) -> T + Send + 'static,
) -> impl Stream<Item = WatchEvent<T>> + Unpin + 'static
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
    T: Send + 'static,
{
    watch_steps(io, api, config, health, move |seen: WatchEvent<K>| {
        seen.map(&mut reduce)
    })
}

/// Like [`watch`], for a `reduce` that needs to know what happened to each object.
pub fn watch_steps<K, T>(
    io: &Io,
    api: Api<K>,
    config: watcher::Config,
    health: StreamHealth,
    reduce: impl FnMut(WatchEvent<K>) -> WatchEvent<T> + Send + 'static,
) -> impl Stream<Item = WatchEvent<T>> + Unpin + 'static
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
    T: Send + 'static,
{
    let config = watcher::Config {
        timeout: config.timeout.or(Some(WATCH_TIMEOUT_SECONDS)),
        ..config
    };
    reduced(io, Collection::new(api, config), health, reduce)
}

/// Like [`watch`], for objects that the caller writes. See [`Collection::without_echoes`].
pub fn watch_written<K, T>(
    io: &Io,
    api: Api<K>,
    own_writes: OwnWrites,
    health: StreamHealth,
    mut reduce: impl FnMut(K) -> T + Send + 'static,
) -> impl Stream<Item = WatchEvent<T>> + Unpin + 'static
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
    T: Send + 'static,
{
    let config = watcher::Config::default().timeout(WATCH_TIMEOUT_SECONDS);
    let collection = Collection::new(api, config).without_echoes(own_writes);
    reduced(io, collection, health, move |seen: WatchEvent<K>| {
        seen.map(&mut reduce)
    })
}

fn reduced<K, T>(
    io: &Io,
    collection: Collection,
    health: StreamHealth,
    mut reduce: impl FnMut(WatchEvent<K>) -> WatchEvent<T> + Send + 'static,
) -> impl Stream<Item = WatchEvent<T>> + Unpin + 'static
where
    K: Resource + Send + 'static,
    T: Send + 'static,
{
    picked(io, collection, health, move |step| {
        Some(reduce(match step {
            Ok(watcher::Event::Init) => WatchEvent::Listing,
            Ok(watcher::Event::InitApply(object)) => WatchEvent::Item(object),
            Ok(watcher::Event::InitDone) => WatchEvent::Listed,
            Ok(watcher::Event::Apply(object)) => WatchEvent::Changed(object),
            Ok(watcher::Event::Delete(object)) => WatchEvent::Gone(object),
            Err(_) => return None,
        }))
    })
}

/// Like [`watch`], but `pick` filters every event and error on the worker. The actor must report
/// the errors that `pick` passes on: they are neither logged nor sent to `health`. A silently
/// dropped connection is detected only by the timeout in `config`.
pub fn watch_some<K, T>(
    io: &Io,
    api: Api<K>,
    config: watcher::Config,
    health: StreamHealth,
    pick: impl FnMut(Result<watcher::Event<K>, &watcher::Error>) -> Option<T> + Send + 'static,
) -> impl Stream<Item = T> + Unpin + 'static
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
    T: Send + 'static,
{
    picked(io, Collection::new(api, config), health, pick)
}

fn picked<K, T>(
    io: &Io,
    collection: Collection,
    health: StreamHealth,
    mut pick: impl FnMut(Result<watcher::Event<K>, &watcher::Error>) -> Option<T> + Send + 'static,
) -> impl Stream<Item = T> + Unpin + 'static
where
    K: Resource + Send + 'static,
    T: Send + 'static,
{
    let pick =
        move |step: Result<Step, &watcher::Error>| pick(step.map(Step::into_event)).map(erase);
    Watching {
        task: start(io, collection, health, Box::new(pick)),
        item: PhantomData,
    }
}

/// Turns a step or an error of a watch into a message for the actor, or into none.
type Pick = Box<dyn FnMut(Result<Step, &watcher::Error>) -> Option<Erased> + Send>;

/// Starts the task of [`watch_some`]. It has no type parameters, so it is compiled only once.
fn start(io: &Io, collection: Collection, health: StreamHealth, mut pick: Pick) -> WatchTask {
    let (events, receiver) = mpsc::channel(BUFFER);
    let collection = Arc::new(collection);
    let task = io.run(async move {
        loop {
            let follow = async {
                let mut watch = retrying(Arc::clone(&collection), &health, &mut pick);
                while let Some(picked) = watch.next().await {
                    if events.send(picked).await.is_err() {
                        break;
                    }
                }
            };
            let Err(panic) = AssertUnwindSafe(follow).catch_unwind().await else {
                return; // the actor is gone
            };
            report_panic(&health, panic.as_ref());
            // Signal the gap to the actor now, as at the start of any list.
            let gap = AssertUnwindSafe(|| pick(Ok(Step::Listing)));
            if let Ok(Some(gap)) = std::panic::catch_unwind(gap)
                && events.send(gap).await.is_err()
            {
                return;
            }
            sleep(PANIC_DELAY).await;
        }
    });
    WatchTask {
        receiver,
        _running: task,
    }
}

/// Logs and counts a panic in the consumer of a watch, and marks the stream as failing.
pub fn report_panic(health: &StreamHealth, payload: &(dyn Any + Send)) {
    let panic = panic_text(payload);
    error!(
        stream = health.name(),
        panic, "watch panicked, restarting it"
    );
    metrics::stream_failed();
    health.failing(format_args!("panicked: {panic}"));
}

/// Like [`watch_some`], but runs in the task that polls the stream, which must be on a worker.
/// It has no buffer and does not catch panics.
pub fn watch_inline<'a, K, T>(
    api: &Api<K>,
    config: &watcher::Config,
    health: &'a StreamHealth,
    mut pick: impl FnMut(Result<watcher::Event<K>, &watcher::Error>) -> Option<T> + Send + 'a,
) -> BoxStream<'a, T>
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + 'static,
    T: Send + 'a,
{
    let collection = Arc::new(Collection::new(api.clone(), config.clone()));
    retrying(collection, health, move |step| {
        pick(step.map(Step::into_event))
    })
}

/// Starts a [`RetryingWatch`].
fn retrying<'a, T: Send + 'a>(
    collection: Arc<Collection>,
    health: &'a StreamHealth,
    pick: impl FnMut(Result<Step, &watcher::Error>) -> Option<T> + Send + 'a,
) -> BoxStream<'a, T> {
    let accepted = Arc::new(AtomicBool::new(false));
    let events = list_watch(collection, Arc::clone(&accepted));
    let watch = Box::new(RetryingWatch {
        events,
        accepted,
        health,
        backoff: Backoff::new(BackoffPolicy::REQUEST),
        delay: None,
        failed: false,
        is_away: false,
        logged: None,
    });
    let next = |(mut watch, mut pick): (Box<RetryingWatch<'a>>, _)| async move {
        let picked = watch.next(&mut pick).await?;
        Some((picked, (watch, pick)))
    };
    futures::stream::unfold((watch, pick), next).boxed()
}

/// A watch that backs off after errors and reports its health.
struct RetryingWatch<'a> {
    events: Steps,
    /// Whether the server accepted the latest request.
    accepted: Arc<AtomicBool>,
    health: &'a StreamHealth,
    backoff: Backoff,
    /// How long to wait before the next attempt.
    delay: Option<Duration>,
    failed: bool,
    /// Whether the last error was that the server could not be reached.
    is_away: bool,
    /// The last error logged as a warning. Repeats are logged at debug level.
    logged: Option<String>,
}

impl RetryingWatch<'_> {
    async fn next<T>(
        &mut self,
        pick: &mut impl FnMut(Result<Step, &watcher::Error>) -> Option<T>,
    ) -> Option<T> {
        loop {
            if let Some(delay) = self.delay.take() {
                sleep(delay).await;
            }
            let event = if self.failed {
                let Ok(event) = timeout(RECOVERY_PERIOD, self.events.next()).await else {
                    if self.accepted.load(Ordering::Relaxed) {
                        self.recovered();
                    }
                    continue;
                };
                event
            } else {
                self.events.next().await
            };
            let picked = match event? {
                Ok(event) => {
                    // Only a completed list or a later event proves that the watch works.
                    if !matches!(event, Step::Listing | Step::Item(_)) {
                        self.recovered();
                        self.backoff.succeeded();
                    }
                    pick(Ok(event))
                }
                Err(error) => {
                    let picked = pick(Err(&error));
                    metrics::stream_failed();
                    if picked.is_none() {
                        self.report(describe(&error));
                    }
                    self.failed = true;
                    self.delay = self.delay_after(&error);
                    picked
                }
            };
            if picked.is_some() {
                return picked;
            }
        }
    }

    fn delay_after(&mut self, error: &watcher::Error) -> Option<Duration> {
        let was_away = std::mem::replace(&mut self.is_away, is_unreachable(error));
        if was_away && answer_of(error).is_some_and(|status| status.code == 410) {
            // The server is back, and has only forgotten the version.
            self.backoff.succeeded();
            return None;
        }
        let delay = if self.is_away {
            self.backoff.unreachable()
        } else {
            self.backoff.failed_without_jitter()
        };
        // The same jitter as client-go's reflector.
        Some(delay.mul_f64(rand::random_range(1.0..=2.0)))
    }

    fn recovered(&mut self) {
        self.health.alive();
        self.failed = false;
        self.logged = None;
    }

    fn report(&mut self, error: String) {
        let stream = self.health.name();
        if self.logged.as_ref() == Some(&error) {
            debug!(stream, error, "watch failed again, retrying");
        } else {
            warn!(stream, error, "watch failed, retrying");
        }
        self.health.failing(&error);
        self.logged = Some(error);
    }
}

/// Returns whether the server is away, or a proxy says so.
fn is_unreachable(error: &watcher::Error) -> bool {
    use kube::Error::{HyperError, Service};
    match error {
        watcher::Error::InitialListFailed(Service(_) | HyperError(_))
        | watcher::Error::WatchStartFailed(Service(_) | HyperError(_)) => true,
        _ => answer_of(error).is_some_and(|status| [502, 503].contains(&status.code)),
    }
}

/// Describes a watch error in one line.
fn describe(error: &watcher::Error) -> String {
    let (what, why) = match error {
        watcher::Error::InitialListFailed(error) => ("list", text(error)),
        watcher::Error::WatchStartFailed(error) | watcher::Error::WatchFailed(error) => {
            ("watch", text(error))
        }
        watcher::Error::WatchError(status) => ("watch", status.message.clone()),
        watcher::Error::NoResourceVersion => return with_cause(error),
    };
    // The type is not served, for example because its CRD is not installed yet.
    if answer_of(error).is_some_and(|status| status.code == 404) {
        return format!("failed to {what}: the API server does not serve the type ({why})");
    }
    format!("failed to {what}: {why}")
}

/// The task of a watch and its messages. Dropping this cancels the task.
struct WatchTask {
    receiver: mpsc::Receiver<Erased>,
    _running: Running<()>,
}

/// The messages of a watch, with their type.
struct Watching<T> {
    task: WatchTask,
    item: PhantomData<fn() -> T>,
}

impl<T: 'static> Stream for Watching<T> {
    type Item = T;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Self::Item>> {
        self.task
            .receiver
            .poll_recv(cx)
            .map(|message| message.map(restore))
    }
}

#[cfg(test)]
mod tests {
    use http::{Request, Response};
    use http_body_util::StreamBody;
    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::api::{ObjectMeta, PostParams};
    use kube::client::Body;
    use muster_apiserver::{ApiServer, Storage};

    use super::*;
    use crate::supervision::Health;

    async fn create(client: &kube::Client, name: &str) {
        let api: Api<ConfigMap> = Api::namespaced(client.clone(), "default");
        let object = ConfigMap {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                ..ObjectMeta::default()
            },
            ..ConfigMap::default()
        };
        api.create(&PostParams::default(), &object).await.unwrap();
    }

    /// Returns a client whose lists are empty and whose watches hang, and a log of its requests.
    fn silent_server() -> (kube::Client, mpsc::UnboundedReceiver<String>) {
        type Frame = Result<http_body::Frame<bytes::Bytes>, std::io::Error>;
        let (asked, requests) = mpsc::unbounded_channel();
        let service = tower::service_fn(move |request: Request<Body>| {
            let uri = request.uri().to_string();
            let list = r#"{"kind": "ConfigMapList", "apiVersion": "v1",
                "metadata": {"resourceVersion": "7"}, "items": []}"#;
            let frames = if uri.contains("watch=true") {
                futures::stream::pending::<Frame>().left_stream()
            } else {
                let frame: Frame = Ok(http_body::Frame::data(list.into()));
                futures::stream::iter([frame]).right_stream()
            };
            asked.send(uri).unwrap();
            async { Ok::<_, std::io::Error>(Response::new(StreamBody::new(frames))) }
        });
        (kube::Client::new(service, "default"), requests)
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_connection_is_replaced_without_a_relist() {
        let (client, mut requests) = silent_server();
        let health = Health::new();
        let mut seen = watch(
            &Io::current(),
            Api::<ConfigMap>::namespaced(client, "default"),
            watcher::Config::default(),
            health.stream("maps"),
            |_| (),
        );
        assert!(matches!(seen.next().await, Some(WatchEvent::Listing)));
        assert!(matches!(seen.next().await, Some(WatchEvent::Listed)));
        assert!(!requests.recv().await.unwrap().contains("watch=true"));
        for failures in 1..=3 {
            let request = timeout(Duration::from_secs(60), requests.recv()).await;
            let request = request.unwrap().unwrap();
            for parameter in ["watch=true", "timeoutSeconds=50", "resourceVersion=7"] {
                assert!(request.contains(parameter), "{request}");
            }
            // After the silence and a backoff, it asks whether the server was restored meanwhile.
            let limit = Duration::from_secs(56 + (1 << failures));
            let request = timeout(limit, requests.recv()).await;
            assert!(request.unwrap().unwrap().ends_with("limit=500"));
            assert!(health.not_ready()[0].contains("silent"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_in_the_reducer_causes_a_relist() {
        let server = ApiServer::builder()
            .storage(Storage::Memory)
            .build()
            .await
            .unwrap();
        let client = server.client();
        let (health, mut panics) = (Health::new(), 2);
        let mut seen = watch(
            &Io::current(),
            Api::<ConfigMap>::namespaced(client.clone(), "default"),
            watcher::Config::default(),
            health.stream("maps"),
            move |object| {
                let name = object.metadata.name.unwrap_or_default();
                if name == "bad" && panics > 0 {
                    panics -= 1;
                    panic!("asked to");
                }
                name
            },
        );
        loop {
            match seen.next().await.unwrap() {
                WatchEvent::Listed => break,
                WatchEvent::Listing | WatchEvent::Item(_) => {}
                other => panic!("{other:?}"),
            }
        }
        assert!(health.not_ready().is_empty());
        create(&client, "bad").await;
        // The gap is signalled at once. The next list panics again, and the third delivers the
        // object.
        assert!(matches!(seen.next().await, Some(WatchEvent::Listing)));
        let reasons = health.not_ready();
        assert!(
            reasons[0].starts_with("maps: panicked: asked to"),
            "{reasons:?}"
        );
        let mut listings = 0;
        let listed = loop {
            match seen.next().await.unwrap() {
                WatchEvent::Listing => listings += 1,
                WatchEvent::Item(name) => break name,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!((listings, &*listed), (3, "bad"));
        assert!(matches!(seen.next().await, Some(WatchEvent::Listed)));
        assert!(health.not_ready().is_empty());
        create(&client, "good").await;
        assert!(matches!(seen.next().await, Some(WatchEvent::Changed(name)) if name == "good"));
    }
}
