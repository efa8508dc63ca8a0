//! The watch verb: a backlog, then live events, with bookmarks and a timeout.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use muster_net::packing::Mode;
use serde_json::{Value, json};
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::call::{Answer, Call};
use super::read::{Selection, list_options_error, revision_parameter};
use super::stats::OpenWatch;
use super::table::Table;
use crate::model::api_error::{ApiError, ApiResult};
use crate::model::field_error::FieldError;
use crate::model::object;
use crate::store::{Event, Stored, Subscription};
use crate::wire::body::ApiBody;
use crate::wire::encoding::Encoding;
use crate::wire::negotiate::Form;

/// The interval between bookmarks, as in kube-apiserver.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);

/// How long a packed watch may be silent. Balancers commonly end a response after 60 s.
const MAX_SILENCE: Duration = Duration::from_secs(45);

/// How long a quiet watch may outlast the access that began it.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The minimum default watch timeout (`--min-request-timeout`). The maximum is twice this.
const MIN_WATCH: Duration = Duration::from_secs(30 * 60);

/// How far a client may be ahead, as one from another replica can be. A client from before a
/// restore is much further ahead, and would wait for events that never come.
const MAX_LEAD: u64 = 1_000;

/// The annotation of the bookmark that ends the initial events of a streaming list.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

struct Watch {
    call: Arc<Call>,
    selection: Selection,
    subscription: Subscription,
    /// The position in the subscription's initial objects.
    position: usize,
    /// A bookmark follows the initial objects.
    mark_initial_end: bool,
    bookmarks: Option<Interval>,
    /// Highest revision sent.
    seen: u64,
    deadline: Instant,
    next_recheck: Instant,
    columns_sent: bool,
    _open: Option<OpenWatch>,
}

