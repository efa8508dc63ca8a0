//! Fault injection between a client and its API server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, BodyStream, Full, StreamBody};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::watch;

type Answer = UnsyncBoxBody<Bytes, tower::BoxError>;

fn boxed(body: Body) -> Answer {
    body.map_err(Into::into).boxed_unsync()
}

/// A proxy that counts requests and open watches, and injects faults.
#[derive(Debug, Clone, Default)]
pub struct Gate {
    state: Arc<Mutex<GateState>>,
    trouble: Arc<watch::Sender<WatchFault>>,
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

/// A fault for one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// It fails with an error.
    Broken,
    /// It hangs.
    Unanswered,
}

#[derive(Debug, Default)]
struct GateState {
    open: BTreeMap<String, usize>,
    most: usize,
    opened: usize,
    /// Parts of a path and query, with the status code of the answer.
    refused: Vec<(String, u16)>,
    /// Whether lists are exempt from `refused`.
    lists_allowed: bool,
    refusals: usize,
    /// URI substrings, each with the fault for the next matching request.
    faults: Vec<(String, Fault)>,
    /// URIs of all requests that came this far.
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
    path: String,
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

    async fn pass(
        &self,
        server: Client,
        request: Request<Body>,
    ) -> Result<Response<Answer>, tower::BoxError> {
        let query = request.uri().query().unwrap_or_default().to_owned();
        let selector = query
            .split('&')
            .find_map(|pair| pair.strip_prefix("fieldSelector=metadata.name%3D"));
        let mut path = request.uri().path().to_owned();
        if let Some(name) = selector {
            path = format!("{path}?{name}");
        }
        let uri = request.uri().to_string();
        let fault = self.fault(&uri);
        if fault == Some(Fault::Unanswered) {
            std::future::pending::<()>().await;
        }
        if let Some(wait) = self.arrival(&path) {
            tokio::time::sleep(wait).await;
        }
        let refused = self.lock().refused.clone();
        let refused = refused.iter().find(|(part, _)| path.ends_with(&**part));
        let exempt = self.lock().lists_allowed && !query.contains("watch=true");
        let refused = refused.filter(|_| !exempt).map(|(_, code)| *code);
        if let Some(code) = refused.or(fault.map(|_| 500)) {
            self.lock().refusals += 1;
            let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure",
                "code": code, "reason": "Refused", "message": format!("no watch of {path}")});
            let body = Full::from(serde_json::to_vec(&status)?);
            let body = body.map_err(|never| match never {}).boxed_unsync();
            return Ok(Response::builder().status(code).body(body)?);
        }
        self.lock().asked.push(uri);
        let as_told = {
            let state = self.lock();
            state.stale.is_empty() && state.hidden.is_empty()
        };
        if path == "/apis" && !as_told {
            return self.without_stale(server.send(request).await?).await;
        }
        if !query.contains("watch=true") {
            return Ok(server.send(request).await?.map(boxed));
        }
        let opened = {
            let mut state = self.lock();
            *state.open.entry(path.clone()).or_default() += 1;
            state.opened += 1;
            state.most = state.most.max(state.open.values().sum());
            Opened {
                gate: self.clone(),
                path,
            }
        };
        let trouble = self.trouble.subscribe();
        let answer = server.send(request).await?;
        Ok(answer.map(|body| {
            let frames = Box::pin(BodyStream::new(body));
            let open = Some((frames, trouble, opened));
            let frames = stream::unfold(open, |open| async {
                let (mut frames, mut trouble, opened) = open?;
                tokio::select! {
                    biased;
                    _ = trouble.changed() => {}
                    frame = frames.next() => {
                        let frame = frame?.map_err(tower::BoxError::from);
                        return Some((frame, Some((frames, trouble, opened))));
                    }
                }
                if matches!(*trouble.borrow(), WatchFault::Silent) {
                    std::future::pending::<()>().await;
                }
                let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
                Some((Err(reset.into()), None))
            });
            StreamBody::new(frames).boxed_unsync()
        }))
    }

    /// Takes the fault for this request, if any.
    pub fn fault(&self, uri: &str) -> Option<Fault> {
        let faults = &mut self.lock().faults;
        let at = faults.iter().position(|(part, _)| uri.contains(&**part))?;
        Some(faults.remove(at).1)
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
    pub fn break_watches(&self, trouble: WatchFault) {
        self.trouble.send_replace(trouble);
    }

    /// Returns the queries of the accepted lists or watches of a collection.
    pub fn asked(&self, path: &str, watches: bool) -> Vec<String> {
        let state = self.lock();
        let asked = state.asked.iter().filter_map(|uri| uri.split_once('?'));
        asked
            .filter(|(of, query)| of.ends_with(path) && query.contains("watch=true") == watches)
            .map(|(_, query)| query.to_owned())
            .collect()
    }

    /// Rewrites a discovery response to mark stale groups and omit hidden ones.
    async fn without_stale(
        &self,
        answer: Response<Body>,
    ) -> Result<Response<Answer>, tower::BoxError> {
        let (parts, body) = answer.into_parts();
        let mut groups: Value = serde_json::from_slice(&body.collect_bytes().await?)?;
        let (stale, hidden) = {
            let state = self.lock();
            (state.stale.clone(), state.hidden.clone())
        };
        if let Some(groups) = groups["items"].as_array_mut() {
            let is_hidden =
                |group: &Value| hidden.iter().any(|it| group["metadata"]["name"] == **it);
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
        let body = Full::from(serde_json::to_vec(&groups)?);
        let body = body.map_err(|never| match never {}).boxed_unsync();
        Ok(Response::builder().status(parts.status).body(body)?)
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

    /// Answers requests whose URI contains `part` with the status `code`.
    pub fn refuse(&self, part: &str, code: u16) {
        self.lock().refused.push((part.to_owned(), code));
    }

    /// Removes all refusals and delays, and restores discovery.
    pub fn allow(&self) {
        let mut state = self.lock();
        state.refused.clear();
        state.stale.clear();
        state.hidden.clear();
        state.slow.clear();
    }

    /// Delays every request whose path has this suffix.
    pub fn slow_down(&self, part: &str, wait: Duration) {
        self.lock().slow.push((part.to_owned(), wait));
    }

    /// Counts a request, and says whether it has to wait.
    fn arrival(&self, path: &str) -> Option<Duration> {
        let mut state = self.lock();
        *state.requests.entry(path.to_owned()).or_default() += 1;
        let slow = state.slow.iter().find(|(part, _)| path.ends_with(&**part));
        slow.map(|(_, wait)| *wait)
    }

    /// How many requests there were for a path.
    pub fn requests(&self, path: &str) -> usize {
        self.lock().requests.get(path).copied().unwrap_or_default()
    }
}
