//! Parses and validates rollout strategies.

use std::time::Duration;

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use muster_api::rollout::{MandatoryDecisionGroup, RolloutConfig, RolloutStrategy, RolloutType};
use muster_apimachinery::go_duration;

/// The deadline where one is needed but not given. It is that of a Deployment.
pub(super) const DEFAULT_DEADLINE: Duration = Duration::from_secs(600);

/// An invalid strategy. The message starts with the field path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StrategyError {
    /// The strategy type is unknown.
    #[error("type: incorrect rollout strategy type {0}")]
    Type(String),
    /// A duration is invalid.
    #[error("{field}: {cause}")]
    Duration {
        /// Field path, relative to the strategy.
        field: String,
        /// The underlying error.
        cause: DurationError,
    },
    /// A cluster count is invalid.
    #[error("{field}: {cause}")]
    Count {
        /// Field path, relative to the strategy.
        field: String,
        /// The underlying error.
        cause: CountError,
    },
}

/// An invalid `minSuccessTime` or `progressDeadline`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The deadline does not match the CRD's pattern.
    #[error("invalid timeout format")]
    Pattern,
    /// The value is not a valid Go duration.
    #[error(transparent)]
    Parse(#[from] go_duration::ParseError),
}

/// An invalid `maxConcurrency` or `maxFailures`. Syntax errors use sdk-go's messages.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CountError {
    /// The string does not end in `%`.
    #[error("'{0}' is an invalid maximum threshold value: string is not a percentage")]
    MissingPercentSign(String),
    /// The text before the `%` is not a number.
    #[error("strconv.ParseFloat: parsing \"{0}\": invalid syntax")]
    Syntax(String),
    /// The percentage is infinite or NaN.
    #[error("'{0}' is not a finite percentage")]
    NotFinite(String),
    /// `maxConcurrency` is zero or negative.
    #[error("must be more than 0; leave it out for all clusters at once")]
    NotPositive,
    /// `maxFailures` is negative.
    #[error("must not be negative")]
    Negative,
}

/// A number or percentage of clusters.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Count {
    /// An absolute number.
    Clusters(i32),
    /// A percentage of the total.
    Percent(f64),
}

impl Count {
    /// Parses an integer or a percentage string.
    ///
    /// # Errors
    ///
    /// Fails if a string is not a finite percentage.
    pub fn read(value: &IntOrString) -> Result<Self, CountError> {
        match value {
            IntOrString::Int(clusters) => Ok(Self::Clusters(*clusters)),
            IntOrString::String(text) => {
                let Some(number) = text.strip_suffix('%') else {
                    return Err(CountError::MissingPercentSign(text.clone()));
                };
                let percent: f64 = number
                    .parse()
                    .map_err(|_| CountError::Syntax(number.to_owned()))?;
                // Differs from upstream, which accidentally treats these as 0 or all.
                if !percent.is_finite() {
                    return Err(CountError::NotFinite(text.clone()));
                }
                Ok(Self::Percent(percent))
            }
        }
    }

    fn is_negative(self) -> bool {
        match self {
            Self::Clusters(clusters) => clusters < 0,
            Self::Percent(percent) => percent < 0.0,
        }
    }

    pub(super) fn is_zero_or_less(self) -> bool {
        self.is_negative()
            || match self {
                Self::Clusters(clusters) => clusters == 0,
                Self::Percent(percent) => percent == 0.0,
            }
    }

    /// Resolves the count against `total`, rounding up. Returns `None` unless it is positive.
    fn resolve(self, total: u32) -> Option<u32> {
        match self {
            Self::Clusters(clusters) => u32::try_from(clusters).ok().filter(|n| *n > 0),
            #[allow(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "float-to-integer casts saturate"
            )]
            Self::Percent(percent) => {
                let clusters = (percent / 100.0 * f64::from(total)).ceil() as u32;
                (clusters > 0).then_some(clusters)
            }
        }
    }

    /// Returns how many of `total` clusters may roll out at once. A count that is zero, negative or
    /// above `total` means all.
    pub fn concurrency(self, total: u32) -> u32 {
        self.resolve(total)
            .map_or(total, |clusters| clusters.min(total))
    }

    /// Returns how many of `total` clusters may fail.
    ///
    /// Differs from upstream: a count above `total` means all. Upstream treats it as 0.
    pub fn failures(self, total: u32) -> u32 {
        self.resolve(total)
            .map_or(0, |clusters| clusters.min(total))
    }
}

