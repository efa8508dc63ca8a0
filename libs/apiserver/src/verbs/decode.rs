//! Decodes request bodies.

use serde_json::Value;

use super::call::Call;
use crate::model::api_error::{ApiError, ApiResult, Subject};
use crate::model::field_error::FieldError;
use crate::model::go_types::Struct;
use crate::model::object::{self, Json};
use crate::model::validation;
use crate::resources::strategy;
use crate::schema::Nulls;
use crate::wire::encoding::Encoding;
use crate::wire::{json, protobuf, yaml};

/// The memory that decoding takes for each byte of protobuf, at worst.
const PROTOBUF_EXPANSION: usize = 24;

/// What to do about unknown fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldValidation {
    Ignore,
    Warn,
    Strict,
}

impl FieldValidation {
    /// The request's `fieldValidation`; the server's default is to warn.
    pub(crate) fn of(call: &Call) -> ApiResult<Self> {
        match call.query.get("fieldValidation") {
            None | Some("Warn") => Ok(Self::Warn),
            Some("Ignore") => Ok(Self::Ignore),
            Some("Strict") => Ok(Self::Strict),
            Some(other) => Err(ApiError::invalid(
                &Subject::new("meta.k8s.io", "CreateOptions", ""),
                &[FieldError::not_supported(
                    "fieldValidation",
                    &Value::String(other.to_owned()),
                    &["", "Ignore", "Strict", "Warn"].map(str::to_owned),
                )],
            )),
        }
    }
}

/// A parsed body, and a message for each of its duplicate keys.
pub(super) type Parsed = (Value, Vec<String>);

/// Parses the body according to its content type.
pub(super) fn body(call: &Call) -> ApiResult<Parsed> {
    body_of_type(call, call.version().go_type())
}

/// Like [`body`], for a subresource with a type of its own.
pub(super) fn body_of_type(call: &Call, go_type: Option<&'static Struct>) -> ApiResult<Parsed> {
    let is_builtin = call.def.builtin.is_some();
    let unrecognized = |why: &dyn std::fmt::Display| {
        let start = &call.body[..call.body.len().min(30)];
        ApiError::bad_request(format!(
            "the object provided is unrecognized (must be of type {}): {why} ({})",
            call.def.kind,
            String::from_utf8_lossy(start)
        ))
    };
    let parse_json = |text: &[u8]| {
        call.reserve_for(text, usize::MAX)?;
        json::parse(text)
            .map_err(|e| unrecognized(&format!("couldn't get version/kind; json parse error: {e}")))
    };
    match Encoding::of(&call.content_type)
        .or(call.content_type.is_empty().then_some(Encoding::Json))
    {
        Some(Encoding::Json) => parse_json(&call.body),
        Some(Encoding::Yaml) => yaml_body(call, |e| unrecognized(&e)),
        Some(Encoding::Protobuf) if is_builtin => {
            let decoder = call.budget.reserve(PROTOBUF_EXPANSION * call.body.len())?;
            let text = protobuf::to_json(&call.body, go_type).map_err(|e| unrecognized(&e))?;
            drop(decoder);
            parse_json(&text)
        }
        other => {
            let all = Encoding::ALL.map(Encoding::media_type);
            Err(ApiError::unsupported_media_type(
                &all[..if other.is_none() { 3 } else { 2 }].join(", "),
            ))
        }
    }
}

/// Parses the body as YAML. Most clients send JSON, which has a much faster parser.
pub(super) fn yaml_body(
    call: &Call,
    invalid: impl Fn(yaml::YamlError) -> ApiError,
) -> ApiResult<Parsed> {
    if call.body.starts_with(b"{") {
        call.reserve_for(&call.body, usize::MAX)?;
        if let Ok(parsed) = json::parse(&call.body)
            && parsed.1.is_empty()
        {
            return Ok(parsed);
        }
    }
    let _parser = call.budget.reserve(yaml::parser_bytes(&call.body))?;
    let (value, duplicate) = yaml::parse(&call.body).map_err(invalid)?;
    call.reserve_for(value.to_string().as_bytes(), usize::MAX)?;
    Ok((value, Vec::from_iter(duplicate)))
}

/// Checks that a value has the request's type, prunes unknown fields and applies defaults.
pub(crate) fn object(
    call: &Call,
    (mut value, duplicates): Parsed,
    mode: FieldValidation,
) -> ApiResult<Value> {
    let kind = call.def.kind.as_str();
    let api_version = call.api_version.clone();
    if !value.is_object() {
        return Err(cannot_be_handled(
            call,
            &format!(
                "json: cannot unmarshal {} into Go value",
                validation::go_kind(&value)
            ),
        ));
    }
    if object::depth(&value) > object::MAX_DEPTH {
        let why = format!("json: exceeded max depth of {}", object::MAX_DEPTH);
        return Err(cannot_be_handled(call, &why));
    }
    let (given_kind, given_version) = (value["kind"].text(), value["apiVersion"].text());
    // Custom types have no fallback for a missing value.
    if call.def.builtin.is_none() && given_kind.is_empty() {
        return Err(ApiError::bad_request(format!(
            "the object provided is unrecognized (must be of type {kind}): Object 'Kind' is missing in '{}'",
            shorten(&value)
        )));
    }
    if !given_version.is_empty() && given_version != api_version {
        return Err(ApiError::bad_request(format!(
            "the API version in the data ({given_version}) does not match the expected API version ({api_version})"
        )));
    }
    if !given_kind.is_empty() && given_kind != kind {
        return Err(ApiError::bad_request(format!(
            "{given_kind} in version {:?} cannot be handled as a {kind}: converting ({given_kind}) to ({kind}): unknown conversion",
            call.path.version
        )));
    }
    value["kind"] = kind.into();
    value["apiVersion"] = api_version.into();
    let nulls = if call.is_apply() {
        Nulls::Keep
    } else {
        Nulls::Drop
    };
    let unknown = strategy::shape(
        &call.def,
        call.version(),
        nulls,
        &|json| call.reserve_added(json),
        &mut value,
    )?;
    let unknown = unknown
        .iter()
        .map(|field| format!("unknown field {field:?}"));
    let problems: Vec<_> = duplicates.into_iter().chain(unknown).collect();
    match mode {
        FieldValidation::Strict if !problems.is_empty() => {
            return Err(cannot_be_handled(
                call,
                &format!("strict decoding error: {}", problems.join(", ")),
            ));
        }
        FieldValidation::Warn => problems
            .iter()
            .for_each(|problem| call.warnings.add(problem)),
        _ => {}
    }
    drop_duplicate_owners(call, &mut value["metadata"]);
    Ok(value)
}

fn drop_duplicate_owners(call: &Call, metadata: &mut Value) {
    let (mut seen, mut uids) = (std::collections::HashSet::new(), Vec::new());
    metadata.retain_items("ownerReferences", |owner| {
        let is_new = seen.insert(owner.to_string());
        uids.extend((!is_new).then(|| owner["uid"].text().to_owned()));
        is_new
    });
    if !uids.is_empty() {
        call.warnings.add(&format!(
            ".metadata.ownerReferences contains duplicate entries; API server dedups owner references in 1.20+, and may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
            uids.join(", ")
        ));
    }
}

fn shorten(value: &Value) -> String {
    let text = value.to_string();
    if text.chars().count() <= 200 {
        text
    } else {
        text.chars().take(200).collect()
    }
}

/// The error for a body that does not decode as the request's type.
pub(super) fn cannot_be_handled(call: &Call, why: &str) -> ApiError {
    ApiError::cannot_be_handled(&call.def.kind, &call.path.version, why)
}
