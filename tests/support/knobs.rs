//! Variables with which a script makes a story longer or larger.

/// Returns the number in an environment variable, or `default`.
pub(crate) fn number(variable: &str, default: u64) -> u64 {
    let value = std::env::var(variable).ok();
    value
        .and_then(|value| value.parse().ok())
        .unwrap_or(default)
}