/// A validated rollout strategy for one placement.
#[derive(Debug, Clone, PartialEq)]
pub struct Strategy {
    pub(super) order: Order,
    /// How long a cluster has to stay successful before it counts. `None` leaves that to the hub.
    pub(super) soak: Option<Duration>,
    /// How long a cluster may take to succeed. `None` means no limit.
    pub(super) deadline: Option<Duration>,
    pub(super) max_failures: Count,
    pub(super) mandatory: Vec<MandatoryDecisionGroup>,
}

/// The order in which clusters start.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Order {
    /// All at once, regardless of failures.
    All,
    /// Up to `maxConcurrency` at a time.
    Progressive(Option<Count>),
    /// Group by group.
    PerGroup,
}

/// All at once, without a deadline.
impl Default for Strategy {
    fn default() -> Self {
        Self {
            order: Order::All,
            soak: None,
            deadline: None,
            max_failures: Count::Percent(100.0),
            mandatory: Vec::new(),
        }
    }
}

impl Strategy {
    /// Returns whether the strategy has a progress deadline.
    pub const fn has_deadline(&self) -> bool {
        self.deadline.is_some()
    }

    /// Returns the names in its `mandatoryDecisionGroups`.
    pub fn mandatory_names(&self) -> impl Iterator<Item = &String> {
        let names = self.mandatory.iter().map(|it| &it.group_name);
        names.filter(|it| !it.is_empty())
    }

    /// Returns its `minSuccessTime`, if it has one.
    pub const fn min_success_time(&self) -> Option<Duration> {
        self.soak
    }

    /// Parses the strategy of a placement reference. A missing body is treated as empty.
    ///
    /// Differs from upstream, which ignores the `minSuccessTime` of `All`.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid field.
    pub fn read(strategy: &RolloutStrategy) -> Result<Self, StrategyError> {
        let empty = RolloutConfig::default();
        Ok(match &strategy.type_ {
            RolloutType::All => {
                let config = strategy.all.as_ref().map_or(&empty, |all| &all.config);
                Self {
                    deadline: deadline("all", config)?,
                    // Upstream ignores it, so its sets may have any text there.
                    soak: soak("all", config).unwrap_or_default(),
                    ..Self::default()
                }
            }
            RolloutType::Progressive => {
                let body = strategy.progressive.clone().unwrap_or_default();
                let concurrency = body.max_concurrency.as_ref().map(Count::read);
                let concurrency = concurrency
                    .transpose()
                    .map_err(|cause| count_error("progressive.maxConcurrency", cause))?;
                let strategy = Self {
                    deadline: deadline("progressive", &body.config)?,
                    order: Order::Progressive(concurrency),
                    soak: soak("progressive", &body.config)?,
                    max_failures: max_failures("progressive", &body.config)?,
                    mandatory: body.mandatory_decision_groups,
                };
                // Differs from upstream, which treats these as all clusters at once.
                if concurrency.is_some_and(Count::is_zero_or_less) {
                    return Err(count_error(
                        "progressive.maxConcurrency",
                        CountError::NotPositive,
                    ));
                }
                strategy
            }
            RolloutType::ProgressivePerGroup => {
                let body = strategy.progressive_per_group.clone().unwrap_or_default();
                Self {
                    deadline: deadline("progressivePerGroup", &body.config)?,
                    order: Order::PerGroup,
                    soak: soak("progressivePerGroup", &body.config)?,
                    max_failures: max_failures("progressivePerGroup", &body.config)?,
                    mandatory: body.mandatory_decision_groups,
                }
            }
            RolloutType::Unrecognized(other) => return Err(StrategyError::Type(other.clone())),
        })
    }

    /// Parses the strategy of a set with `onFailure`, which must be able to fail: `All` obeys its
    /// `maxFailures`, and there is always a deadline.
    ///
    /// # Errors
    ///
    /// Fails on the first invalid field.
    pub fn read_guarded(strategy: &RolloutStrategy) -> Result<Self, StrategyError> {
        let mut read = Self::read(strategy)?;
        read.deadline.get_or_insert(DEFAULT_DEADLINE);
        if read.order == Order::All {
            let config = strategy.all.clone().unwrap_or_default().config;
            (read.max_failures, read.soak) = (max_failures("all", &config)?, soak("all", &config)?);
        }
        Ok(read)
    }

