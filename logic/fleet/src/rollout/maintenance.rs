//! The maintenance windows of a cluster.

use std::collections::BTreeMap;

use jiff::Timestamp;
use muster_api::constants::MAINTENANCE_WINDOW_ANNOTATION;
use muster_api::set_options::TimeWindow;
use muster_yaml::documents;
use serde_json::Value;

use super::window::Window;

/// The longest annotation. It fits a window for each day of the week, twice.
const MAX_BYTES: usize = 2_048;
const FIELDS: [&str; 5] = ["days", "start", "end", "except", "timeZone"];

/// An invalid annotation. The message starts with its key, and names the field.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("annotation {MAINTENANCE_WINDOW_ANNOTATION}: {0}")]
pub struct MaintenanceError(Box<str>);

impl MaintenanceError {
    fn new(cause: impl std::fmt::Display) -> Self {
        Self(cause.to_string().into())
    }
}

/// Whether a cluster with maintenance windows takes changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WindowState {
    /// It does.
    Open,
    /// It does from this time on.
    Closed(Timestamp),
    /// It does not until its annotation is corrected.
    Invalid(MaintenanceError),
}

/// The times at which a cluster takes changes.
#[derive(Debug, Clone)]
pub struct Maintenance(Result<Vec<Window>, MaintenanceError>);

impl Maintenance {
    /// Returns the annotation of a ManagedCluster, if it has one.
    pub fn annotation(annotations: Option<&BTreeMap<String, String>>) -> Option<&str> {
        let text = annotations?.get(MAINTENANCE_WINDOW_ANNOTATION)?;
        Some(text)
    }

    /// Parses the annotation. An invalid one never opens.
    pub fn read(text: &str) -> Self {
        Self(read_windows(text))
    }

    /// Returns what is wrong with the annotation, if anything.
    pub fn error(&self) -> Option<&MaintenanceError> {
        self.0.as_ref().err()
    }

    /// Returns the state at a time.
    pub fn state(&self, now: Timestamp) -> WindowState {
        match &self.0 {
            Err(error) => WindowState::Invalid(error.clone()),
            Ok(windows) => {
                // `None` is an open window, and sorts first.
                let opens_at = windows.iter().map(|it| it.opens_at(now)).min().flatten();
                opens_at.map_or(WindowState::Open, WindowState::Closed)
            }
        }
    }

    /// Returns the next time at which one of the windows opens or closes.
    pub fn next_change(&self, now: Timestamp) -> Option<Timestamp> {
        let openings = self.0.iter().flatten().map(|it| it.next_opening(now));
        openings
            .map(|it| if it.start > now { it.start } else { it.end })
            .min()
    }
}

fn read_windows(text: &str) -> Result<Vec<Window>, MaintenanceError> {
    if text.len() > MAX_BYTES {
        return Err(MaintenanceError::new(format_args!(
            "longer than {MAX_BYTES} bytes"
        )));
    }
    let values = documents::values("its value", text.as_bytes()).map_err(MaintenanceError::new)?;
    match &values[..] {
        [(_, Value::Array(all))] if !all.is_empty() => {
            // A cluster takes changes in any of its windows, so one without times would open them all.
            let is_all_day = |it: &Value| it["except"].is_array() && it["start"].is_null();
            if let Some(index) = all.iter().position(is_all_day).filter(|_| all.len() > 1) {
                return Err(MaintenanceError::new(format_args!(
                    "[{index}].start: it is required in a list; give except to each window"
                )));
            }
            let read = |(index, it)| read_window(&format!("[{index}]."), it);
            all.iter().enumerate().map(read).collect()
        }
        [(_, one)] => Ok(vec![read_window("", one)?]),
        _ => Err(not_a_window()),
    }
}

