//! Resource quantities such as `100m` and `1.5Gi`, and their canonical form.

use std::fmt;

/// From 10^-9 upwards, in steps of 1,000.
const DECIMAL: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
const BINARY: [&str; 7] = ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
const NANO: i32 = -9;

/// A text is not a quantity. The messages are apimachinery's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuantity {
    /// It does not have the form of one.
    #[error(
        "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
    )]
    Format,
    /// Its number is too large.
    #[error("unable to parse numeric part of quantity")]
    Number,
    /// Its suffix is unknown.
    #[error("unable to parse quantity's suffix")]
    Suffix,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Notation {
    Decimal,
    Binary,
    Exponent,
}

/// `digits` × 10^`exponent`. It displays in canonical form.
#[derive(Clone, Copy, Debug)]
pub struct Quantity {
    negative: bool,
    digits: u128,
    exponent: i32,
    notation: Notation,
}

impl Quantity {
    /// Parses a quantity.
    ///
    /// # Errors
    ///
    /// Fails if the text is not one.
    pub fn parse(text: &str) -> Result<Self, InvalidQuantity> {
        fn split_digits(text: &str) -> (&str, &str) {
            text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
        }
        let (whole, rest) = split_digits(text.strip_prefix(['+', '-']).unwrap_or(text));
        let (fraction, suffix) = rest.strip_prefix('.').map_or(("", rest), split_digits);
        let power = suffix.trim_start_matches(|c| "eEinumkKMGTP".contains(c));
        let (_, rest) = split_digits(power.strip_prefix(['+', '-']).unwrap_or(power));
        if text.is_empty() || !rest.is_empty() {
            return Err(InvalidQuantity::Format);
        }
        let step = |names: &[&str]| {
            (0..)
                .zip(names)
                .find(|(_, name)| **name == suffix)
                .map(|(step, _)| step)
        };
        let (notation, factor, exponent) = match (step(&DECIMAL), step(&BINARY)) {
            (Some(step), _) => (Notation::Decimal, 1, NANO + 3 * step),
            (_, Some(step)) => (Notation::Binary, 1 << (10 * step), 0),
            _ => {
                let power = suffix
                    .strip_prefix(['e', 'E'])
                    .and_then(|p| p.parse::<i16>().ok());
                (
                    Notation::Exponent,
                    1,
                    power.ok_or(InvalidQuantity::Suffix)?.into(),
                )
            }
        };
        let digits = format!("0{whole}{fraction}").parse::<u128>().ok();
        let places = i32::try_from(fraction.len()).map_err(|_| InvalidQuantity::Number)?;
        let quantity = Self {
            negative: text.starts_with('-'),
            digits: digits
                .and_then(|d| d.checked_mul(factor))
                // The canonical form may add two zeros, and has to be readable again.
                .filter(|d| d.to_string().trim_end_matches('0').len() <= 36)
                .ok_or(InvalidQuantity::Number)?,
            exponent: exponent - places,
            notation,
        };
        let quantity = quantity.round_up(NANO);
        i16::try_from(quantity.exponent).map_err(|_| InvalidQuantity::Number)?;
        Ok(quantity)
    }

    /// Rounds away from zero to a multiple of 10^`exponent`.
    #[must_use]
    pub fn round_up(mut self, exponent: i32) -> Self {
        if let Ok(places) = u32::try_from(exponent - self.exponent) {
            self.digits = self.digits.div_ceil(10_u128.saturating_pow(places));
            self.exponent = exponent;
        }
        while self.digits > 0 && self.digits.is_multiple_of(10) {
            self.digits /= 10;
            self.exponent += 1;
        }
        self
    }

    /// Returns the sum in this quantity's notation, or `None` if one is negative or it overflows.
    pub fn checked_add(self, other: Self) -> Option<Self> {
        let exponent = self.exponent.min(other.exponent);
        let digits = |it: Self| {
            let factor = 10_u128.checked_pow(it.exponent.abs_diff(exponent))?;
            it.digits.checked_mul(factor).filter(|_| !it.negative)
        };
        let digits = digits(self)?.checked_add(digits(other)?)?;
        Some(
            Self {
                digits,
                exponent,
                ..self
            }
            .round_up(NANO),
        )
    }

    /// Returns the nearest floating-point number, for comparisons.
    pub fn approximate(self) -> f64 {
        let size: f64 = format!("{}e{}", self.digits, self.exponent)
            .parse()
            .unwrap_or_default();
        if self.negative { -size } else { size }
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.digits == 0 {
            return f.write_str("0");
        }
        let sign = if self.negative { "-" } else { "" };
        if let (Notation::Binary, Ok(places)) = (self.notation, u32::try_from(self.exponent)) {
            let whole = self.digits.saturating_mul(10_u128.saturating_pow(places));
            let whole = i64::try_from(whole).unwrap_or(i64::MAX);
            if whole >= 1024 {
                let step = whole.trailing_zeros() as usize / 10;
                return write!(f, "{sign}{}{}", whole >> (10 * step), BINARY[step]);
            }
        }
        let zeros = self.exponent.rem_euclid(3);
        let exponent = self.exponent - zeros;
        write!(
            f,
            "{sign}{}{}",
            self.digits,
            "0".repeat(zeros.unsigned_abs() as usize)
        )?;
        match DECIMAL.get(exponent.abs_diff(NANO) as usize / 3) {
            Some(suffix) if self.notation != Notation::Exponent || exponent == 0 => {
                f.write_str(suffix)
            }
            _ => write!(f, "e{exponent}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_exact() {
        let sum = |a, b| {
            Quantity::parse(a)
                .unwrap()
                .checked_add(Quantity::parse(b).unwrap())
        };
        for (a, b, expected) in [
            ("1500m", "500m", "2"),
            ("1Gi", "512Mi", "1536Mi"),
            ("0", "1k", "1k"),
        ] {
            assert_eq!(sum(a, b).unwrap().to_string(), expected);
        }
        assert!(sum("1e99", "1n").is_none() && sum("1", "-1").is_none());
    }

    #[test]
    fn quantities_display_in_canonical_form() {
        let cases = "0.1=100m 1000=1k 1e3=1e3 1e4=10e3 1.5Gi=1536Mi 0.5Ki=512 1024Mi=1Gi -0=0 \
                     -1.5=-1500m 0.1Ki=102400m 1e-30000=1e-9 9Ei=9223372036854775807";
        for (text, canonical) in cases.split(' ').filter_map(|case| case.split_once('=')) {
            assert_eq!(Quantity::parse(text).unwrap().to_string(), canonical);
        }
    }

    #[test]
    fn invalid_quantities_are_rejected() {
        let error = |text| Quantity::parse(text).unwrap_err();
        assert_eq!(error("1.2.3"), InvalidQuantity::Format);
        assert_eq!(error("1e999999999999"), InvalidQuantity::Suffix);
        assert_eq!(error("9231807370955161600.8Ei"), InvalidQuantity::Number);
        assert_eq!(error("1000e32767"), InvalidQuantity::Number);
        assert_eq!(error(&"9".repeat(50)), InvalidQuantity::Number);
    }
}
