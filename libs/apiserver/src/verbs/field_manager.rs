//! Determines and validates the field manager of a request.

use http::HeaderMap;
use http::header::USER_AGENT;

use super::call::Call;
use crate::model::api_error::{ApiError, ApiResult, Subject};
use crate::model::field_error::FieldError;
use crate::wire::query::Query;

/// The maximum length of a manager name, as in kube-apiserver.
const MAX_BYTES: usize = 128;

/// Returns `fieldManager`, or else the user agent up to its first slash.
pub(crate) fn of(headers: &HeaderMap, query: &Query) -> String {
    if let Some(given) = query.get("fieldManager") {
        return given.to_owned();
    }
    let agent = headers
        .get(USER_AGENT)
        .and_then(|v| v.to_str().ok())
        .unwrap_or_default();
    let name = agent.split('/').next().unwrap_or_default();
    let mut manager = String::new();
    for c in name.chars().filter(|c| !c.is_control()) {
        if manager.len() + c.len_utf8() > MAX_BYTES {
            break;
        }
        manager.push(c);
    }
    manager
}

/// Validates the field management options. `options` is the kind named in errors.
pub(crate) fn check_options(call: &Call, options: &str) -> ApiResult<()> {
    let given = call.query.get("fieldManager");
    let error = match given {
        _ if options == "PatchOptions" && call.is_apply() => given
            .is_none()
            .then(|| FieldError::required("fieldManager", "is required for apply patch")),
        _ if options == "PatchOptions" && call.query.get("force").is_some() => Some(
            FieldError::forbidden("force", "may not be specified for non-apply patch"),
        ),
        _ => None,
    };
    let error = error.or_else(|| given.and_then(problem));
    match error {
        None => Ok(()),
        Some(error) => Err(ApiError::invalid(
            &Subject::new("meta.k8s.io", options, ""),
            &[error],
        )),
    }
}

fn problem(name: &str) -> Option<FieldError> {
    if name.len() > MAX_BYTES {
        return Some(FieldError::too_long("fieldManager", MAX_BYTES as u64));
    }
    let (at, bad) = name.chars().enumerate().find(|(_, c)| c.is_control())?;
    Some(FieldError::invalid_text(
        "fieldManager",
        &go_quoted(name),
        &format!(
            "invalid character U+{:04X} (at position {at})",
            u32::from(bad)
        ),
    ))
}

/// Quotes a string like Go.
fn go_quoted(text: &str) -> String {
    let quoted: String = text
        .chars()
        .map(|c| match c {
            '\t' => "\\t".to_owned(),
            '\n' => "\\n".to_owned(),
            '\r' => "\\r".to_owned(),
            '"' | '\\' => format!("\\{c}"),
            c if c.is_ascii_control() => format!("\\x{:02x}", u32::from(c)),
            c if c.is_control() => format!("\\u{:04x}", u32::from(c)),
            c => c.to_string(),
        })
        .collect();
    format!("\"{quoted}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manager_is_given_or_the_user_agent_up_to_its_first_slash() {
        let long = "x".repeat(200);
        let cases = [
            ("fieldManager=me", "kubectl/v1.36 (linux)", "me"),
            ("", "kubectl/v1.36 (linux)", "kubectl"),
            ("fieldManager=", "work-agent", "work-agent"),
            ("", long.as_str(), &long[..MAX_BYTES]),
            ("", "", ""),
        ];
        for (query, agent, want) in cases {
            let mut headers = HeaderMap::new();
            headers.insert(USER_AGENT, agent.parse().unwrap());
            assert_eq!(of(&headers, &Query::parse(Some(query))), want);
        }
        assert_eq!(of(&HeaderMap::new(), &Query::default()), "");
    }

    #[test]
    fn unprintable_names_are_rejected() {
        let message = problem("m\u{1}b").unwrap().to_string();
        assert_eq!(
            message,
            "fieldManager: Invalid value: \"m\\x01b\": invalid character U+0001 (at position 1)"
        );
        let message = problem(&"x".repeat(MAX_BYTES + 1)).unwrap().to_string();
        assert_eq!(
            message,
            "fieldManager: Too long: may not be more than 128 bytes"
        );
        assert_eq!(problem(&"x".repeat(MAX_BYTES)).map(|e| e.to_string()), None);
    }
}