fn not_a_window() -> MaintenanceError {
    MaintenanceError::new(r#"expected {start: "22:00", end: "04:00"}, or a list of such windows"#)
}

/// Ignoring a misspelled field would open the window at other times.
fn read_window(path: &str, value: &Value) -> Result<Window, MaintenanceError> {
    let error = |text: &dyn std::fmt::Display| MaintenanceError::new(format_args!("{path}{text}"));
    let fields = value.as_object().ok_or_else(not_a_window)?;
    if let Some(unknown) = fields.keys().find(|it| !FIELDS.contains(&it.as_str())) {
        let known = FIELDS.join(", ");
        return Err(error(&format_args!(
            "{unknown}: unknown field, expected one of {known}"
        )));
    }
    let text = |it: &Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
    let list = |field: &str, example: &str| match fields.get(field) {
        None => Ok(Vec::new()),
        Some(Value::Array(all)) if !all.is_empty() => Ok(all.iter().map(text).collect()),
        Some(_) => Err(error(&format_args!(
            "{field}: expected a list such as {example}"
        ))),
    };
    let window = TimeWindow {
        days: list("days", "[Sat, Sun]")?,
        start: fields.get("start").map(text),
        end: fields.get("end").map(text),
        except: list("except", "[2027-12-20..2027-12-27]")?,
        time_zone: fields.get("timeZone").map(text),
    };
    Window::read(&window).map_err(|it| error(&it))
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_invalid_window_names_its_field_and_never_opens() {
        let long = " ".repeat(MAX_BYTES + 1);
        for (text, expected) in [
            ("", "expected {start"),
            ("[]", "expected {start"),
            ("at night", "expected {start"),
            ("{start: '22:00'", "its value"),
            ("{start: '22:00'}", "end: expected a time"),
            ("{start: '25:00', end: '04:00'}", "start: expected a time"),
            ("{start: 22, end: '04:00'}", "start: expected a time"),
            (
                "{start: '22:00', end: '04:00', days: []}",
                "days: expected a list",
            ),
            (
                "{start: '22:00', end: '04:00', days: [Monday]}",
                "days: expected one of",
            ),
            (
                "{start: '22:00', end: '04:00', timezone: UTC}",
                "timezone: unknown field",
            ),
            (
                "[{start: '22:00', end: '04:00', timeZone: Mars}]",
                "[0].timeZone: \"Mars\"",
            ),
            ("{except: 2027-01-01}", "except: expected a list"),
            (
                "[{start: '22:00', end: '04:00'}, {except: [2027-01-01]}]",
                "[1].start: it is required",
            ),
            (&long, "longer than 2048 bytes"),
        ] {
            let state = Maintenance::read(text).state(Timestamp::UNIX_EPOCH);
            let WindowState::Invalid(error) = state else {
                panic!("{text}: {state:?}");
            };
            let expected = format!("annotation muster.dev/maintenance-window: {expected}");
            assert!(error.to_string().starts_with(&expected), "{text}: {error}");
        }
    }

    #[test]
    fn windows_follow_the_clocks_of_their_zone() {
        // In Berlin, 02:00 to 03:00 is skipped on 29 March 2026, and repeated on 25 October.
        for (times, now, opens_at) in [
            ("22:00 04:00", "03-28T12:00", Some("03-29T20:00")),
            ("01:00 05:00", "03-29T02:59", None),
            ("01:00 05:00", "03-29T03:00", Some("04-04T23:00")),
            ("02:30 04:00", "03-29T00:00", Some("03-29T01:30")),
            ("02:00 03:00", "03-22T02:00", Some("04-05T00:00")),
            ("02:00 03:00", "10-24T23:59", Some("10-25T00:00")),
            ("02:00 03:00", "10-25T01:59", None),
            ("02:00 03:00", "10-25T02:00", Some("11-01T01:00")),
        ] {
            let at = |time| format!("2026-{time}:00Z").parse::<Timestamp>().unwrap();
            let (start, end) = times.split_once(' ').unwrap();
            let text =
                format!("{{days: [Sun], start: '{start}', end: '{end}', timeZone: Europe/Berlin}}");
            let expected = opens_at.map_or(WindowState::Open, |it| WindowState::Closed(at(it)));
            assert_eq!(
                Maintenance::read(&text).state(at(now)),
                expected,
                "{times} {now}"
            );
        }
    }

    proptest! {
        /// The hub only looks again at the next change.
        #[test]
        fn the_state_only_changes_when_announced(
            windows in prop::collection::vec((0..24, 0..24, prop::sample::select(&["Sat", "Sun"][..])), 1..3),
            zone in prop::sample::select(&["Europe/Berlin", "America/Santiago", "Australia/Lord_Howe"][..]),
            minute in 0..365 * 24 * 60_i64,
            percent in 0..100_i32,
        ) {
            let window = |(start, end, day): &(i32, i32, &str)| {
                format!("{{days: [{day}], start: '{start:02}:30', end: '{end:02}:00', timeZone: {zone}}}")
            };
            let all: Vec<_> = windows.iter().map(window).collect();
            let maintenance = Maintenance::read(&format!("[{}]", all.join(", ")));
            let now = "2026-01-01T00:00:00Z".parse::<Timestamp>().unwrap() + SignedDuration::from_mins(minute);
            let (state, change) = (maintenance.state(now), maintenance.next_change(now).unwrap());
            prop_assert!(change > now);
            prop_assert_eq!(&maintenance.state(now + now.duration_until(change) * percent / 100), &state);
            if let WindowState::Closed(opens_at) = state {
                prop_assert_eq!((opens_at, maintenance.state(opens_at)), (change, WindowState::Open));
            }
        }
    }
}
