//! Keeps the data of Secrets out of feedback.

use muster_apimachinery::jsonpath::{EvalError, Few, JsonPath, Matches};
use serde_json::Value;

use muster_contract::manifest::Gvk;
use muster_contract::secrets;

/// Maximum number of matches to compare, since strings may be long. A path with more matches is
/// assumed to expose data.
const MAX_COMPARED: usize = 1_000;

/// A copy of a Secret without its data.
///
/// A path exposes secret data if and only if its result changes when the data is removed. This
/// covers every way to reach the data (`.data.x`, `..x`, `.*`, a filter, an error that prints it)
/// and leaves everything else readable.
#[derive(Debug)]
pub(super) struct SecretGuard {
    without_data: Value,
}

impl SecretGuard {
    /// Returns a guard if the object is a Secret.
    pub(super) fn new(object: &Value, gvk: Gvk<'_>) -> Option<Self> {
        let without_data = secrets::is_secret(gvk).then(|| secrets::without_data(object))?;
        Some(Self { without_data })
    }

    /// Returns whether the result of `path` on the full Secret exposes data.
    pub(super) fn is_exposed_by(
        &self,
        full: &Result<Few<Matches<'_>>, EvalError>,
        path: &JsonPath,
    ) -> bool {
        let found = full.iter().flat_map(|blocks| blocks.iter());
        if found.map(|matches| matches.len()).sum::<usize>() > MAX_COMPARED {
            return true;
        }
        match (full, path.eval(&self.without_data)) {
            (Ok(full), Ok(redacted)) => {
                let differ = |(full, redacted): (&Matches<'_>, &Matches<'_>)| {
                    full.len() != redacted.len()
                        || full
                            .iter()
                            .zip(redacted.iter())
                            .any(|(a, b)| a.value() != b.value())
                };
                full.len() != redacted.len() || full.iter().zip(redacted.iter()).any(differ)
            }
            (Err(full), Err(redacted)) => *full != redacted,
            _ => true,
        }
    }
}
