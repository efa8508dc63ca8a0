//! Go-style durations: `20ms`, `60s`, `1h30m`, `1.5h`, `1h0m0s`.

use std::time::Duration;

use muster_apimachinery::go_duration;
use serde::{Deserialize, Deserializer, de};

/// Parses a duration. Returns `None` if it is invalid or negative.
pub fn parse(text: &str) -> Option<Duration> {
    go_duration::parse(text).ok()
}

/// Deserializes a duration field.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Duration, D::Error> {
    let text = String::deserialize(deserializer)?;
    parse(&text).ok_or_else(|| de::Error::custom(format_args!("invalid duration {text:?}")))
}

/// Deserializes a duration field that has no default.
pub(super) fn deserialize_some<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Duration>, D::Error> {
    deserialize(deserializer).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units_and_are_not_negative() {
        assert_eq!(parse("20ms"), Some(Duration::from_millis(20)));
        assert_eq!(parse("60s"), Some(Duration::from_secs(60)));
        assert_eq!(parse("1h30m"), Some(Duration::from_secs(90 * 60)));
        assert_eq!(parse("0s"), Some(Duration::ZERO));
        for (go, seconds) in [
            ("1h0m0s", 3600),
            ("60m", 3600),
            ("137s", 137),
            ("1.5h", 5400),
            ("1.5h30m", 7200),
            ("0", 0),
            ("876000h", 100 * 365 * 24 * 3600),
        ] {
            assert_eq!(parse(go), Some(Duration::from_secs(seconds)), "{go:?}");
        }
        assert_eq!(parse("1500us"), Some(Duration::from_micros(1500)));
        for text in [
            "",
            "60",
            "s",
            "-5s",
            "5 parsecs",
            "PT10M",
            "1y",
            "1.5h-30m",
            "1h30",
            "-1.5h30m",
        ] {
            assert_eq!(parse(text), None, "{text:?}");
        }
    }
}
