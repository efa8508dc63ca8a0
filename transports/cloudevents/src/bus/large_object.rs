//! Keeps a work with one large object from the agents that would drop it without a word, as OCM's do.

use super::PublishError;
use crate::event::extension::DELETION_TIMESTAMP;
use crate::{Message, Outgoing};

/// The extension of a spec whose manifests exceed OCM's limit. Its value is their size in bytes.
pub(crate) const LARGE_OBJECT: &str = "musterlarge";

fn extension<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    let mut all = message.properties.iter();
    let found = all.find(|(key, _)| key.strip_prefix("ce-") == Some(name));
    found.map(|(_, value)| value.as_str())
}

pub(crate) fn has_large_object(message: &Message) -> bool {
    extension(message, LARGE_OBJECT).is_some()
}

/// Returns a message for an agent that may have OCM's limit. A deletion loses its spec if it must.
///
/// # Errors
///
/// Fails for any other message that exceeds the limit.
pub fn within_usual_size(mut outgoing: Outgoing) -> Result<Outgoing, PublishError> {
    let Some(bytes) = extension(&outgoing.message, LARGE_OBJECT) else {
        return Ok(outgoing);
    };
    if extension(&outgoing.message, DELETION_TIMESTAMP).is_none() {
        return Err(PublishError::Malformed {
            error: format!(
                "it has an object of about {bytes} bytes, and one above 512000 needs the driver \
                 kube, or gRPC with an agent of muster 0.5 or later"
            ),
            topic: outgoing.topic,
        });
    }
    outgoing.message.payload.clear();
    outgoing.message.content_type = None;
    Ok(outgoing)
}