pub(crate) fn watch(call: Arc<Call>) -> ApiResult<Answer> {
    let selection = Selection::of(&call)?;
    let initial = initial_events(&call)?;
    let asked = revision_parameter(&call)?;
    let unhurried = || MIN_WATCH.mul_f64(1.0 + rand::random::<f64>());
    let timeout = match call.query.get("timeoutSeconds").map(str::parse::<u64>) {
        None | Some(Ok(0)) => unhurried(),
        // muster's client asks for a timeout to notice a dead connection. Here, silence shows that.
        Some(Ok(seconds))
            if call.packing == Some(Mode::Differences) && seconds > MAX_SILENCE.as_secs() =>
        {
            unhurried()
        }
        Some(Ok(seconds)) => Duration::from_secs(seconds.min(u32::MAX.into())),
        Some(Err(e)) => {
            return Err(ApiError::bad_request(format!(
                "invalid timeoutSeconds: {e}"
            )));
        }
    };
    let after = match (initial, asked) {
        (Some(false), None | Some(0)) => Some(call.server.store.revision()),
        (Some(true), _) | (_, None | Some(0)) => None,
        (_, Some(revision)) => Some(revision),
    };
    let current = call.server.store.revision();
    if let Some(asked) = after.filter(|asked| asked.saturating_sub(current) > MAX_LEAD) {
        let why = format!("resource version {asked} is from another store ({current})");
        return Ok(expired(&call, why));
    }
    let scope = selection.narrow(call.scope(), call.def.namespaced);
    let queues = call.server.watch_queues;
    let capacity = if call.remote {
        queues.remote
    } else {
        queues.local
    };
    let subscription = match call
        .server
        .store
        .watch(&call.def.key, scope, after, capacity)
    {
        Ok(subscription) => subscription,
        Err(too_old) => {
            let asked = after.unwrap_or_default();
            let why = format!("too old resource version: {asked} ({})", too_old.oldest);
            return Ok(expired(&call, why));
        }
    };
    // A shutdown only ends the watches that are registered by then.
    if call.server.stopping.is_cancelled() {
        return Err(ApiError::shutting_down());
    }
    let with_bookmarks = call.query.flag("allowWatchBookmarks");
    let bookmarks = with_bookmarks.then(|| {
        let mut interval =
            tokio::time::interval_at(Instant::now() + BOOKMARK_INTERVAL, BOOKMARK_INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        interval
    });
    let open = call
        .counted
        .then(|| call.server.meter.open_watch(&call.def.key));
    let watch = Watch {
        selection,
        subscription,
        position: 0,
        mark_initial_end: initial == Some(true) && with_bookmarks,
        bookmarks,
        seen: after.unwrap_or_default(),
        deadline: Instant::now() + timeout,
        next_recheck: Instant::now() + RECHECK_INTERVAL,
        columns_sent: false,
        _open: open,
        call,
    };
    let frames = stream::unfold(Box::new(watch), async |mut watch| {
        let frame = watch.next().await.filter(|_| watch.is_allowed())?;
        Some((Ok(watch.call.budget.track(frame)), watch))
    });
    Ok(Answer::Stream(ApiBody::stream(0, frames)))
}

/// Returns a watch that tells its client to list again.
fn expired(call: &Call, why: String) -> Answer {
    let error = frame(call, "ERROR", &ApiError::expired(why).to_value());
    Answer::Stream(ApiBody::whole(error))
}

/// Parses `sendInitialEvents` and validates the related parameters.
fn initial_events(call: &Call) -> ApiResult<Option<bool>> {
    let Some(text) = call.query.get("sendInitialEvents") else {
        if call.query.get("resourceVersionMatch").is_some() {
            return Err(list_options_error(&[FieldError::forbidden(
                "resourceVersionMatch",
                "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
            )]));
        }
        return Ok(None);
    };
    if call.query.get("resourceVersionMatch") != Some("NotOlderThan") {
        return Err(list_options_error(&[FieldError::forbidden(
            "resourceVersionMatch",
            "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
        )]));
    }
    Ok(Some(matches!(text, "true" | "1")))
}

async fn tick(interval: &mut Option<Interval>) {
    match interval {
        Some(interval) => {
            interval.tick().await;
        }
        None => std::future::pending().await,
    }
}

impl Watch {
    /// Returns the next frame, or `None` when the watch has ended.
    async fn next(&mut self) -> Option<Bytes> {
        while let Some(initial) = self.subscription.initial.clone() {
            tokio::task::consume_budget().await;
            self.call.budget.available().await;
            if self.position == initial.len {
                (self.subscription.initial, self.seen) = (None, initial.revision);
                if self.mark_initial_end {
                    return Some(bookmark(&self.call, self.seen, true));
                }
                break;
            }
            let Some(object) = initial.get(self.position) else {
                // The objects are not in revision order, so the client must not resume from one.
                self.subscription.initial = None;
                self.subscription.events.revoke();
                return Some(frame(
                    &self.call,
                    "ERROR",
                    &ApiError::expired("the initial events have expired").to_value(),
                ));
            };
            self.position += 1;
            if self.selection.matches(&object) {
                return Some(self.render("ADDED", &object, None));
            }
        }
        let sign_of_life = (self.call.packing)
            .filter(|_| self.call.media.encoding == Encoding::Json)
            .map(|_| Instant::now() + MAX_SILENCE);
        let sign_of_life = sign_of_life.filter(|it| *it < self.deadline);
        loop {
            tokio::task::consume_budget().await;
            tokio::select! {
                biased;
                () = self.subscription.events.ready() => {}
                () = tokio::time::sleep_until(sign_of_life.unwrap_or(self.deadline)) => {
                    if sign_of_life.is_some() {
                        return Some(Bytes::from_static(b"\n"));
                    }
                    return self.bookmarks.take().and_then(|_| self.progress());
                }
                () = tokio::time::sleep_until(self.next_recheck), if self.call.remote => {
                    // Silence must not pass for the absence of changes.
                    let is_stale = Box::pin(self.call.server.store.is_cut_off()).await;
                    (self.is_allowed() && !is_stale).then_some(())?;
                    continue;
                }
                () = tick(&mut self.bookmarks) => match self.progress() {
                    None => continue,
                    bookmark => return bookmark,
                },
            }
            self.call.budget.available().await;
            let event = self.subscription.events.pop()?;
            if let Some(frame) = self.event(&event) {
                self.seen = event.revision();
                return Some(frame);
            }
        }
    }

    /// Unlike in kube-apiserver, a watch ends with the access that began it. No change is sent after that.
    fn is_allowed(&mut self) -> bool {
        // The initial objects are older than the request, and there can be very many.
        if self.subscription.initial.is_some() && Instant::now() < self.next_recheck {
            return true;
        }
        self.next_recheck = Instant::now() + RECHECK_INTERVAL;
        self.call
            .still_allowed
            .as_ref()
            .is_none_or(|allowed| allowed())
    }

    /// Returns a bookmark if the store has moved on, even if only other objects have changed.
    fn progress(&mut self) -> Option<Bytes> {
        // Read this first, so that every event up to it is already queued.
        let revision = self.call.server.store.revision();
        (self.subscription.events.is_caught_up() && revision > self.seen).then(|| {
            self.seen = revision;
            bookmark(&self.call, revision, false)
        })
    }

    /// Encodes the event for this watch, or returns `None` if it does not match.
    fn event(&mut self, event: &Event) -> Option<Bytes> {
        let before = event
            .previous
            .as_ref()
            .filter(|o| self.selection.matches(o));
        let kind = match (
            before,
            !event.removed && self.selection.matches(&event.object),
        ) {
            (None, false) => return None,
            (None, true) => "ADDED",
            (Some(_), true) => "MODIFIED",
            (Some(_), false) if event.removed => "DELETED",
            // An object that stops matching is reported as deleted, with its previous state.
            (Some(before), false) => {
                let mut value = before.value();
                object::set_meta(
                    &mut value,
                    "resourceVersion",
                    event.revision().to_string().into(),
                );
                return Some(self.render("DELETED", &Stored::new(value, &[]), None));
            }
        };
        let (call, encoding) = (&self.call, self.call.media.encoding);
        if encoding == Encoding::Protobuf
            && call.media.form == Form::Object
            && call.api_version == call.def.storage_api_version
        {
            let object = event.protobuf(|| encoding.encode(&event.object.value()));
            return Some(encoding.watch_frame(kind, &object));
        }
        Some(self.render(kind, &event.object, before.map(|it| &**it)))
    }

    /// Encodes an event. `before` is the state of the object that the client has.
    fn render(&mut self, kind: &str, object: &Stored, before: Option<&Stored>) -> Bytes {
        let (call, encoding) = (&self.call, self.call.media.encoding);
        if let Some(line) = call.packed(kind, object, before) {
            return line.into();
        }
        if call.media.form == Form::Table {
            let with_columns = !std::mem::replace(&mut self.columns_sent, true);
            return frame(call, kind, &Table::of_one(call, object, with_columns));
        }
        encoding.watch_frame(kind, &encoding.transcode(call.json(object)))
    }
}

fn frame(call: &Call, kind: &str, object: &Value) -> Bytes {
    let encoding = call.media.encoding;
    encoding.watch_frame(kind, &encoding.encode(object))
}

fn bookmark(call: &Call, revision: u64, initial_end: bool) -> Bytes {
    let mut metadata = json!({"resourceVersion": revision.to_string(), "creationTimestamp": null});
    if initial_end {
        metadata["annotations"] = json!({INITIAL_EVENTS_END: "true"});
    }
    let (kind, api_version) = match call.media.form {
        Form::Metadata => (
            "PartialObjectMetadata".to_owned(),
            "meta.k8s.io/v1".to_owned(),
        ),
        Form::Table => {
            let table = json!({
                "kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": {
                    "resourceVersion": revision.to_string(),
                },
                "columnDefinitions": [], "rows": [{"cells": [], "object": {
                    "kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1",
                    "metadata": metadata,
                }}],
            });
            return frame(call, "BOOKMARK", &table);
        }
        _ => (call.def.kind.clone(), call.api_version.clone()),
    };
    frame(
        call,
        "BOOKMARK",
        &json!({"kind": kind, "apiVersion": api_version, "metadata": metadata}),
    )
}
