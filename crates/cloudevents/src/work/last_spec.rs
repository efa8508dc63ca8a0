//! Reuses the payload of the latest spec, because a rollout sends one template to every cluster.
//!
//! Each thread keeps one payload and at most one spec, so it needs no lock.

use std::cell::RefCell;

use bytes::Bytes;
use muster_api::work::{Manifest, ManifestWorkSpec, ManifestsTemplate};

use super::{CodecError, Form};

#[derive(Default)]
struct Last {
    payload: Bytes,
    /// Set once the payload has come up twice in a row, so that unique specs are never copied.
    input: Option<(Form, ManifestWorkSpec)>,
}

/// Returns the payload of a spec. What `encode` returns on success must depend only on `form` and
/// `spec`.
pub(super) fn reuse_or_encode(
    form: Form,
    spec: &ManifestWorkSpec,
    encode: impl FnOnce() -> Result<Vec<u8>, CodecError>,
) -> Result<Bytes, CodecError> {
    thread_local! {
        static LAST: RefCell<Last> = RefCell::default();
    }
    LAST.with_borrow_mut(|last| {
        let input = last.input.as_ref();
        if !input.is_some_and(|(known, of)| *known == form && is_identical(of, spec)) {
            let payload = Bytes::from(encode()?);
            let input = (payload == last.payload).then(|| (form, spec.clone()));
            *last = Last { payload, input };
        }
        Ok(last.payload.clone())
    })
}

/// Unlike `==`, compares manifests as text, which is how they are sent.
fn is_identical(known: &ManifestWorkSpec, spec: &ManifestWorkSpec) -> bool {
    let ManifestWorkSpec {
        workload: ManifestsTemplate { manifests },
        delete_option,
        manifest_configs,
        executor,
    } = known;
    let texts = spec.workload.manifests.iter().map(Manifest::as_json);
    texts.eq(manifests.iter().map(Manifest::as_json))
        && *manifest_configs == spec.manifest_configs
        && *delete_option == spec.delete_option
        && *executor == spec.executor
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::work::payload::encode_spec;

    fn spec(manifests: &str, rest: &str) -> ManifestWorkSpec {
        let text = format!(r#"{{"workload": {{"manifests": [{manifests}]}} {rest}}}"#);
        serde_json::from_str(&text).unwrap()
    }

    /// Checks the payload, and returns whether it was reused.
    fn is_reused(form: Form, spec: &ManifestWorkSpec) -> bool {
        let mut reused = true;
        let payload = reuse_or_encode(form, spec, || {
            reused = false;
            encode_spec(form, "uid", spec)
        });
        assert_eq!(payload.unwrap(), encode_spec(form, "uid", spec).unwrap());
        reused
    }

    #[test]
    fn only_an_identical_spec_in_the_same_form_is_reused() {
        let template = spec("{}", "");
        let config =
            r#","manifestConfigs": [{"resourceIdentifier": {"resource": "a", "name": "b"}}]"#;
        let orphan = r#","deleteOption": {"propagationPolicy": "Orphan"}"#;
        let executor = r#","executor": {"subject": {"type": "ServiceAccount"}}"#;
        for (form, other) in [
            (Form::Manifest, template.clone()),
            (Form::Bundles, spec("{ }", "")),
            (Form::Bundles, spec("{},{}", "")),
            (Form::Bundles, spec("{}", config)),
            (Form::Bundles, spec("{}", orphan)),
            (Form::Bundles, spec("{}", executor)),
        ] {
            let reused = [(); 4].map(|()| is_reused(Form::Bundles, &template));
            assert_eq!(reused, [false, false, true, true]);
            assert!(!is_reused(form, &other), "{other:?}");
        }
    }

    #[test]
    fn an_invalid_spec_fails_every_time() {
        let spec = spec("{},{}", "");
        for _ in 0..3 {
            let encode = || encode_spec(Form::Manifest, "uid", &spec);
            reuse_or_encode(Form::Manifest, &spec, encode).unwrap_err();
        }
    }
}
