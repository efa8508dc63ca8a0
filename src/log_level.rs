//! The syntax of `telemetry.log_level`.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{LevelFilter, ParseError};

/// Parses a log level, or levels by module.
pub(crate) fn parse(level: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::builder().parse(directives(level))
}

/// Whether a text is a log level, or levels by module.
pub(crate) fn is_log_filter(level: &str) -> bool {
    !level.trim().is_empty() && parse(level).is_ok()
}

/// What the client says of each watch that fails, and the broker of each client, the program says
/// itself, and not each time. Levels for these that are set take the place of this.
const QUIET: &str = "kube_runtime::watcher=off,mqtt5=error";

/// All crates of this program have names that begin with this.
const OWN: &str = "muster";

/// Levels by module as the filter takes them. A level without a module is that of the program; the
/// libraries in it are one step quieter from `info` on, since their lines are about their own matters.
fn directives(level: &str) -> String {
    let directives = level.split(',').map(|part| {
        let libraries = match part.trim().parse() {
            Ok(LevelFilter::INFO) => LevelFilter::WARN,
            Ok(LevelFilter::DEBUG) => LevelFilter::INFO,
            Ok(LevelFilter::TRACE) => LevelFilter::DEBUG,
            _ => return part.to_owned(),
        };
        format!("{},{OWN}={}", libraries, part.trim())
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
