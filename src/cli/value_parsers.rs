//! Parsers for flag values.

use std::time::Duration;

pub(super) fn key_value(text: &str) -> Result<(String, String), String> {
    text.split_once('=')
        .map(|(key, value)| (key.trim().to_owned(), value.to_owned()))
        .ok_or_else(|| format!("\"{text}\" is not KEY=VALUE"))
}

/// Reads a duration such as `20ms` or `1m30s`.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    crate::settings::parse_duration(text)
        .ok_or_else(|| format!("invalid duration \"{text}\" (examples: 500ms, 60s)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_on_the_command_line_are_pairs() {
        assert_eq!(
            key_value("a.b=c=d"),
            Ok(("a.b".to_owned(), "c=d".to_owned()))
        );
        assert_eq!(key_value("a.b"), Err("\"a.b\" is not KEY=VALUE".to_owned()));
        assert!(
            duration("soon")
                .unwrap_err()
                .contains("invalid duration \"soon\"")
        );
    }
}
