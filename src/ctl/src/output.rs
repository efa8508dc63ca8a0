//! Command output.

use std::fmt::Display;
use std::process::ExitCode;

use clap::ValueEnum;
use serde::Serialize;
use serde_json::{Value, json};

use crate::error::CommandError;
use crate::exit::print_failed;
use crate::print;

/// The values of `-o`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Output {
    Wide,
    Json,
    Yaml,
}

/// The values of `-o` where there is no wide table.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Format {
    Yaml,
    Json,
}

impl From<Format> for Output {
    fn from(format: Format) -> Self {
        match format {
            Format::Yaml => Self::Yaml,
            Format::Json => Self::Json,
        }
    }
}

/// Prints objects as a YAML stream, or as a JSON list.
pub fn print_objects(objects: Vec<Value>, format: Format) -> Result<(), CommandError> {
    print_line(objects_text(objects, format)?)
}

/// Returns what [`print_objects`] prints, without the last newline.
pub fn objects_text(objects: Vec<Value>, format: Format) -> Result<String, CommandError> {
    match format {
        Format::Yaml => {
            let yaml = |it| Ok(format!("---\n{}", document(it, "an object", Output::Yaml)?));
            let all: Result<Vec<_>, CommandError> = objects.iter().map(yaml).collect();
            Ok(all?.join("\n"))
        }
        Format::Json => Ok(
            json!({"apiVersion": "v1", "kind": "List", "items": Value::Array(objects)}).to_string(),
        ),
    }
}

/// Prints a line.
pub fn print_line(text: impl Display) -> Result<(), CommandError> {
    Ok(print::line(print::escaped(text))?)
}

/// Prints the complete output of a command and returns the exit code.
pub fn show(bytes: impl AsRef<[u8]>) -> ExitCode {
    match print::bytes(bytes) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => print_failed(&error),
    }
}

/// Serializes a value without a trailing newline. JSON takes one line, so that a stream of
/// documents is easy to split.
pub fn document(
    value: &impl Serialize,
    what: &str,
    output: Output,
) -> Result<String, CommandError> {
    let what = what.to_owned();
    match output {
        Output::Json => {
            serde_json::to_string(value).map_err(|source| CommandError::Json { what, source })
        }
        Output::Yaml | Output::Wide => {
            let json = serde_json::to_string(value);
            match json.and_then(|json| muster_yaml::from_json(&json)) {
                Ok(yaml) => Ok(yaml.trim_end().to_owned()),
                Err(source) => Err(CommandError::Yaml { what, source }),
            }
        }
    }
}
