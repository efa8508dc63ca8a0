//! Fault injection between a client and its API server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Method, Request, Response, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use crate::wait::eventually;

type ResponseBody = UnsyncBoxBody<Bytes, tower::BoxError>;
type Outcome = Result<Response<ResponseBody>, tower::BoxError>;
type Rule = Box<dyn FnMut(&Method, &Uri) -> Option<Fault> + Send>;

fn boxed(body: Body) -> ResponseBody {
    body.map_err(Into::into).boxed_unsync()
}

fn respond(code: u16, body: String) -> Outcome {
    let body = boxed(Body::from(body.into_bytes()));
    Ok(Response::builder().status(code).body(body)?)
}

fn failure(code: u16, reason: &str, message: &str) -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "status": "Failure",
        "code": code, "reason": reason, "message": message})
}

async fn rewrite(response: Response<Body>, edit: impl FnOnce(&mut Value)) -> Outcome {
    let (parts, body) = response.into_parts();
    let mut value: Value = serde_json::from_slice(&body.collect_bytes().await?)?;
    edit(&mut value);
    respond(parts.status.as_u16(), value.to_string())
}

fn has_segment(path: &str, segment: &str) -> bool {
    path.split(['/', '?']).any(|part| part == segment)
}

/// A proxy that records requests, counts open watches and injects faults.
#[derive(Clone, Default)]
pub struct Gate {
    state: Arc<Mutex<GateState>>,
    watch_fault: Arc<watch::Sender<WatchFault>>,
    release: Arc<Notify>,
}

impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Gate").finish_non_exhaustive()
    }
}

/// A fault for open watches.
#[derive(Debug, Clone, Copy, Default)]
pub enum WatchFault {
    /// They hang without closing.
    #[default]
    Silent,
    /// They are disconnected.
    Cut,
}

/// A fault for one request. Only `Broken`, `Refused` and `Throttled` affect a watch request.
#[derive(Debug, Clone)]
pub enum Fault {
    /// The connection is reset.
    Broken,
    /// The request fails with this status code, reason and message.
    Refused(u16, &'static str, &'static str),
    /// The request fails with 429 and this `retryAfterSeconds`.
    Throttled(u32),
    /// The request hangs.
    Silent,
    /// The request is delayed.
    Slow(Duration),
    /// The request waits for [`Gate::release`] before it reaches the server.
    Held,
    /// The server handles the request, but the response waits for [`Gate::release`].
    HeldResponse,
    /// The request gets this body without reaching the server.
    Body(String),
    /// This function edits the server's response.
    Rewritten(fn(&mut Value)),
}

/// A request other than a watch.
#[derive(Debug, Clone)]
pub struct LoggedRequest {
    /// The HTTP method.
    pub method: Method,
    /// The path, without the query.
    pub path: String,
    /// The time it reached the gate.
    pub sent: Instant,
    /// The status code, once there is a response.
    pub code: Option<u16>,
}

#[derive(Default)]
struct GateState {
    rule: Option<Rule>,
    latency: Option<Duration>,
    log: Vec<LoggedRequest>,
    /// The length of `log` at the last [`Gate::clear`].
    cleared: usize,
    in_flight: usize,
    max_in_flight: usize,
    held: usize,
    /// Watches up to this serial number drop their events.
    muted_up_to: usize,
    muted_resources: Vec<String>,
    /// Open watches by path.
    open: BTreeMap<String, usize>,
    most: usize,
    opened: usize,
    /// Path suffixes, each with the status code to respond with.
    refused: Vec<(String, u16)>,
    /// Whether lists are exempt from `refused`.
    lists_allowed: bool,
    refusals: usize,
    /// URI substrings, each with the fault for the next matching request.
    faults: Vec<(String, Fault)>,
    /// URIs of all requests that were not refused.
    asked: Vec<String>,
    /// API groups whose aggregated server is down.
    stale: Vec<String>,
    /// API groups that are hidden from discovery.
    hidden: Vec<String>,
    /// Path suffixes, each with a delay.
    slow: Vec<(String, Duration)>,
    /// Requests so far, by path.
    requests: BTreeMap<String, usize>,
}

/// Counts an open watch until it is dropped.
struct Opened {
    gate: Gate,
    serial: usize,
    path: String,
}

impl Opened {
    fn is_muted(&self) -> bool {
        let state = self.gate.lock();
        let mut resources = state.muted_resources.iter();
        self.serial <= state.muted_up_to || resources.any(|name| has_segment(&self.path, name))
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        let mut state = self.gate.lock();
        if let Some(count) = state.open.get_mut(&self.path) {
            *count -= 1;
        }
        state.open.retain(|_, count| *count > 0);
    }
}

