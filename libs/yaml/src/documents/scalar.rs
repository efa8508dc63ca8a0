//! The types of YAML scalars, as `go.yaml.in/yaml/v2` resolves them for kubectl.
//!
//! That is YAML 1.1 without base 60, so `0400` is 256 and `yes` is true.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::error::Problem;

/// Returns the value of a scalar without quotes or tag.
pub(super) fn plain(text: &str) -> Result<Value, Problem> {
    Ok(match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            true.into()
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            false.into()
        }
        ".nan" | ".NaN" | ".NAN" | ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF"
        | "-.inf" | "-.Inf" | "-.INF" => return Err(Problem::NotFinite),
        _ => number(text).unwrap_or_else(|| text.into()),
    })
}

/// Returns the value of a scalar with the tag `!!<tag>`.
pub(super) fn tagged(text: &str, tag: &str) -> Result<Value, Problem> {
    let value = match tag {
        "null" => Some(plain(text)?).filter(Value::is_null),
        "bool" => Some(plain(text)?).filter(Value::is_boolean),
        "int" => integer(&text.replace('_', "")),
        "float" => Some(plain(text)?).filter(Value::is_number),
        "binary" => {
            let bytes = STANDARD.decode(text.replace('\n', "")).ok();
            bytes.and_then(|it| Some(String::from_utf8(it).ok()?.into()))
        }
        _ => Some(text.into()),
    };
    value.ok_or_else(|| Problem::Tag(tag.to_owned()))
}

fn number(text: &str) -> Option<Value> {
    if !text.starts_with(|first| matches!(first, '0'..='9' | '+' | '-' | '.')) {
        return None;
    }
    let digits = text.replace('_', "");
    integer(&digits).or_else(|| {
        let number = digits.parse::<f64>().ok()?;
        number.is_finite().then(|| float(number))
    })
}

/// Parses like Go's `strconv.ParseInt` with base 0.
fn integer(text: &str) -> Option<Value> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', ..] => (8, unsigned),
        _ => (10, unsigned),
    };
    if digits.starts_with('+') {
        return None;
    }
    let size = u64::from_str_radix(digits, radix).ok()?;
    if text.starts_with('-') {
        0_i64.checked_sub_unsigned(size).map(Value::from)
    } else {
        Some(size.into())
    }
}

/// Go writes a whole number without a fraction, so `2.0` is a valid number of replicas.
pub(super) fn float(number: f64) -> Value {
    let whole = number.to_string().parse::<i64>();
    whole.map_or_else(|_| number.into(), Value::from)
}
