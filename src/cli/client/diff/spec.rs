//! Parses the specs of a fleet, so that each distinct manifest is parsed and kept once.

use std::collections::HashMap;
use std::sync::Arc;

use muster_contract::safeguard::unseal;
use muster_work::health::by_feedback::unstamp;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

/// The spec of a work. An invalid one is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Spec {
    /// Without what the hub adds for other agents.
    pub(super) manifests: Vec<Arc<Value>>,
    /// The spec with an empty list of manifests.
    pub(super) options: Arc<Value>,
    /// The length of its text.
    pub(super) bytes: usize,
}

impl Spec {
    pub(super) fn whole(&self) -> Value {
        let mut spec = Value::clone(&self.options);
        if let Some(Value::Array(all)) = spec.pointer_mut("/workload/manifests") {
            all.extend(self.manifests.iter().map(|it| Value::clone(it)));
        }
        spec
    }
}

/// Returns the manifests of several specs.
pub(super) fn manifests<'a>(
    specs: impl IntoIterator<Item = &'a Arc<Spec>>,
) -> impl Iterator<Item = &'a Value> {
    specs
        .into_iter()
        .flat_map(|it| &it.manifests)
        .map(|it| &**it)
}

#[derive(Default, Deserialize)]
struct Texts<'a> {
    #[serde(borrow)]
    workload: Workload<'a>,
}

#[derive(Default, Deserialize)]
struct Workload<'a> {
    #[serde(borrow)]
    manifests: Vec<&'a RawValue>,
}

/// Reads specs.
#[derive(Default)]
pub(super) struct Reader {
    /// The last spec of each length.
    last: HashMap<usize, (Arc<RawValue>, Arc<Spec>)>,
    /// Manifests and options, by their text.
    values: HashMap<Box<str>, Arc<Value>>,
}

impl Reader {
    pub(super) fn read(&mut self, raw: Arc<RawValue>) -> Arc<Spec> {
        let text = raw.get();
        if let Some((last, spec)) = self.last.get(&text.len())
            && (Arc::ptr_eq(last, &raw) || last.get() == text)
        {
            return Arc::clone(spec);
        }
        let texts: Texts<'_> = serde_json::from_str(text).unwrap_or_default();
        let all = texts.workload.manifests;
        let offset = |it: &RawValue| it.get().as_ptr().addr() - text.as_ptr().addr();
        let start = all.first().map_or(0, |it| offset(it));
        let end = all.last().map_or(0, |it| offset(it) + it.get().len());
        let spec = Arc::new(Spec {
            manifests: all.iter().map(|it| self.value(it.get())).collect(),
            options: self.value(&[&text[..start], &text[end..]].concat()),
            bytes: text.len(),
        });
        self.last.insert(spec.bytes, (raw, Arc::clone(&spec)));
        spec
    }

    fn value(&mut self, text: &str) -> Arc<Value> {
        if let Some(known) = self.values.get(text) {
            return Arc::clone(known);
        }
        let mut value: Value = text.parse().unwrap_or_default();
        unstamp(&mut value);
        unseal(&mut value);
        let value = Arc::new(value);
        self.values.insert(text.into(), Arc::clone(&value));
        value
    }
}

#[cfg(test)]
pub(super) fn of(spec: &Value) -> Arc<Spec> {
    Reader::default().read(serde_json::value::to_raw_value(spec).unwrap().into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn specs_stay_whole_and_share_the_manifests_that_they_have_in_common() {
        let mut reader = Reader::default();
        let [a, b, _, _] = [
            json!({"a": 1, "workload": {"manifests": [{"n": "a"}, {"n": "]"}]}, "z": 2}),
            json!({"a": 1, "workload": {"manifests": [{"n": "b"}, {"n": "]"}]}, "z": 2}),
            json!({"a": 1, "workload": {"manifests": []}}),
            json!({"a": 1}),
        ]
        .map(|whole| {
            let spec = reader.read(RawValue::from_string(format!("{whole:#}")).unwrap().into());
            assert_eq!(spec.whole(), whole);
            spec
        });
        assert_ne!(a, b);
        assert!(Arc::ptr_eq(&a.manifests[1], &b.manifests[1]));
        assert!(Arc::ptr_eq(&a.options, &b.options));
    }
}
