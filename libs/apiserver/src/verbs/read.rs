//! The get and list verbs.

use std::sync::Arc;

use http::StatusCode;
use muster_apimachinery::labels::Selector;
use serde_json::json;

use super::call::{Answer, Call};
use super::list_stream::{self, Page};
use crate::model::api_error::{ApiError, ApiResult, Subject};
use crate::model::field_error::FieldError;
use crate::model::selector::FieldSelector;
use crate::resources::conversion::EVENT_FIELDS;
use crate::resources::registry::ResourceDef;
use crate::store::{ObjectKey, Scope, Stored};

/// Which objects a list or a watch selects.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    pub(crate) labels: Selector,
    pub(crate) fields: FieldSelector,
}

impl Selection {
    /// Parses and validates the label and field selectors.
    pub(crate) fn of(call: &Call) -> ApiResult<Self> {
        let labels = Selector::parse(call.query.get("labelSelector").unwrap_or_default())
            .map_err(|error| ApiError::bad_request(error.to_string()))?;
        let mut fields = FieldSelector::parse(call.query.get("fieldSelector").unwrap_or_default())
            .map_err(|error| ApiError::bad_request(error.to_string()))?;
        if call.def.group == "events.k8s.io" {
            for (stored, served) in EVENT_FIELDS {
                fields.rename(served, stored);
            }
        }
        for field in fields.fields() {
            check_field(&call.def, field)?;
        }
        Ok(Self { labels, fields })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.fields.is_empty()
    }

    pub(crate) fn matches(&self, object: &Stored) -> bool {
        self.labels.matches_with(|key| object.label(key))
            && self.fields.matches(|field| object.field(field))
    }

    /// Narrows a scope to one object where the field selector pins its name.
    pub(crate) fn narrow(&self, scope: Scope, namespaced: bool) -> Scope {
        let Some(name) = self.fields.exact("metadata.name") else {
            return match (scope, self.fields.exact("metadata.namespace")) {
                (Scope::All, Some(namespace)) if namespaced => Scope::Namespace(namespace.into()),
                (scope, _) => scope,
            };
        };
        match scope {
            Scope::Namespace(namespace) => Scope::Object(ObjectKey::new(&namespace, name)),
            Scope::All if !namespaced => Scope::Object(ObjectKey::new("", name)),
            Scope::All => match self.fields.exact("metadata.namespace") {
                Some(namespace) => Scope::Object(ObjectKey::new(namespace, name)),
                None => Scope::All,
            },
            Scope::Object(key) => Scope::Object(key),
        }
    }
}

fn check_field(def: &ResourceDef, field: &str) -> ApiResult<()> {
    let known = field == "metadata.name"
        || (field == "metadata.namespace" && (def.namespaced || def.builtin.is_some()))
        || def.selectable.iter().any(|f| **f == *field);
    if known {
        return Ok(());
    }
    let plain_builtin = def.builtin.is_some_and(|b| b.fields.is_empty());
    Err(ApiError::bad_request(if plain_builtin {
        format!(
            "{field:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\""
        )
    } else {
        format!("field label not supported: {field}")
    }))
}

/// Parses the optional `resourceVersion` parameter.
pub(crate) fn revision_parameter(call: &Call) -> ApiResult<Option<u64>> {
    let Some(text) = call.query.get("resourceVersion") else {
        return Ok(None);
    };
    text.parse().map(Some).map_err(|_| {
        ApiError::unexpected(format!(
            "resourceVersion: Invalid value: {text:?}: strconv.ParseUint: parsing {text:?}: invalid syntax"
        ))
    })
}

pub(crate) fn list_options_error(errors: &[FieldError]) -> ApiError {
    ApiError::invalid(&Subject::new("meta.k8s.io", "ListOptions", ""), errors)
}

pub(crate) fn get(call: &Call) -> ApiResult<Answer> {
    Ok(Answer::Object(StatusCode::OK, call.stored()?))
}

pub(crate) async fn list(call: &Arc<Call>) -> ApiResult<Answer> {
    let selection = Selection::of(call)?;
    if call.query.get("sendInitialEvents").is_some() {
        return Err(list_options_error(&[FieldError::forbidden(
            "sendInitialEvents",
            "sendInitialEvents is forbidden for list",
        )]));
    }
    let mut limit = match call.query.get("limit").map(str::parse::<i64>) {
        None => None,
        Some(Ok(limit)) => usize::try_from(limit).ok().filter(|l| *l > 0),
        Some(Err(e)) => return Err(ApiError::bad_request(format!("invalid limit: {e}"))),
    };
    let (snapshot, start) = match (call.query.get("continue"), revision_parameter(call)?) {
        (Some(_), Some(1..)) => {
            return Err(ApiError::bad_request(
                "specifying resource version is not allowed when using continue",
            ));
        }
        (Some(token), _) => call.server.pages.resume(token)?,
        (None, asked) => {
            // kube-apiserver does not paginate at resource version 0.
            limit = limit.filter(|_| asked != Some(0));
            let (mut objects, revision) = state_at(call, &selection)?;
            objects.retain(|o| selection.matches(o));
            (call.server.store.snapshot(revision, objects), 0)
        }
    };
    let end = snapshot
        .len
        .min(start.saturating_add(limit.unwrap_or(usize::MAX)));
    let mut metadata = json!({});
    if end < snapshot.len {
        metadata["continue"] = call.server.pages.token(&snapshot, end).into();
        if selection.is_empty() {
            metadata["remainingItemCount"] = json!(snapshot.len - end);
        }
    }
    list_stream::body(
        call,
        Page {
            snapshot,
            range: start..end,
        },
        metadata,
    )
    .await
    .map(Answer::Stream)
}

/// Returns the state selected by `resourceVersion` and `resourceVersionMatch`.
fn state_at(call: &Call, selection: &Selection) -> ApiResult<(Vec<Arc<Stored>>, u64)> {
    let store = &call.server.store;
    let scope = selection.narrow(call.scope(), call.def.namespaced);
    let asked = revision_parameter(call)?;
    let matching = call.query.get("resourceVersionMatch");
    let problem = match (matching, asked) {
        (Some("Exact"), Some(0)) => Some(FieldError::forbidden(
            "resourceVersionMatch",
            "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"",
        )),
        (Some(_), None) => Some(FieldError::forbidden(
            "resourceVersionMatch",
            "resourceVersionMatch is forbidden unless resourceVersion is provided",
        )),
        (None, _) | (Some("Exact" | "NotOlderThan"), Some(_)) => None,
        (Some(other), _) => Some(FieldError::not_supported(
            "resourceVersionMatch",
            &json!(other),
            &["Exact".to_owned(), "NotOlderThan".to_owned(), String::new()],
        )),
    };
    if let Some(problem) = problem {
        return Err(list_options_error(&[problem]));
    }
    let current = store.revision();
    if let Some(asked) = asked.filter(|a| *a > current) {
        return Err(ApiError::future_revision(asked, current));
    }
    match (matching, asked) {
        (Some("Exact"), Some(revision)) => {
            let objects = store
                .list_at(&call.def.key, &scope, revision)
                .map_err(|_| {
                    ApiError::expired("The resourceVersion for the provided list is too old.")
                })?;
            Ok((objects, revision))
        }
        _ => Ok(store.list_candidates(&call.def.key, &scope, &selection.labels)),
    }
}
