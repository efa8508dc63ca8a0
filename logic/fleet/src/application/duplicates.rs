//! Makes one manifest of the documents that describe one object, because a work can have only one.

use muster_contract::annotations::HOOK_VARIANTS_ANNOTATION;
use muster_contract::hook_events::{RELEASE_EVENTS, events};
use muster_contract::manifest::Gvk;
use muster_contract::secrets::is_secret;
use muster_yaml::documents::Document;
use serde_json::Value;

use super::error::{ApplicationError, MAX_VARIANT_BYTES};

/// The documents of one object. Several are hooks that share no event.
pub(super) struct Variants {
    first: Document,
    others: Vec<Document>,
}

impl Variants {
    pub(super) const fn new(first: Document) -> Self {
        Self {
            first,
            others: Vec::new(),
        }
    }

    /// Adds a further document, unless it is a copy.
    pub(super) fn add(&mut self, mut new: Document) -> Result<(), ApplicationError> {
        let own = events(&new.object);
        for known in [&self.first].into_iter().chain(&self.others) {
            if known.object == new.object {
                return Ok(());
            }
            let (theirs, place) = (events(&known.object), known.origin.clone());
            if own.is_empty() || theirs.is_empty() || own.iter().any(|it| theirs.contains(it)) {
                return Err(ApplicationError::Duplicate(new.to_string(), place));
            }
            if is_secret(Gvk::of(&new.object)) {
                return Err(ApplicationError::SecretVariant(new.to_string(), place));
            }
        }
        // An agent that knows no variants sees only the first, which therefore is that of an install.
        let rank = |it: &Document| {
            let events = events(&it.object);
            let found = RELEASE_EVENTS.iter().position(|it| events.contains(it));
            found.unwrap_or(usize::MAX)
        };
        if rank(&new) < rank(&self.first) {
            std::mem::swap(&mut new, &mut self.first);
        }
        self.others.push(new);
        Ok(())
    }

    /// Returns the first document, with the others in an annotation.
    pub(super) fn merge(self) -> Result<Document, ApplicationError> {
        let Self { mut first, others } = self;
        if !others.is_empty() {
            let text = others
                .into_iter()
                .map(|it| it.object)
                .collect::<Value>()
                .to_string();
            if text.len() > MAX_VARIANT_BYTES {
                return Err(ApplicationError::VariantsTooLarge(first.to_string()));
            }
            first.object["metadata"]["annotations"][HOOK_VARIANTS_ANNOTATION] = text.into();
        }
        Ok(first)
    }
}
