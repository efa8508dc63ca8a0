//! The syntax of `telemetry.log_level`.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{LevelFilter, ParseError};

/// Parses a log level, or levels by module.
pub fn parse(level: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::builder().parse(directives(level))
}

/// Returns whether `level` is a valid log filter.
pub fn is_log_filter(level: &str) -> bool {
    !level.trim().is_empty() && parse(level).is_ok()
}

/// Default directives that silence kube's watch failures and the broker's per-client messages.
/// muster logs these itself, with less repetition. The database and WebSocket clients would log
/// all that they send, Secrets included. Explicit levels override them.
const QUIET: &str = "kube_runtime::watcher=off,mqtt5=error,tokio_postgres=error,tungstenite=error";

/// The name prefix of all muster crates.
const CRATE_PREFIX: &str = "muster";

/// Expands `level` into filter directives. A bare level applies to muster. At `info`, `debug` and
/// `trace`, libraries are one level quieter, because they mostly log their internals.
fn directives(level: &str) -> String {
    let directives = level.split(',').map(|part| {
        let libraries = match part.trim().parse() {
            Ok(LevelFilter::INFO) => LevelFilter::WARN,
            Ok(LevelFilter::DEBUG) => LevelFilter::INFO,
            Ok(LevelFilter::TRACE) => LevelFilter::DEBUG,
            _ => return part.to_owned(),
        };
        format!("{},{CRATE_PREFIX}={}", libraries, part.trim())
    });
    let directives: Vec<String> = directives.collect();
    format!("{QUIET},{}", directives.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_are_quieter_than_the_program_unless_they_are_named() {
        for (level, expected) in [
            ("info", "warn,muster=info"),
            ("debug", "info,muster=debug"),
            ("trace", "debug,muster=trace"),
            ("warn", "warn"),
            ("off", "off"),
            ("info,mqtt5=debug", "warn,muster=info,mqtt5=debug"),
            ("mqtt5=info, info", "mqtt5=info,warn,muster=info"),
        ] {
            assert_eq!(directives(level), format!("{QUIET},{expected}"));
            assert!(is_log_filter(level), "{level}");
        }
    }
}
