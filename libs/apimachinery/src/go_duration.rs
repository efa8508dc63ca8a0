//! Durations as Go writes and reads them: `10s`, `1h30m`, `1.5h`.

use std::time::Duration;

use thiserror::Error;

/// An invalid duration. The messages follow Go's `time.ParseDuration`.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ParseError {
    /// A number is missing or malformed, or the total is out of range.
    #[error("time: invalid duration \"{0}\"")]
    Invalid(String),
    /// The input starts with a minus sign.
    #[error("time: negative duration \"{0}\"")]
    Negative(String),
    /// A number has no unit.
    #[error("time: missing unit in duration \"{0}\"")]
    MissingUnit(String),
    /// A unit is not one of `ns`, `us`, `µs`, `ms`, `s`, `m` and `h`.
    #[error("time: unknown unit \"{unit}\" in duration \"{text}\"")]
    UnknownUnit {
        /// The unknown unit.
        unit: String,
        /// The whole input.
        text: String,
    },
}

/// Parses a sequence of numbers, each with a unit. A lone `0` needs no unit.
///
/// # Errors
///
/// Fails if the duration is malformed, negative, or longer than Go's limit of 292 years.
pub fn parse(text: &str) -> Result<Duration, ParseError> {
    let unsigned = text.strip_prefix('+').unwrap_or(text);
    if unsigned.starts_with('-') {
        return Err(ParseError::Negative(text.to_owned()));
    }
    magnitude(text, i64::MAX.unsigned_abs()).map(Duration::from_nanos)
}

/// Returns whether `text` has the syntax of a duration, whatever its sign and size.
pub fn is_well_formed(text: &str) -> bool {
    magnitude(text, u64::MAX).is_ok()
}

/// Returns the absolute value in nanoseconds, which saturates and must not exceed `max`.
fn magnitude(text: &str, max: u64) -> Result<u64, ParseError> {
    let invalid = || ParseError::Invalid(text.to_owned());
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut nanoseconds: u64 = 0;
    while !rest.is_empty() {
        let number_end = rest
            .find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(rest.len());
        let (number, after) = rest.split_at(number_end);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.is_empty() && fraction.is_empty() || fraction.contains('.') {
            return Err(invalid());
        }
        let unit_end = after
            .find(|c: char| c.is_ascii_digit() || c == '.')
            .unwrap_or(after.len());
        let (unit, next) = after.split_at(unit_end);
        let scale: u128 = match unit {
            "ns" => 1,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60 * 1_000_000_000,
            "h" => 3_600 * 1_000_000_000,
            "" => return Err(ParseError::MissingUnit(text.to_owned())),
            _ => {
                return Err(ParseError::UnknownUnit {
                    unit: unit.to_owned(),
                    text: text.to_owned(),
                });
            }
        };
        let whole: u64 = match whole {
            "" => 0,
            digits => digits.parse().unwrap_or(u64::MAX),
        };
        let sum = u128::from(nanoseconds) + u128::from(whole) * scale + part_of(fraction, scale);
        nanoseconds = u64::try_from(sum).unwrap_or(u64::MAX);
        if nanoseconds > max {
            return Err(invalid());
        }
        rest = next;
    }
    Ok(nanoseconds)
}

/// Returns the decimal `fraction` of `scale` nanoseconds, rounded down.
fn part_of(fraction: &str, scale: u128) -> u128 {
    // A unit has at most 13 digits in nanoseconds, so further digits do not matter.
    let digits = &fraction[..fraction.len().min(18)];
    let places = u32::try_from(digits.len()).unwrap_or_default();
    let value: u128 = digits.parse().unwrap_or_default();
    value * scale / 10_u128.pow(places)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_units_and_add_up() {
        for (text, nanoseconds) in [
            ("0", 0),
            ("0s", 0),
            ("+5s", 5_000_000_000),
            ("1.5h", 5_400_000_000_000),
            ("1.5h30m", 7_200_000_000_000),
            (".5s", 500_000_000),
            ("1.s", 1_000_000_000),
            ("1us2\u{b5}s3\u{3bc}s4ns", 6_004),
            ("0.1234567891234567891234s", 123_456_789),
        ] {
            assert_eq!(
                parse(text),
                Ok(Duration::from_nanos(nanoseconds)),
                "{text:?}"
            );
        }
    }

    #[test]
    fn invalid_durations_get_the_messages_of_go() {
        for (text, error) in [
            ("", "time: invalid duration \"\""),
            (".", "time: invalid duration \".\""),
            ("1..5s", "time: invalid duration \"1..5s\""),
            ("s", "time: invalid duration \"s\""),
            ("5", "time: missing unit in duration \"5\""),
            (
                "5 parsecs",
                "time: unknown unit \" parsecs\" in duration \"5 parsecs\"",
            ),
            ("-5s", "time: negative duration \"-5s\""),
            ("99999999h", "time: invalid duration \"99999999h\""),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), error, "{text:?}");
        }
    }

    #[test]
    fn the_syntax_check_ignores_sign_and_size() {
        for text in ["-0", "-2us", "+1h30m", "99999999999999999999999h1s"] {
            assert!(is_well_formed(text), "{text:?}");
        }
        for text in ["", "-", "+-1s", "-+1s", "-5", "99999999h1d"] {
            assert!(!is_well_formed(text), "{text:?}");
        }
    }
}
