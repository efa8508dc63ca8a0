//! The short-lived work that takes a question to an agent, and whose status brings the answer back.
//!
//! Live queries, `muster kept` and dry runs all use one. It comes from [`work`], readers of works
//! skip it with [`OTHER_WORKS`], and the side that has asked deletes it. If that is gone, it
//! [expires](is_expired).
//!
//! The only manifest for a live query is a `ClusterQuery`. An agent that does not know that kind fails
//! to apply it, and so changes nothing. The answer is in conditions, because no set aggregates those.

use std::time::Duration;

use jiff::Timestamp;
use kube::ResourceExt;
use kube::core::{ApiResource, DynamicObject, ObjectMeta};
use muster_api::work::ManifestWork;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, InvalidQuestion, Question, State};
use crate::conditions::{self, Status};
use crate::reasons::{NOT_SENDABLE, STATUS_TRUNCATED};

/// Label on a short-lived work that carries a query or a dry run: the ID of the request.
pub const LABEL: &str = "muster.dev/query";
/// A label selector for all other works.
pub const OTHER_WORKS: &str = "!muster.dev/query";
/// The longest wait for one cluster.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(600);
/// The longest life of a query.
pub const MAX_AGE: Duration = Duration::from_secs(3600);
/// An agent repeats the answer of a watch this often, even if nothing has changed.
pub const HEARTBEAT: Duration = Duration::from_secs(30);
/// The most packed bytes of one answer. A status of that size passes the default limits of brokers.
pub const MAX_ANSWER_BYTES: usize = 12 * PART_BYTES;
/// The most packed bytes of all answers to a query, which the hub may have to store at once.
const MAX_QUERY_BYTES: usize = 64 << 20;
/// The limit of a condition's message.
const PART_BYTES: usize = 32 << 10;
/// A longer spec is not searched for a question.
pub(super) const MAX_SPEC_BYTES: usize = 64 << 10;
pub(super) const API_VERSION: &str = "muster.dev/v1alpha1";
const KIND: &str = "ClusterQuery";
const ANSWERED: &str = "Answered";
/// For a hub that does not say how long it waits.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Who asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A live query.
    Query,
    /// A request of `muster kept`.
    Kept,
    /// The dry run at this position among those of a cluster.
    DryRun(usize),
}

impl Purpose {
    /// Returns the name of the carrier of a request.
    pub fn name(self, id: &str) -> String {
        match self {
            Self::Query => format!("muster-query-{id}"),
            Self::Kept => format!("muster-kept-{id}"),
            Self::DryRun(position) => format!("muster-diff-{id}-{position}"),
        }
    }

    /// Returns `None` unless a work is a carrier. The label alone does not make a user's work one.
    pub fn of(work: &ObjectMeta) -> Option<Self> {
        let (name, id) = (work.name.as_deref()?, work.labels.as_ref()?.get(LABEL)?);
        let position = name.rsplit('-').next().and_then(|it| it.parse().ok());
        let mut all = [Self::Query, Self::Kept]
            .into_iter()
            .chain(position.map(Self::DryRun));
        all.find(|it| it.name(id) == name)
    }
}

/// Returns the type of carriers.
pub fn resource() -> ApiResource {
    ApiResource::erase::<ManifestWork>(&())
}

/// Returns the carrier of a request.
pub fn work(purpose: Purpose, id: &str, spec: &Value) -> DynamicObject {
    let mut work = DynamicObject::new(&purpose.name(id), &resource()).data(json!({"spec": spec}));
    work.labels_mut().insert(LABEL.to_owned(), id.to_owned());
    work
}

/// Returns whether nobody waits for the answer of a carrier any longer.
pub fn is_expired(work: &ObjectMeta, now: Timestamp) -> bool {
    let is_old = |created: Timestamp| {
        Duration::try_from(now.duration_since(created)).is_ok_and(|age| age > MAX_AGE)
    };
    work.deletion_timestamp.is_some() || work.creation_timestamp.iter().any(|it| is_old(it.0))
}

