//! The warnings of one response.

use std::sync::{Arc, Mutex, PoisonError};

use http::header::WARNING;
use http::{HeaderMap, HeaderValue};

/// Characters in all warnings, as in kube-apiserver.
const MAX_TOTAL: usize = 4096;
/// Characters in each warning once the total is exceeded, as in kube-apiserver.
const MAX_EACH: usize = 256;
/// hyper and Python reject a response with more than 100 headers.
const MAX_COUNT: usize = 80;

/// Collects warnings. They are sent even if the request fails. Clones share the list.
#[derive(Clone, Debug, Default)]
pub(crate) struct Warnings(Arc<Mutex<Vec<String>>>);

impl Warnings {
    pub(crate) fn add(&self, text: &str) {
        let text: String = text.chars().take(MAX_TOTAL + 1).collect();
        let mut texts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if texts.len() < MAX_COUNT && !texts.contains(&text) {
            texts.push(text);
        }
    }

    pub(crate) fn write_to(&self, headers: &mut HeaderMap) {
        let texts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let total: usize = texts.iter().map(|text| text.chars().count()).sum();
        let each = if total > MAX_TOTAL { MAX_EACH } else { total };
        let mut written = 0;
        for text in texts.iter() {
            let text: String = text.chars().take(each).collect();
            written += text.chars().count();
            let text = text.replace('\\', "\\\\").replace('"', "\\\"");
            if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{text}\"")) {
                headers.append(WARNING, value);
            }
            if written >= MAX_TOTAL {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_bounded_in_number_and_size() {
        for (width, expected) in [(5, MAX_COUNT), (1000, MAX_TOTAL / MAX_EACH)] {
            let (warnings, mut headers) = (Warnings::default(), HeaderMap::new());
            for number in 0..200 {
                warnings.add(&format!("{number:<width$}"));
            }
            warnings.write_to(&mut headers);
            assert_eq!(headers.len(), expected);
        }
    }
}
