//! The limits of `benches/gates.txt`, at which the quick form of a bench fails.

use super::size::SMOKE_RUN;

const GATES: &str = include_str!("../gates.txt");

/// The share of a reached ratio that must remain.
const MARGIN: f64 = 0.5;
/// The highest exponent that counts as linear growth.
const MAX_EXPONENT: f64 = 1.15;

/// Returns whether a figure passes its gate, or `None` if it has none.
pub fn passes(figure: &str, value: f64, ratio: Option<f64>) -> Option<bool> {
    let mut gates = GATES.lines().filter_map(|line| line.split_once(" | "));
    let (gate, _) = gates.find(|(_, name)| SMOKE_RUN && *name == figure)?;
    let number = |text: &str| text.parse().unwrap_or(f64::NAN);
    Some(match gate.split_whitespace().collect::<Vec<_>>()[..] {
        ["ratio", reached] => ratio.is_some_and(|ratio| ratio >= number(reached) * MARGIN),
        ["value", reached] => value * MARGIN <= number(reached),
        ["slope"] => value <= MAX_EXPONENT,
        _ => false,
    })
}
