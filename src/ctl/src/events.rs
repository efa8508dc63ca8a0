//! Asks a cluster for Events, and describes them as kubectl does.

use jiff::Timestamp;
use muster_apimachinery::age::age;
use muster_contract::query::{Form, Question};
use serde_json::Value;

/// Returns the question for Events, of one type or all, and of one object or all.
pub fn events_of(name: Option<&str>, type_: Option<&str>) -> Question {
    let escape = |text: &str| {
        text.replace('\\', r"\\")
            .replace(',', r"\,")
            .replace('=', r"\=")
    };
    let name = name.map(|it| format!("involvedObject.name={}", escape(it)));
    let terms: Vec<_> = name
        .into_iter()
        .chain(type_.map(|it| format!("type={it}")))
        .collect();
    Question {
        resource: "events".to_owned(),
        fields: terms.join(","),
        form: Form::Objects,
        ..Question::default()
    }
}

/// Returns when an Event was last seen, and its age, type, reason, object and message.
pub fn event_cells(event: &Value) -> (Option<Timestamp>, [String; 5]) {
    let field = |pointer| {
        event
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    let times = [
        "/series/lastObservedTime",
        "/lastTimestamp",
        "/eventTime",
        "/metadata/creationTimestamp",
    ];
    let seen = times.into_iter().find_map(|it| field(it).parse().ok());
    let mut last = seen.map_or_else(String::new, |it| age(it, Timestamp::now()));
    let count = event["series"]["count"]
        .as_i64()
        .or(event["count"].as_i64());
    if let Some(count @ 2..) = count {
        last = format!("{last} (x{count})");
    }
    let object = format!(
        "{}/{}",
        field("/involvedObject/kind"),
        field("/involvedObject/name")
    );
    let [type_, reason, message] = ["/type", "/reason", "/message"].map(|it| field(it).to_owned());
    (seen, [last, type_, reason, object, message])
}

pub const EVENT_HEADERS: [&str; 5] = ["LAST SEEN", "TYPE", "REASON", "OBJECT", "MESSAGE"];
