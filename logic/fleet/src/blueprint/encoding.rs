//! Encodes and hashes a rendered spec: whole, or with the text of the manifests that all clusters share.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_contract::hash::value_hash;
use muster_work::apply::{comparable_spec, spec_hash};
use muster_work::stand_ins;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

/// A spec and its [`spec_hash`].
pub(super) type Encoded = (Arc<RawValue>, [u8; 32]);

const MANIFESTS: [&str; 2] = ["workload", "manifests"];

pub(super) fn encode(spec: &Value) -> serde_json::Result<Encoded> {
    let spec: Arc<RawValue> = to_raw_value(spec)?.into();
    let hash = spec_hash(&serde_json::from_str(spec.get())?)?;
    Ok((spec, hash))
}

/// Returns what [`encode`] hashes.
fn comparable(spec: &Value) -> Option<Value> {
    let text = serde_json::to_string(spec).ok()?;
    comparable_spec(&serde_json::from_str(&text).ok()?).ok()
}

/// JSON of which some parts are text already.
#[derive(Serialize)]
#[serde(untagged)]
enum Node<'a> {
    Parsed(&'a Value),
    Text(&'a RawValue),
    List(Vec<Self>),
    Map(BTreeMap<&'a str, Self>),
}

impl<'a> Node<'a> {
    /// Returns `value`, with `texts` instead of the items of the list at `path`.
    fn filled(value: &'a Value, path: &[&str], texts: &'a [Option<Arc<RawValue>>]) -> Self {
        match (value, path) {
            (Value::Object(fields), [next, rest @ ..]) => {
                let fields = fields.iter().map(|(key, it)| {
                    let node = if key.as_str() == *next {
                        Self::filled(it, rest, texts)
                    } else {
                        Self::Parsed(it)
                    };
                    (key.as_str(), node)
                });
                Self::Map(fields.collect())
            }
            (Value::Array(items), []) => {
                let items = items.iter().enumerate().map(|(index, own)| {
                    let text = texts.get(index).and_then(Option::as_deref);
                    text.map_or(Self::Parsed(own), Self::Text)
                });
                Self::List(items.collect())
            }
            _ => Self::Parsed(value),
        }
    }
}

/// The manifests of a work that all clusters get alike. Each list has `None` for the others.
#[derive(Debug, Default)]
pub(super) struct FixedManifests {
    sent: Vec<Option<Arc<RawValue>>>,
    hashed: Vec<Option<Arc<RawValue>>>,
    /// For the stand-ins, which follow from all manifests.
    pub(super) abridged: Vec<Option<Value>>,
}

impl FixedManifests {
    /// Takes them from the whole spec of any cluster. `is_fixed` has an entry for each manifest.
    pub(super) fn of(whole: &Value, is_fixed: &[bool]) -> Option<Self> {
        let (compared, mut all) = (comparable(whole)?, Self::default());
        for (ordinal, is_fixed) in is_fixed.iter().enumerate() {
            if !*is_fixed {
                all.sent.push(None);
                all.hashed.push(None);
                all.abridged.push(None);
                continue;
            }
            let manifest = &whole["workload"]["manifests"][ordinal];
            let sent: Arc<RawValue> = to_raw_value(manifest).ok()?.into();
            let hashed = to_raw_value(&compared["workload"]["manifests"][ordinal]).ok()?;
            let hashed = if hashed.get() == sent.get() {
                Arc::clone(&sent)
            } else {
                hashed.into()
            };
            all.sent.push(Some(sent));
            all.hashed.push(Some(hashed));
            all.abridged
                .push(Some(stand_ins::abridged(manifest.clone())));
        }
        Some(all)
    }

    /// Like [`encode`], for a spec that has null instead of each of them. Returns `None` if that is invalid.
    pub(super) fn encode(&self, spec: &Value) -> Option<Encoded> {
        let compared = comparable(spec)?;
        let hash = value_hash(&Node::filled(&compared, &MANIFESTS, &self.hashed));
        let text = to_raw_value(&Node::filled(spec, &MANIFESTS, &self.sent)).ok()?;
        Some((text.into(), hash))
    }
}
