//! Records requests as `audit.k8s.io/v1` Events.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use http::header::USER_AGENT;
use http::{HeaderValue, Response, request};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::authz::UserInfo;
use crate::authz::attributes::Attributes;
use crate::authz::audit_policy::{AuditPolicy, Level};
use crate::model::object::{self, Json};
use crate::wire::body::ApiBody;
use crate::wire::path::{self, Target};
use crate::wire::query::Query;

/// Larger bodies are left out, so that one request cannot fill the log's buffer.
const MAX_BODY_BYTES: usize = 256 << 10;
/// The URI and the user agent are cut at this many characters.
const MAX_TEXT_CHARS: usize = 1024;

/// An audit log.
///
/// A request has one event: `ResponseStarted` for a watch, and otherwise `ResponseComplete`.
/// Bodies are recorded if they are JSON, have at most 256 KiB and are not lists.
#[derive(Clone)]
pub struct AuditLog {
    /// What to record.
    pub policy: AuditPolicy,
    /// Receives each event as one line of JSON, without a newline. It must not block.
    pub write: Arc<dyn Fn(String) + Send + Sync>,
}

impl fmt::Debug for AuditLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuditLog")
            .field("policy", &self.policy)
            .finish_non_exhaustive()
    }
}

/// The event of a running request. It is written when dropped, so a client cannot keep a write out
/// of the log by disconnecting.
pub(crate) struct Record {
    log: Arc<AuditLog>,
    level: Level,
    event: Value,
}

impl Record {
    /// Returns `None` if the policy leaves the request out.
    pub(crate) fn begin(
        log: &Arc<AuditLog>,
        peer: IpAddr,
        user: &UserInfo,
        request: &request::Parts,
    ) -> Option<Self> {
        let (path, query) = (request.uri.path(), Query::parse(request.uri.query()));
        let target = path::parse(path);
        let asked = Attributes::of(&request.method, path, &target, &query);
        let stage = if asked.verb() == "watch" {
            "ResponseStarted"
        } else {
            "ResponseComplete"
        };
        let level = log.policy.level(user, &asked, stage);
        if level == Level::None {
            return None;
        }
        let cut = |text: &str| text.chars().take(MAX_TEXT_CHARS).collect::<String>();
        let agent = request
            .headers
            .get(USER_AGENT)
            .and_then(|agent| agent.to_str().ok());
        let mut event = json!({
            "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": level, "stage": stage,
            "auditID": object::new_uid(), "verb": asked.verb(), "user": user, "sourceIPs": [peer],
            "requestURI": request.uri.path_and_query().map(|uri| cut(uri.as_str())),
            "requestReceivedTimestamp": now(),
        });
        event.set("userAgent", agent.map(cut));
        if let (Attributes::Resource(access), Target::Resource(path)) = (&asked, &target) {
            let fields = [
                ("resource", &access.resource),
                ("namespace", &access.namespace),
                ("name", &access.name),
                ("apiGroup", &access.group),
                ("apiVersion", &path.version),
                ("subresource", &access.subresource),
            ];
            let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
            event["objectRef"] = fields.map(|(field, value)| (field, cut(value))).collect();
        }
        Some(Self {
            log: Arc::clone(log),
            level,
            event,
        })
    }

    /// Records the user that the request runs as, or `None` if it is forbidden.
    pub(super) fn authorized(&mut self, user: Option<&UserInfo>) {
        let decision = if user.is_some() { "allow" } else { "forbid" };
        self.event["annotations"] = json!({"authorization.k8s.io/decision": decision});
        if let Some(user) = user
            .map(|user| json!(user))
            .filter(|user| *user != self.event["user"])
        {
            self.event["impersonatedUser"] = user;
        }
    }

    pub(super) fn received(&mut self, body: &[u8]) {
        if self.level >= Level::Request {
            self.event.set("requestObject", parse(body));
        }
    }

    /// Records the response, and gives it the event's ID.
    pub(crate) fn finish(mut self, response: &mut Response<ApiBody>) {
        self.event["responseStatus"] = json!({"metadata": {}, "code": response.status().as_u16()});
        if let (Level::RequestResponse, ApiBody::Whole(Some(body))) = (self.level, response.body())
        {
            self.event.set("responseObject", parse(body));
        }
        if let Ok(id) = HeaderValue::from_str(self.event["auditID"].text()) {
            response.headers_mut().insert("audit-id", id);
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        self.event["stageTimestamp"] = now().into();
        (self.log.write)(self.event.to_string());
    }
}

fn now() -> String {
    format!("{:.6}", Timestamp::now())
}

fn parse(body: &[u8]) -> Option<Value> {
    serde_json::from_slice(Some(body).filter(|body| body.len() <= MAX_BODY_BYTES)?).ok()
}
