//! Reads a `muster.yaml`, and puts it on top of those of its parent folders.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::ffi::OsString;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use clap::{Arg, FromArgMatches};
use muster_ctl::error::CommandError;
use muster_ctl::input::{self, APPLICATION_FILE};
use muster_yaml::documents;
use serde_json::Value;

use super::keys::{self, DEFINITION, Keys, Kind, ORDERS};

/// One key of a file.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    flag: &'static Arg,
    /// The folder of its file.
    pub(super) folder: PathBuf,
    /// Its file and line.
    place: String,
    /// The values of its flag. A switch that is on has an empty one.
    pub(super) values: Vec<OsString>,
}

impl Entry {
    fn refused(&self, problem: impl Display) -> CommandError {
        let key = self.flag.get_long().unwrap_or_default();
        CommandError::usage(format_args!("{}: {key}: {problem}", self.place))
    }

    fn words(&self) -> impl Iterator<Item = OsString> {
        self.values.iter().map(|value| {
            let mut word =
                OsString::from(format!("--{}", self.flag.get_long().unwrap_or_default()));
            if Kind::of(self.flag) != Kind::Switch {
                word.extend(["=".as_ref(), value.as_os_str()]);
            }
            word
        })
    }

    /// Returns the value that the flag gets for a value in the file, if it gets one.
    fn convert(&self, value: &Value) -> Result<Option<OsString>, CommandError> {
        let kind = Kind::of(self.flag);
        Ok(Some(match (kind, value) {
            (_, Value::Null) | (Kind::Switch, Value::Bool(false)) => return Ok(None),
            (Kind::Switch, Value::Bool(true)) => OsString::new(),
            (Kind::Boolean, Value::Bool(_))
            | (Kind::Count, Value::Number(_))
            | (Kind::Gate, Value::Object(_)) => value.to_string().into(),
            (Kind::Switch | Kind::Boolean, _) => return Err(self.refused("expected true or false")),
            (Kind::Path | Kind::Chart, Value::String(text))
                if !text.is_empty()
                    && (kind == Kind::Path
                        || text.starts_with('.')
                        || self.folder.join(text).exists()) =>
            {
                self.folder.join(text).into()
            }
            (_, Value::String(text)) => text.into(),
            // YAML reads the version 1.10 as 1.1.
            (_, Value::Number(_) | Value::Bool(_)) => {
                return Err(self.refused("expected a string; put the value in quotes"));
            }
            _ => return Err(self.refused("expected a string, as for the flag of this name")),
        }))
    }
}

/// The keys that hold for a folder.
#[derive(Debug, Clone, Default)]
pub(super) struct Entries(BTreeMap<&'static str, Entry>);

impl Entries {
    /// Reads the file of a folder.
    pub(super) fn read(folder: &Path) -> Result<Self, CommandError> {
        let path = folder.join(APPLICATION_FILE);
        let (file, bytes) = (input::name(&path), input::read_file(&path));
        let bytes = bytes.map_err(CommandError::usage)?;
        let mut all = documents::values(&file, &bytes).map_err(CommandError::usage)?;
        let lines = documents::unique_keys(&file, &bytes).map_err(CommandError::usage)?;
        all.retain(|it| !it.1.is_null());
        let fields = match &all[..] {
            [] => return Ok(Self::default()),
            [(_, Value::Object(fields))] => fields,
            [.., (line, _)] => {
                return Err(CommandError::usage(format_args!(
                    "{file}:{line}: expected one document, with keys such as selector"
                )));
            }
        };
        let mut entries = Self::default();
        for (key, value) in fields {
            let place = format!("{file}:{}", lines.get(key).unwrap_or(&1));
            let Some((key, flag)) = keys::all().find(|it| it.0 == key) else {
                return Err(CommandError::usage(format_args!(
                    "{place}: {}",
                    unknown(key)
                )));
            };
            let mut entry = Entry {
                flag,
                folder: folder.to_owned(),
                place,
                values: Vec::new(),
            };
            let values = value.as_array().filter(|_| keys::is_list(flag));
            for value in values.map_or(std::slice::from_ref(value), Vec::as_slice) {
                entry.values.extend(entry.convert(value)?);
            }
            if let Some((other, _)) = entries.0.iter().find(|it| exclude(&entry, it.1)) {
                return Err(entry.refused(format_args!("it cannot stand beside {other}")));
            }
            entries.0.insert(key, entry);
        }
        Ok(entries)
    }

    /// Adds the keys of a folder further down. Each replaces its namesake, and the keys that it excludes.
    pub(super) fn add(&mut self, inner: Self) {
        for (key, entry) in inner.0 {
            self.0.retain(|_, it| !exclude(&entry, it));
            self.0.insert(key, entry);
        }
    }

    pub(super) fn get(&self, key: &str) -> Option<&Entry> {
        self.0.get(key)
    }

    /// Parses the keys as the command line would.
    pub(super) fn parse(&self) -> Result<Keys, CommandError> {
        let parse = |words: Vec<OsString>| {
            Keys::from_arg_matches(&DEFINITION.clone().try_get_matches_from(words)?)
        };
        parse(self.0.values().flat_map(Entry::words).collect()).map_err(|error| {
            let mut all = self.0.values();
            let found =
                all.find_map(|it| Some(it.refused(cause(&parse(it.words().collect()).err()?, it))));
            found.unwrap_or_else(|| CommandError::usage(error))
        })
    }
}

fn exclude(one: &Entry, other: &Entry) -> bool {
    !one.values.is_empty() && !other.values.is_empty() && keys::are_exclusive(one.flag, other.flag)
}

/// Says why a flag refuses its value, without the flag's own usage.
fn cause(error: &clap::Error, entry: &Entry) -> String {
    let choices = entry.flag.get_possible_values();
    let choices = choices
        .iter()
        .map(clap::builder::PossibleValue::get_name)
        .collect::<Vec<_>>();
    match error.source() {
        Some(source) => source.to_string(),
        None if choices.is_empty() => error.kind().to_string(),
        None => format!("expected one of {}", choices.join(", ")),
    }
}

fn unknown(key: &str) -> String {
    if ORDERS.contains(&key) {
        return format!("{key} holds for one change, so pass --{key} to the command instead");
    }
    let distance = |it: &&str| strsim::damerau_levenshtein(it, &key.to_lowercase());
    let nearest = keys::all().map(|it| it.0).min_by_key(distance);
    match nearest.filter(|it| distance(it) <= 3) {
        Some(nearest) => format!("unknown key {key}; did you mean {nearest}?"),
        None => format!("unknown key {key}; muster schema lists the keys"),
    }
}
