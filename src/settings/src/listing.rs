//! The effective value and origin of every key, for `muster config check`.

use std::collections::BTreeMap;

use config::{Value, ValueKind};

use super::lookup::field;
use super::merged::merge;
use super::{Settings, SettingsError, Sources, check};

/// The effective value of a setting, for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Effective {
    /// The key with its section, for example `hub.listen` or `clusters[0].name`.
    pub key: String,
    /// The value as text, or `None` if it is unset and has no default.
    pub value: Option<String>,
    /// The origin: `default`, `<file>:<line>`, an environment variable or the command line.
    pub origin: String,
}

/// Lists every setting with its origin: all known keys in the order of `config/default.toml`, then
/// the entries of lists.
///
/// # Errors
///
/// Fails like [`Settings::load`].
pub fn effective(sources: &Sources) -> Result<Vec<Effective>, SettingsError> {
    let merged = merge(sources)?;
    Settings::read(merged.clone())?;
    let merged = merged.cache;
    let mut listing: Vec<_> = check::keys()
        .map(|key| {
            let value = key.split('.').try_fold(&merged, field);
            value.map_or_else(
                || Effective {
                    key: key.to_owned(),
                    value: None,
                    origin: "unset".to_owned(),
                },
                |value| listed(key.to_owned(), value),
            )
        })
        .collect();
    for list in check::LISTS {
        let Some(ValueKind::Array(entries)) = field(&merged, list).map(|value| &value.kind) else {
            continue;
        };
        for (index, entry) in entries.iter().enumerate() {
            if let ValueKind::Table(fields) = &entry.kind {
                let sorted: BTreeMap<_, _> = fields.iter().collect();
                let fields = sorted.into_iter();
                listing.extend(
                    fields.map(|(name, value)| listed(format!("{list}[{index}].{name}"), value)),
                );
            }
        }
    }
    Ok(listing)
}

fn listed(key: String, value: &Value) -> Effective {
    Effective {
        value: Some(shown(&key, text(value))),
        key,
        origin: value.origin().unwrap_or_default().to_owned(),
    }
}

/// Returns a list as `a, b` and a table as `{a=b, c=d}`. The library ends both with a comma, and
/// does not sort tables.
fn text(value: &Value) -> String {
    match &value.kind {
        ValueKind::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        ValueKind::Table(fields) => {
            let mut fields: Vec<_> = fields
                .iter()
                .map(|(name, value)| format!("{name}={}", text(value)))
                .collect();
            fields.sort_unstable();
            format!("{{{}}}", fields.join(", "))
        }
        other => other.to_string(),
    }
}

/// Hides the logins of URLs, and the path of a webhook.
fn shown(key: &str, text: String) -> String {
    if !["proxy.url", "hub.notify_url"].contains(&key) {
        return text;
    }
    let (scheme, rest) = text.split_at(text.find("://").map_or(0, |at| at + 3));
    let (server, path) = match rest.find(['/', '?']).filter(|_| key != "proxy.url") {
        Some(at) => (&rest[..at], "/***"),
        None => (rest, ""),
    };
    match server.rsplit_once('@') {
        Some((_, host)) => format!("{scheme}***@{host}{path}"),
        None => format!("{scheme}{server}{path}"),
    }
}