/// What the carrier of a live query asks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The question.
    pub question: Question,
    /// The most packed bytes of the answer.
    pub max_bytes: usize,
    /// How long the hub waits for it.
    pub timeout: Duration,
}

impl Request {
    /// Returns the request of a query to this many clusters.
    pub fn new(question: Question, clusters: usize, timeout: Duration) -> Self {
        Self {
            question,
            max_bytes: MAX_ANSWER_BYTES.min(MAX_QUERY_BYTES / clusters.max(1)),
            timeout,
        }
    }
}

/// Returns the spec of a carrier. Only the agent knows which kinds are meant, so it gets the entries
/// of all [health rules](crate::entries::HEALTH_RULES).
pub fn spec(request: &Request, executor: Option<&Value>, health_rules: &[Value]) -> Value {
    let mut spec = json!({"workload": {"manifests": [{
        "apiVersion": API_VERSION, "kind": KIND, "metadata": {"name": "query"},
        "question": request.question, "maxBytes": request.max_bytes,
        "timeoutSeconds": request.timeout.as_secs()}]}});
    if request.question.unhealthy && !health_rules.is_empty() {
        spec["manifestConfigs"] = json!(health_rules);
    }
    if let Some(executor) = executor {
        spec["executor"] = executor.clone();
    }
    spec
}

/// A carrier whose question no agent could answer.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// It is not a question.
    #[error(transparent)]
    Decode(#[from] serde_json::Error),
    /// It exceeds a limit.
    #[error(transparent)]
    Question(#[from] InvalidQuestion),
}

/// Returns `None` unless this is the spec of a carrier.
pub fn request(spec: &str) -> Option<Result<Request, RequestError>> {
    if spec.len() > MAX_SPEC_BYTES || !spec.contains(KIND) {
        return None;
    }
    let spec: Value = spec.parse().ok()?;
    let [only] = &spec["workload"]["manifests"].as_array()?[..] else {
        return None;
    };
    (only["apiVersion"] == API_VERSION && only["kind"] == KIND).then(|| {
        let question = Question::deserialize(&only["question"])?;
        question.validate()?;
        let max_bytes = usize::deserialize(&only["maxBytes"]).unwrap_or(usize::MAX);
        let timeout = only["timeoutSeconds"].as_u64().map(Duration::from_secs);
        Ok(Request {
            question,
            max_bytes: max_bytes.min(MAX_ANSWER_BYTES),
            timeout: timeout.unwrap_or(DEFAULT_TIMEOUT).min(MAX_TIMEOUT),
        })
    })
}

/// Returns the reason that stands for a state on the wire.
const fn reason(state: State) -> &'static str {
    match state {
        State::Answered => "Answered",
        State::NotFound => "NotFound",
        State::CutOff => "CutOff",
        State::Refused => "Refused",
        State::Offline => "Offline",
        State::Silent => "Silent",
        State::Failed => "Failed",
    }
}

/// Returns the status that carries an answer.
pub fn status(answer: &Answer, generation: i64, now: Timestamp) -> Value {
    let condition = |type_: &str, reason: &str, message: &str| {
        conditions::new(type_, Status::True, reason, message, Some(generation), now)
    };
    let parts = answer.packed.as_bytes().chunks(PART_BYTES).enumerate();
    let parts: Vec<_> = parts
        .map(|(at, part)| {
            condition(
                &format!("Part{at}"),
                ANSWERED,
                &String::from_utf8_lossy(part),
            )
        })
        .collect();
    let meta = json!({"ordinal": 0, "group": "muster.dev", "version": "v1alpha1", "kind": KIND,
        "resource": "", "namespace": "", "name": "query"});
    json!({"conditions": [condition(ANSWERED, reason(answer.state), &answer.message)],
        "resourceStatus": {"manifests": [{"resourceMeta": meta, "conditions": parts}]}})
}

