//! Admits a spec once, however many objects a client in this process gives it to.
//!
//! Later requests run with the outline in place of the spec, in the new object and in the old one.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use serde_json::Value;
use serde_json::value::RawValue;

use super::call::Call;
use super::previous;
use crate::model::object::{Json, MAX_BYTES};
use crate::store::specs::Reference;
use crate::store::{Partial, Stored, WriteError};

/// An extension of a request in process that creates an object, or replaces its spec by a JSON patch.
/// The server recognises a spec that it has admitted by the address of `text`.
#[derive(Clone)]
pub struct SentSpec {
    /// Where the body has `text`.
    pub range: Range<usize>,
    /// What the request makes the object's spec.
    pub text: Arc<RawValue>,
}

/// Omits the spec, which can contain Secrets.
impl std::fmt::Debug for SentSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SentSpec").finish_non_exhaustive()
    }
}

/// What a request is known to send.
#[derive(Default)]
pub(crate) enum Sent {
    #[default]
    Unknown,
    New(Arc<RawValue>),
    /// The body has the outline of this spec, which is as the store holds it.
    Admitted {
        spec: Bytes,
        base: Arc<Stored>,
    },
}

/// By resource and address: the text, which keeps that address taken, and its stored form.
type Known = HashMap<(Arc<str>, usize), (Weak<RawValue>, Bytes)>;

/// The specs that have been admitted, for as long as their senders keep them.
#[derive(Default)]
pub(crate) struct AdmittedSpecs(Mutex<Known>);

impl AdmittedSpecs {
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key(call: &Call, text: &Arc<RawValue>) -> (Arc<str>, usize) {
    (call.def.key.clone(), Arc::as_ptr(text).addr())
}

/// Replaces the spec in the body by its outline, if that spec has been admitted.
pub(crate) fn recognise(call: &mut Call, SentSpec { range, text }: &SentSpec) {
    let store = &call.server.store;
    let is_plain = call.subresource().is_none()
        && !call.is_apply()
        && call.body.len() < MAX_BYTES / 4
        && range.end <= call.body.len()
        && store.sharing(&call.def.key).is_some()
        && !previous::needs_whole_object(call);
    if !is_plain {
        return;
    }
    let known = call
        .server
        .admitted_specs
        .lock()
        .get(&key(call, text))
        .cloned();
    let admitted = known.and_then(|(_, spec)| {
        let (reference, _) = Reference::read(&spec)?;
        // An object that is stored whole may have the same spec, which its outline would not show.
        let is_comparable = |it: Arc<Stored>| it.is_outlined() || it.json_len() < reference.len;
        let base = (call.stored().ok().is_none_or(is_comparable))
            .then(|| store.base(reference.base))??;
        Some((Reference::outline(&spec)?, Sent::Admitted { spec, base }))
    });
    let Some((outline, sent)) = admitted else {
        call.sent = Sent::New(text.clone());
        return;
    };
    let (before, after) = (&call.body[..range.start], &call.body[range.end..]);
    (call.body, call.sent) = ([before, &outline, after].concat().into(), sent);
}

/// Replaces the outline by the admitted spec, and returns its base.
pub(super) fn restore<'a>(
    call: &'a Call,
    new: &mut Partial,
) -> Result<Option<&'a Arc<Stored>>, WriteError> {
    let Sent::Admitted { spec, base } = &call.sent else {
        return Ok(None);
    };
    let outline = Reference::outline(spec).and_then(|it| serde_json::from_slice::<Value>(&it).ok());
    if Some(new.object.remove("spec")) != outline {
        let why = "the request has changed the outline of its spec";
        return Err(WriteError::Failed(why.to_owned()));
    }
    new.omitted.add_spec(spec.clone());
    Ok(Some(base))
}

/// Notes the spec that a request has stored.
pub(super) fn remember(call: &Call, stored: &Stored) {
    if let Sent::New(text) = &call.sent
        && let Some((spec, _)) = stored.shared_spec()
    {
        let mut known = call.server.admitted_specs.lock();
        known.retain(|_, (text, _)| text.strong_count() > 0);
        let entry = (Arc::downgrade(text), Bytes::copy_from_slice(&spec));
        known.insert(key(call, text), entry);
    }
}