impl Gate {
    fn lock(&self) -> MutexGuard<'_, GateState> {
        // A rule may panic on purpose.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a client whose requests to `server` pass through the gate.
    pub fn client(&self, server: Client) -> Client {
        let gate = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let (gate, server) = (gate.clone(), server.clone());
            async move { gate.pass(server, request).await }
        });
        Client::new(service, "default")
    }

    /// Picks the fault for a request, and logs the request and its response.
    async fn pass(&self, server: Client, request: Request<Body>) -> Outcome {
        let fault = self.take_fault(request.method(), request.uri());
        if request
            .uri()
            .query()
            .is_some_and(|query| query.contains("watch=true"))
        {
            return self.dispatch(server, request, fault).await;
        }
        let index = {
            let mut state = self.lock();
            state.log.push(LoggedRequest {
                method: request.method().clone(),
                path: request.uri().path().to_owned(),
                sent: Instant::now(),
                code: None,
            });
            state.log.len() - 1
        };
        let response = self.dispatch(server, request, fault).await?;
        self.lock().log[index].code = Some(response.status().as_u16());
        Ok(response)
    }

    async fn dispatch(
        &self,
        server: Client,
        request: Request<Body>,
        fault: Option<Fault>,
    ) -> Outcome {
        let query = request.uri().query().unwrap_or_default().to_owned();
        let selector = query
            .split('&')
            .find_map(|pair| pair.strip_prefix("fieldSelector=metadata.name%3D"));
        let mut path = request.uri().path().to_owned();
        if let Some(name) = selector {
            path = format!("{path}?{name}");
        }
        if let Some(wait) = self.arrival(&path) {
            sleep(wait).await;
        }
        let refused = self.lock().refused.clone();
        let refused = refused.iter().find(|(part, _)| path.ends_with(&**part));
        let exempt = self.lock().lists_allowed && !query.contains("watch=true");
        let refused = refused.filter(|_| !exempt).map(|(_, code)| *code);
        if let Some(code) = refused {
            return self.reject(
                code,
                &failure(code, "Refused", &format!("no watch of {path}")),
            );
        }
        match fault {
            Some(Fault::Broken) => return Err("connection reset by test".into()),
            Some(Fault::Refused(code, reason, message)) => {
                return self.reject(code, &failure(code, reason, message));
            }
            Some(Fault::Throttled(seconds)) => {
                let mut status = failure(429, "TooManyRequests", "throttled by test");
                status["details"] = json!({"retryAfterSeconds": seconds});
                return self.reject(429, &status);
            }
            _ => {}
        }
        self.lock().asked.push(request.uri().to_string());
        if query.contains("watch=true") {
            self.forward_watch(server, request, path).await
        } else {
            self.forward(server, request, fault).await
        }
    }

    fn reject(&self, code: u16, status: &Value) -> Outcome {
        self.lock().refusals += 1;
        respond(code, status.to_string())
    }

    async fn forward(
        &self,
        server: Client,
        request: Request<Body>,
        fault: Option<Fault>,
    ) -> Outcome {
        let mut delay = self.lock().latency;
        match &fault {
            Some(Fault::Silent) => return std::future::pending().await,
            Some(Fault::Body(body)) => return respond(200, body.clone()),
            Some(Fault::Slow(duration)) => delay = Some(*duration),
            Some(Fault::Held) => self.hold().await,
            _ => {}
        }
        let edits_discovery = {
            let mut state = self.lock();
            state.in_flight += 1;
            state.max_in_flight = state.max_in_flight.max(state.in_flight);
            request.uri().path() == "/apis" && !(state.stale.is_empty() && state.hidden.is_empty())
        };
        if let Some(delay) = delay {
            sleep(delay).await;
        }
        let response = server.send(request).await;
        self.lock().in_flight -= 1;
        let response = response?;
        match fault {
            Some(Fault::Rewritten(edit)) => return rewrite(response, edit).await,
            Some(Fault::HeldResponse) => self.hold().await,
            _ => {}
        }
        if edits_discovery {
            return rewrite(response, |groups| self.edit_discovery(groups)).await;
        }
        Ok(response.map(boxed))
    }

    async fn hold(&self) {
        let released = self.release.notified();
        self.lock().held += 1;
        released.await;
    }

    async fn forward_watch(&self, server: Client, request: Request<Body>, path: String) -> Outcome {
        let opened = {
            let mut state = self.lock();
            *state.open.entry(path.clone()).or_default() += 1;
            state.opened += 1;
            state.most = state.most.max(state.open.values().sum());
            Opened {
                gate: self.clone(),
                serial: state.opened,
                path,
            }
        };
        let fault = self.watch_fault.subscribe();
        let response = server.send(request).await?;
        Ok(response.map(|body| {
            let frames = Box::pin(BodyStream::new(body));
            let open = Some((frames, fault, opened));
            let frames = stream::unfold(open, |open| async {
                let (mut frames, mut fault, opened) = open?;
                tokio::select! {
                    biased;
                    _ = fault.changed() => {}
                    frame = frames.next() => {
                        let mut frame = frame?.map_err(tower::BoxError::from);
                        if opened.is_muted() {
                            frame = frame.map(|frame| frame.map_data(|_| Bytes::new()));
                        }
                        return Some((frame, Some((frames, fault, opened))));
                    }
                }
                if matches!(*fault.borrow(), WatchFault::Silent) {
                    std::future::pending::<()>().await;
                }
                let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
                Some((Err(reset.into()), None))
            });
            StreamBody::new(frames).boxed_unsync()
        }))
    }

    fn take_fault(&self, method: &Method, uri: &Uri) -> Option<Fault> {
        let mut state = self.lock();
        let text = uri.to_string();
        match state
            .faults
            .iter()
            .position(|(part, _)| text.contains(&**part))
        {
            Some(index) => Some(state.faults.remove(index).1),
            None => state.rule.as_mut().and_then(|rule| rule(method, uri)),
        }
    }

    /// Sets the rule that picks a fault for each request, given its method and path.
    pub fn fail(&self, mut rule: impl FnMut(&Method, &str) -> Option<Fault> + Send + 'static) {
        self.fail_by_uri(move |method, uri| rule(method, uri.path()));
    }

    /// Sets a rule like [`Gate::fail`], with access to the query.
    pub fn fail_by_uri(&self, rule: impl FnMut(&Method, &Uri) -> Option<Fault> + Send + 'static) {
        self.lock().rule = Some(Box::new(rule));
    }

    /// Delays all requests except watches. Even a zero delay waits for the next timer tick.
    pub fn set_latency(&self, latency: Duration) {
        self.lock().latency = Some(latency);
    }

    /// Returns the number of requests and responses held so far.
    pub fn held(&self) -> usize {
        self.lock().held
    }

    /// Waits until the first request or response is held.
    pub async fn wait_for_held(&self) {
        eventually("a request is held", || async {
            if self.held() > 0 {
                Ok(())
            } else {
                Err(self.requests())
            }
        })
        .await;
    }

    /// Releases the requests and responses that are currently held.
    pub fn release(&self) {
        self.release.notify_waiters();
    }

    /// Drops all further events of the open watches. Later watches are not affected.
    pub fn mute_watches(&self) {
        let mut state = self.lock();
        state.muted_up_to = state.opened;
    }

    /// Drops all further watch events of a resource, even on later watches.
    pub fn mute_resource(&self, resource: &str) {
        self.lock().muted_resources.push(resource.to_owned());
    }

    /// Injects a fault into the next request whose URI contains `part`.
    pub fn fail_next(&self, part: &str, fault: Fault) {
        self.lock().faults.push((part.to_owned(), fault));
    }

    /// Returns whether any injected fault is still pending.
    pub fn has_faults(&self) -> bool {
        !self.lock().faults.is_empty()
    }

    /// Injects a fault into all open watches. Later ones are not affected.
    pub fn break_watches(&self, fault: WatchFault) {
        self.watch_fault.send_replace(fault);
    }

    /// Returns the queries of the accepted lists or watches of a collection.
    pub fn asked(&self, path: &str, watches: bool) -> Vec<String> {
        let state = self.lock();
        let asked = state.asked.iter().filter_map(|uri| uri.split_once('?'));
        asked
            .filter(|(full, query)| full.ends_with(path) && query.contains("watch=true") == watches)
            .map(|(_, query)| query.to_owned())
            .collect()
    }

    /// Rewrites a discovery response to mark stale groups and omit hidden ones.
    fn edit_discovery(&self, groups: &mut Value) {
        let (stale, hidden) = {
            let state = self.lock();
            (state.stale.clone(), state.hidden.clone())
        };
        if let Some(groups) = groups["items"].as_array_mut() {
            let is_hidden = |group: &Value| {
                hidden
                    .iter()
                    .any(|name| group["metadata"]["name"] == **name)
            };
            groups.retain(|group| !is_hidden(group));
        }
        for group in groups["items"].as_array_mut().into_iter().flatten() {
            if stale.iter().any(|name| group["metadata"]["name"] == **name) {
                for version in group["versions"].as_array_mut().into_iter().flatten() {
                    version["freshness"] = json!("Stale");
                    version["resources"] = json!([]);
                }
            }
        }
    }

    /// Marks a group as stale in discovery.
    pub fn make_stale(&self, group: &str) {
        self.lock().stale.push(group.to_owned());
    }

    /// Hides a group from discovery.
    pub fn hide(&self, group: &str) {
        self.lock().hidden.push(group.to_owned());
    }

    /// Returns the paths of the open watches, with the name for single-object ones.
    pub fn open(&self) -> BTreeSet<String> {
        self.lock().open.keys().cloned().collect()
    }

    /// Returns the highest number of watches that were open at once.
    pub fn most(&self) -> usize {
        self.lock().most
    }

    /// Returns the number of watches opened so far.
    pub fn opened(&self) -> usize {
        self.lock().opened
    }

    /// Returns the number of open watches.
    pub fn open_count(&self) -> usize {
        self.lock().open.values().sum()
    }

    /// Exempts lists from [`Gate::refuse`].
    pub fn allow_lists(&self) {
        self.lock().lists_allowed = true;
    }

    /// Returns the number of refused requests.
    pub fn refusals(&self) -> usize {
        self.lock().refusals
    }

    /// Answers requests whose path ends with `part` with the status `code`.
    pub fn refuse(&self, part: &str, code: u16) {
        self.lock().refused.push((part.to_owned(), code));
    }

    /// Removes the rule, all refusals and delays, and restores discovery.
    pub fn allow(&self) {
        let mut state = self.lock();
        state.rule = None;
        state.refused.clear();
        state.stale.clear();
        state.hidden.clear();
        state.slow.clear();
    }

    /// Delays every request whose path has this suffix.
    pub fn slow_down(&self, part: &str, wait: Duration) {
        self.lock().slow.push((part.to_owned(), wait));
    }

    /// Counts a request, and returns its delay.
    fn arrival(&self, path: &str) -> Option<Duration> {
        let mut state = self.lock();
        *state.requests.entry(path.to_owned()).or_default() += 1;
        let slow = state.slow.iter().find(|(part, _)| path.ends_with(&**part));
        slow.map(|(_, wait)| *wait)
    }

    /// Returns the number of open watches of a resource.
    pub fn watches(&self, resource: &str) -> usize {
        let state = self.lock();
        let matching = state
            .open
            .iter()
            .filter(|(path, _)| has_segment(path, resource));
        matching.map(|(_, count)| count).sum()
    }

    /// Resets [`Gate::log`] and [`Gate::max_in_flight`].
    pub fn clear(&self) {
        let mut state = self.lock();
        state.cleared = state.log.len();
        state.max_in_flight = 0;
    }

    /// Returns the highest number of concurrent requests, excluding watches.
    pub fn max_in_flight(&self) -> usize {
        self.lock().max_in_flight
    }

    /// Returns the requests since the last [`Gate::clear`], excluding watches.
    pub fn log(&self) -> Vec<LoggedRequest> {
        let state = self.lock();
        state.log[state.cleared..].to_vec()
    }

    /// Returns the method and path of each logged request.
    pub fn requests(&self) -> Vec<(Method, String)> {
        let log = self.log().into_iter();
        log.map(|request| (request.method, request.path)).collect()
    }

    /// Returns the method and path of each logged write.
    pub fn writes(&self) -> Vec<(Method, String)> {
        let mut requests = self.requests();
        requests.retain(|(method, _)| method != Method::GET);
        requests
    }

    /// Returns the number of logged reads by path.
    pub fn reads(&self) -> BTreeMap<String, usize> {
        let mut reads = BTreeMap::new();
        for (method, path) in self.requests() {
            if method == Method::GET {
                *reads.entry(path).or_default() += 1;
            }
        }
        reads
    }

    /// Returns the number of logged responses with this status code.
    pub fn responses(&self, code: u16) -> usize {
        let log = self.log().into_iter();
        log.filter(|request| request.code == Some(code)).count()
    }

    /// Returns the total number of requests for a path, including watches.
    pub fn request_count(&self, path: &str) -> usize {
        self.lock().requests.get(path).copied().unwrap_or_default()
    }
}
