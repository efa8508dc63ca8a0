//! Why an object is not healthy.

use std::fmt;

/// The longest text of an object that is passed on, in characters.
const MAX_TEXT_CHARS: usize = 512;

/// Why an object is not healthy. Conditions keep only its text, so that is what is shown and compared.
#[derive(Clone, Eq)]
pub struct Cause {
    /// What decisions rest on, such as `ImagePullBackOff`. It may be empty.
    pub(super) reason: String,
    /// The reason, followed by the details.
    pub(super) text: String,
}

impl Cause {
    pub(super) fn new(reason: &str, details: &str) -> Self {
        let separator = if reason.is_empty() || details.is_empty() {
            ""
        } else {
            ": "
        };
        let text = [reason, separator, details]
            .into_iter()
            .flat_map(str::chars);
        Self {
            reason: reason.chars().take(MAX_TEXT_CHARS).collect(),
            text: text.take(MAX_TEXT_CHARS).collect(),
        }
    }
}

impl From<&str> for Cause {
    /// Creates a cause without a reason, whatever its text starts with.
    fn from(text: &str) -> Self {
        Self {
            reason: String::new(),
            text: text.to_owned(),
        }
    }
}

impl PartialEq for Cause {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}