    /// Returns what is valid of the strategy of a set with `onFailure`, for its deadlines and
    /// rollbacks. An invalid `maxConcurrency` counts as 1, and any other invalid field as absent.
    pub fn salvage(strategy: &RolloutStrategy) -> Self {
        let (order, config, mandatory) = match &strategy.type_ {
            RolloutType::Progressive => {
                let body = strategy.progressive.clone().unwrap_or_default();
                let concurrency = body.max_concurrency.as_ref().map(|value| {
                    let valid = Count::read(value).ok().filter(|it| !it.is_zero_or_less());
                    valid.unwrap_or(Count::Clusters(1))
                });
                let order = Order::Progressive(concurrency);
                (order, body.config, body.mandatory_decision_groups)
            }
            RolloutType::ProgressivePerGroup => {
                let body = strategy.progressive_per_group.clone().unwrap_or_default();
                (Order::PerGroup, body.config, body.mandatory_decision_groups)
            }
            RolloutType::All | RolloutType::Unrecognized(_) => {
                let body = strategy.all.clone().unwrap_or_default();
                (Order::All, body.config, Vec::new())
            }
        };
        let own = deadline("", &config).unwrap_or_default();
        Self {
            order,
            soak: soak("", &config).unwrap_or_default(),
            deadline: own.or(Some(DEFAULT_DEADLINE)),
            max_failures: max_failures("", &config).unwrap_or(Count::Clusters(0)),
            mandatory,
        }
    }

    /// Returns whether the strategy requires decision groups. If not, ungrouped clusters roll out
    /// too.
    pub const fn needs_groups(&self) -> bool {
        match self.order {
            Order::All => false,
            Order::PerGroup => true,
            Order::Progressive(_) => !self.mandatory.is_empty(),
        }
    }
}

fn count_error(field: &str, cause: CountError) -> StrategyError {
    StrategyError::Count {
        field: field.to_owned(),
        cause,
    }
}

fn max_failures(body: &str, config: &RolloutConfig) -> Result<Count, StrategyError> {
    let field = || format!("{body}.maxFailures");
    let count = Count::read(&config.max_failures).map_err(|cause| count_error(&field(), cause))?;
    // Differs from upstream, which treats it as 0.
    if count.is_negative() {
        return Err(count_error(&field(), CountError::Negative));
    }
    Ok(count)
}

fn soak(body: &str, config: &RolloutConfig) -> Result<Option<Duration>, StrategyError> {
    // The CRD's default is "0". A user who wants no wait writes a unit.
    if ["", "0"].contains(&&*config.min_success_time) {
        return Ok(None);
    }
    go_duration::parse(&config.min_success_time)
        .map(Some)
        .map_err(|error| StrategyError::Duration {
            field: format!("{body}.minSuccessTime"),
            cause: error.into(),
        })
}

fn deadline(body: &str, config: &RolloutConfig) -> Result<Option<Duration>, StrategyError> {
    read_deadline(&config.progress_deadline).map_err(|cause| StrategyError::Duration {
        field: format!("{body}.progressDeadline"),
        cause,
    })
}