/// Returns the answer in a carrier's status, or why there will be none.
pub fn answer(status: &Value) -> Option<Answer> {
    fn list(value: &Value) -> impl Iterator<Item = &Value> {
        value.as_array().into_iter().flatten()
    }
    fn message(condition: &Value) -> &str {
        condition["message"].as_str().unwrap_or_default()
    }
    let find = |type_: &str| list(&status["conditions"]).find(|it| it["type"] == type_);
    if find(STATUS_TRUNCATED).is_some() {
        let why = "the answer is larger than the broker accepts; ask for less";
        return Some(Answer::empty(State::CutOff, why));
    }
    let Some(answered) = find(ANSWERED) else {
        let applied = find("Applied")?;
        let why = match applied["reason"].as_str() {
            Some(NOT_SENDABLE) => message(applied),
            _ => "its agent knows no queries; it is OCM's",
        };
        return Some(Answer::empty(State::Failed, why));
    };
    let parts = list(&status["resourceStatus"]["manifests"][0]["conditions"]);
    let packed: String = parts.map(message).collect();
    if packed.len() > MAX_ANSWER_BYTES {
        return Some(Answer::empty(State::Failed, "its answer is too large"));
    }
    let state = State::deserialize(&answered["reason"]).unwrap_or(State::Failed);
    Some(Answer {
        packed,
        ..Answer::empty(state, message(answered))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_share_the_bytes_of_a_query() {
        let question = Question {
            resource: "pods".to_owned(),
            ..Question::default()
        };
        for (clusters, max_bytes) in [(1, 384 << 10), (1024, 64 << 10)] {
            let sent = Request::new(question.clone(), clusters, MAX_TIMEOUT);
            let read = request(&spec(&sent, None, &[]).to_string());
            let question = question.clone();
            assert_eq!(
                read.unwrap().unwrap(),
                Request {
                    question,
                    max_bytes,
                    timeout: MAX_TIMEOUT,
                }
            );
        }
        let other = json!({"workload": {"manifests": [{"apiVersion": "a/v1", "kind": KIND}]}});
        assert!(request(&other.to_string()).is_none());
    }

    #[test]
    fn an_answer_up_to_the_limit_survives_its_status() {
        for (bytes, is_kept) in [
            (0, true),
            (MAX_ANSWER_BYTES, true),
            (MAX_ANSWER_BYTES + 1, false),
        ] {
            let sent = Answer {
                packed: "abcdefg".chars().cycle().take(bytes).collect(),
                ..Answer::empty(State::CutOff, "why")
            };
            let read = answer(&status(&sent, 1, Timestamp::UNIX_EPOCH)).unwrap();
            assert_eq!(read == sent, is_kept, "{bytes}");
        }
    }

    #[test]
    fn a_status_without_the_answer_says_why() {
        let read = |types: &[&str]| {
            let all: Vec<_> = types
                .iter()
                .map(|it| json!({"type": it, "reason": ANSWERED}))
                .collect();
            answer(&json!({"conditions": all})).map(|it| it.state)
        };
        assert_eq!(read(&[]), None);
        assert_eq!(read(&["Applied"]), Some(State::Failed));
        assert_eq!(read(&[ANSWERED, "StatusTruncated"]), Some(State::CutOff));
    }

    #[test]
    fn states_have_the_reasons_of_the_releases() {
        for (state, reason) in [
            (State::Answered, "Answered"),
            (State::NotFound, "NotFound"),
            (State::CutOff, "CutOff"),
            (State::Refused, "Refused"),
            (State::Offline, "Offline"),
            (State::Silent, "Silent"),
            (State::Failed, "Failed"),
        ] {
            let sent = status(&Answer::empty(state, ""), 1, Timestamp::UNIX_EPOCH);
            assert_eq!(sent["conditions"][0]["reason"], reason);
            assert_eq!(answer(&sent).unwrap().state, state);
        }
    }
}
