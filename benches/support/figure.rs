//! Prints figures as JSON lines on standard output and as a table on standard error.

use std::env;

use serde::Serialize;
use serde_json::{Map, Value, json};

use super::rounds::{Ratio, median, percentile};
use super::{gates, slow};

/// One measured number beside its baseline.
#[derive(Debug, Clone, Serialize)]
pub struct Figure {
    bench: String,
    #[serde(rename = "figure")]
    name: String,
    value: f64,
    unit: &'static str,
    baseline: Option<f64>,
    baseline_is: Option<String>,
    /// How many times better than the baseline.
    ratio: Option<f64>,
    /// Whether it has passed its gate, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    gate: Option<bool>,
    params: Value,
}

impl Figure {
    /// A number without a baseline.
    pub fn new(name: impl Into<String>, value: f64, unit: &'static str) -> Self {
        Self {
            bench: String::new(),
            name: name.into(),
            value: rounded(value),
            unit,
            baseline: None,
            baseline_is: None,
            ratio: None,
            gate: None,
            params: json!({}),
        }
    }

    /// The median of some rounds, with their spread.
    pub fn of_rounds(name: impl Into<String>, rounds: &[f64], unit: &'static str) -> Self {
        Self::new(name, median(rounds), unit)
            .params(json!({"rounds": rounds.len(), "spread": spread(rounds)}))
    }

    /// Sets the baseline to the median of its rounds, where less is better.
    #[must_use]
    pub fn below_rounds(self, rounds: &[f64], is: impl Into<String>) -> Self {
        self.below(median(rounds), is)
            .params(json!({"baseline_spread": spread(rounds)}))
    }

    /// Sets the baseline, where less is better.
    #[must_use]
    pub fn below(self, baseline: f64, is: impl Into<String>) -> Self {
        let ratio = baseline / self.value;
        self.beside(baseline, is, ratio)
    }

    /// Sets the baseline, where more is better.
    #[must_use]
    pub fn above(self, baseline: f64, is: impl Into<String>) -> Self {
        let ratio = self.value / baseline;
        self.beside(baseline, is, ratio)
    }

    /// Sets the baseline and the ratio that was measured round by round.
    #[must_use]
    pub fn in_rounds(self, baseline: f64, is: impl Into<String>, ratio: Ratio) -> Self {
        let spread = json!([rounded(ratio.least), rounded(ratio.most)]);
        self.beside(baseline, is, ratio.median)
            .params(json!({"rounds": ratio.rounds, "ratio_spread": spread}))
    }

    /// Sets a control value without a ratio, which would be meaningless for exponents near 0.
    #[must_use]
    pub fn control(self, control: f64, is: impl Into<String>) -> Self {
        self.beside(control, is, f64::NAN)
    }

    fn beside(mut self, baseline: f64, is: impl Into<String>, ratio: f64) -> Self {
        self.baseline = Some(rounded(baseline));
        self.baseline_is = Some(is.into());
        self.ratio = ratio.is_finite().then(|| rounded(ratio));
        self
    }

    /// Adds the parameters of the measurement.
    #[must_use]
    pub fn params(mut self, more: Value) -> Self {
        if let (Value::Object(params), Value::Object(more)) = (&mut self.params, more) {
            params.extend(more);
        }
        self
    }

    fn row(&self) -> [String; 4] {
        let baseline = match (self.baseline, &self.baseline_is) {
            (Some(baseline), Some(is)) => format!("{baseline} ({is})"),
            _ => "-".to_owned(),
        };
        [
            self.name.clone(),
            format!("{} {}", self.value, self.unit),
            self.ratio
                .map_or_else(|| "-".to_owned(), |ratio| format!("{ratio}x")),
            baseline,
        ]
    }
}

fn spread(rounds: &[f64]) -> [f64; 2] {
    [0.0, 1.0].map(|share| rounded(percentile(rounds, share)))
}

/// Four significant digits: more would be noise.
fn rounded(value: f64) -> f64 {
    if value == 0.0 {
        return 0.0; // avoid negative zero
    }
    if !value.is_finite() {
        return value;
    }
    format!("{value:.3e}").parse().unwrap_or(value)
}

/// The figures of one bench.
#[derive(Debug)]
pub struct Report {
    bench: String,
    common: Map<String, Value>,
    figures: Vec<Figure>,
    /// Whether it shows each figure at once.
    is_live: bool,
}

impl Report {
    /// Takes the name of the bench from the command line.
    pub fn start() -> Self {
        let bench = env::args().nth(1).unwrap_or_default();
        let profile = if cfg!(debug_assertions) {
            "debug"
        } else {
            "release"
        };
        let mut common = Map::new();
        common.insert("profile".to_owned(), json!(profile));
        if slow::injected() {
            common.insert("slow".to_owned(), json!(true));
        }
        if let Ok(run) = env::var("MUSTER_BENCH_RUN") {
            common.insert("run".to_owned(), json!(run));
        }
        Self {
            bench,
            common,
            figures: Vec::new(),
            is_live: false,
        }
    }

    /// Also shows each figure on standard error when it is added, for a long bench.
    #[must_use]
    pub fn live(mut self) -> Self {
        self.is_live = true;
        self
    }

    /// Takes a figure and prints its line.
    pub fn add(&mut self, figure: Figure) {
        if self.is_live {
            eprintln!("{}  {}", figure.row().join("  "), figure.params);
        }
        let figure = Figure {
            bench: self.bench.clone(),
            gate: gates::passes(&figure.name, figure.value, figure.ratio),
            ..figure.params(Value::Object(self.common.clone()))
        };
        match serde_json::to_string(&figure) {
            Ok(line) => println!("{line}"),
            Err(error) => eprintln!("{figure:?}: {error}"),
        }
        self.figures.push(figure);
    }
}

/// Prints the table.
impl Drop for Report {
    fn drop(&mut self) {
        let rows: Vec<[String; 4]> = self.figures.iter().map(Figure::row).collect();
        let width = |column: usize| {
            rows.iter()
                .map(|row| row[column].chars().count())
                .max()
                .unwrap_or_default()
        };
        let [of_name, of_value, of_ratio] = [0, 1, 2].map(width);
        for [name, value, ratio, baseline] in &rows {
            eprintln!("{name:of_name$}  {value:>of_value$}  {ratio:>of_ratio$}  {baseline}");
        }
    }
}