/// Parses `progressDeadline`, a duration that starts with whole hours, minutes or seconds. An empty
/// string or `None` means no deadline.
fn read_deadline(text: &str) -> Result<Option<Duration>, DurationError> {
    if text.is_empty() || text == "None" {
        return Ok(None);
    }
    // Mirrors the CRD pattern `^(([0-9])+[h|m|s])|None$`, whose alternatives are each anchored at
    // one end only. Invalid values that match it fail below, as in Go.
    let after_number = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let valid_prefix =
        after_number.len() < text.len() && after_number.starts_with(['h', '|', 'm', 's']);
    if !valid_prefix && !text.ends_with("None") {
        return Err(DurationError::Pattern);
    }
    Ok(Some(go_duration::parse(text)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn golden() -> Value {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../tests/golden/rollout.json"
        );
        serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
    }

    #[test]
    fn sizes_match_upstream() {
        let golden = golden();
        let (mut same, mut corrected) = (0, 0);
        for record in golden["sizes"].as_array().unwrap() {
            let value: IntOrString = serde_json::from_value(record["value"].clone()).unwrap();
            let count = Count::read(&value).map_err(|error| error.to_string());
            if let Some(error) = record["error"].as_str() {
                assert_eq!(count.unwrap_err(), error, "{record}");
                same += 1;
                continue;
            }
            if record["departs"]
                .as_str()
                .is_some_and(|cause| cause.contains("finite"))
            {
                assert!(count.unwrap_err().contains("not a finite percentage"));
                corrected += 1;
                continue;
            }
            let total = u32::try_from(record["total"].as_u64().unwrap()).unwrap();
            let size = match record["use"].as_str().unwrap() {
                "maxConcurrency" => count.unwrap().concurrency(total),
                _ => count.unwrap().failures(total),
            };
            if record["departs"].is_string() {
                assert_eq!(size, total, "{record}"); // clamped to the total
                corrected += 1;
            } else {
                assert_eq!(json!(size), record["size"], "{record}");
                same += 1;
            }
        }
        assert_eq!((same + corrected, corrected > 10), (278, true));
    }

    #[test]
    fn deadlines_match_upstream() {
        for record in golden()["deadlines"].as_array().unwrap() {
            let text = record["value"].as_str().unwrap();
            let expected = match (&record["error"], record["nanoseconds"].as_u64()) {
                (Value::String(error), _) => Err(error.clone()),
                (_, Some(nanoseconds)) => Ok(Some(Duration::from_nanos(nanoseconds))),
                _ => Ok(None),
            };
            let actual = read_deadline(text).map_err(|error| error.to_string());
            assert_eq!(actual, expected, "{text:?}");
        }
    }

    fn read(strategy: Value) -> Result<Strategy, String> {
        let strategy: RolloutStrategy =
            serde_json::from_value(strategy).map_err(|error| error.to_string())?;
        Strategy::read(&strategy).map_err(|error| error.to_string())
    }

    #[test]
    fn errors_name_the_field() {
        for (strategy, error) in [
            (
                json!({"type": "Other"}),
                "type: incorrect rollout strategy type Other",
            ),
            (
                json!({"type": "Progressive", "progressive": {"maxConcurrency": "3"}}),
                "progressive.maxConcurrency: '3' is an invalid maximum threshold value: string is \
                 not a percentage",
            ),
            (
                json!({"type": "Progressive", "progressive": {"minSuccessTime": "soon"}}),
                "progressive.minSuccessTime: time: invalid duration \"soon\"",
            ),
            (
                json!({"type": "ProgressivePerGroup", "progressivePerGroup": {"maxFailures": "x%"}}),
                "progressivePerGroup.maxFailures: strconv.ParseFloat: parsing \"x\": \
                 invalid syntax",
            ),
            (
                json!({"type": "ProgressivePerGroup",
                    "progressivePerGroup": {"minSuccessTime": "-1m"}}),
                "progressivePerGroup.minSuccessTime: time: negative duration \"-1m\"",
            ),
            (
                json!({"type": "All", "all": {"progressDeadline": "1d"}}),
                "all.progressDeadline: invalid timeout format",
            ),
        ] {
            assert_eq!(read(strategy).unwrap_err(), error);
        }
    }

    #[test]
    fn non_positive_concurrency_is_rejected() {
        let with = |field: &str, value: Value| {
            let body = json!({field: value});
            read(json!({"type": "Progressive", "progressive": body})).err()
        };
        for value in [
            json!(0),
            json!(-1),
            json!("0%"),
            json!("0.0%"),
            json!("-5%"),
        ] {
            let cause = "progressive.maxConcurrency: must be more than 0; leave it out for all \
                       clusters at once";
            let error = with("maxConcurrency", value.clone());
            assert_eq!(error.as_deref(), Some(cause), "{value}");
        }
        for negative in [json!(-1), json!("-5%")] {
            let cause = "progressive.maxFailures: must not be negative";
            assert_eq!(with("maxFailures", negative).as_deref(), Some(cause));
        }
        for valid in [json!(1), json!("0.1%"), json!("100%")] {
            assert_eq!(with("maxConcurrency", valid), None);
        }
        for valid in [json!(0), json!("0%")] {
            assert_eq!(with("maxFailures", valid), None);
        }
    }

    #[test]
    fn a_missing_body_uses_defaults() {
        for kind in ["All", "Progressive", "ProgressivePerGroup"] {
            let strategy = read(json!({"type": kind})).unwrap();
            assert_eq!((strategy.soak, strategy.deadline), (None, None));
        }
        assert!(read(json!({})).is_ok(), "the default is All");
    }
}
