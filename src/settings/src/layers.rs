//! Reads the settings layers and records the origin of each value.

use std::fs;
use std::path::Path;

use config::{ConfigError, Environment, Map, Source, Value, ValueKind};
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

use super::problem::Problem;
use super::sources::{SEPARATOR, Sources, VARIABLE_PREFIX};

/// The lowest layer, with every key that has a default.
const DEFAULTS: &str = include_str!("../../../config/default.toml");

/// The settings that `hub.defaults = "ocm"` implies, unless they are set.
const OCM: &str = r#"hub = { protect_data = false, min_success_time = "0s", mass_removal_require_approval = false }"#;

/// One layer. The origin of each value in it says where it was set.
#[derive(Debug, Clone)]
pub(super) struct Layer {
    pub(super) values: Map<String, Value>,
    /// Whether all values are strings, including numbers and booleans.
    pub(super) textual: bool,
}

impl Source for Layer {
    fn clone_into_box(&self) -> Box<dyn Source + Send + Sync> {
        Box::new(self.clone())
    }

    fn collect(&self) -> Result<Map<String, Value>, ConfigError> {
        Ok(self.values.clone())
    }
}

/// Reads the layers, lowest first. Reports and skips any that cannot be read.
pub(super) fn read(sources: &Sources) -> (Vec<Layer>, Vec<Problem>) {
    let mut layers = Vec::new();
    let mut problems = Vec::new();
    let mut add = |layer: Result<Layer, Problem>| match layer {
        Ok(layer) => layers.push(layer),
        Err(problem) => problems.push(problem),
    };
    add(toml_layer(DEFAULTS, &|_| "default".to_owned()));
    if let Some(budgets) = sources.memory_limit.and_then(smaller_budgets) {
        add(toml_layer(&budgets, &|_| "default".to_owned()));
    }
    if let Some(limits) = sources.connection_capacity.map(connection_limits) {
        add(toml_layer(&limits, &|_| "default".to_owned()));
    }
    if let Some(file) = &sources.file {
        add(file_layer(file));
    }
    add(environment_layer(sources));
    add(Ok(flags_layer(sources)));
    if asks_for_ocm(&layers) {
        let implied = toml_layer(OCM, &|_| "hub.defaults".to_owned());
        layers.splice(1..1, implied);
    }
    (layers, problems)
}

fn asks_for_ocm(layers: &[Layer]) -> bool {
    let builder = config::Config::builder();
    let merged = (layers.iter().cloned()).fold(
        builder,
        config::ConfigBuilder::<config::builder::DefaultState>::add_source,
    );
    let value = merged.build().and_then(|it| it.get_string("hub.defaults"));
    value.is_ok_and(|it| it == "ocm")
}

/// Returns the memory budgets in their default proportions, if the defaults would take more than
/// three quarters of the `limit`.
fn smaller_budgets(limit: u64) -> Option<String> {
    // Objects, history and requests have 16, 1 and 4 of 28 parts.
    let part = Some((limit >> 20) / 28).filter(|mib| *mib < 128)?.max(1);
    let (objects, requests) = (16 * part, 4 * part);
    Some(format!(
        "hub = {{ max_objects_mib = {objects}, max_history_mib = {part}, max_requests_mib = {requests} }}"
    ))
}

/// Returns the limits of the ports that agents connect to, in their default proportions.
fn connection_limits(total: u64) -> String {
    let (half, most, sessions) = (total / 2, total / 4 * 3, (2 * total).max(10_000));
    format!(
        "hub = {{ max_connections = {total} }}
         grpc = {{ max_connections = {total}, max_connections_of_address = {most} }}
         broker = {{ max_connections = {total}, max_connections_of_address = {half}, max_sessions = {sessions} }}"
    )
}

fn file_layer(file: &Path) -> Result<Layer, Problem> {
    let name = file.display().to_string();
    let text = fs::read_to_string(file).map_err(|source| Problem::Unreadable {
        file: name.clone(),
        source,
    })?;
    toml_layer(&text, &|line| format!("{name}:{line}"))
}

/// Parses TOML. Unlike `config`'s own TOML source, records the line of each key.
fn toml_layer(text: &str, origin: &dyn Fn(usize) -> String) -> Result<Layer, Problem> {
    let newlines: Vec<_> = text.match_indices('\n').map(|(at, _)| at).collect();
    let at = |offset: usize| origin(newlines.partition_point(|newline| *newline < offset) + 1);
    let table = DeTable::parse(text).map_err(|error| Problem::Syntax {
        origin: at(error.span().map_or(0, |span| span.start)),
        message: error.message().to_owned(),
    })?;
    Ok(Layer {
        values: from_table(table.into_inner(), &at),
        textual: false,
    })
}

fn from_table(table: DeTable<'_>, at: &dyn Fn(usize) -> String) -> Map<String, Value> {
    table
        .into_iter()
        .map(|(key, value)| {
            let origin = at(key.span().start);
            let kind = from_value(value.into_inner(), at);
            (
                key.into_inner().into_owned(),
                Value::new(Some(&origin), kind),
            )
        })
        .collect()
}

fn from_array(array: DeArray<'_>, at: &dyn Fn(usize) -> String) -> Vec<Value> {
    array
        .into_iter()
        .map(|item: Spanned<DeValue<'_>>| {
            let origin = at(item.span().start);
            Value::new(Some(&origin), from_value(item.into_inner(), at))
        })
        .collect()
}

fn from_value(value: DeValue<'_>, at: &dyn Fn(usize) -> String) -> ValueKind {
    match value {
        DeValue::String(text) => text.into_owned().into(),
        // An out-of-range number stays a string, which the type check then rejects.
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map_or_else(|_| number.as_str().to_owned().into(), ValueKind::I64),
        DeValue::Float(number) => number
            .as_str()
            .parse()
            .map_or_else(|_| number.as_str().to_owned().into(), ValueKind::Float),
        DeValue::Boolean(boolean) => boolean.into(),
        DeValue::Datetime(time) => time.to_string().into(),
        DeValue::Array(items) => ValueKind::Array(from_array(items, at)),
        DeValue::Table(table) => ValueKind::Table(from_table(table, at)),
    }
}

fn environment_layer(sources: &Sources) -> Result<Layer, Problem> {
    let variables = sources.environment.clone().into_iter().collect();
    let values = Environment::with_prefix(VARIABLE_PREFIX)
        .prefix_separator(SEPARATOR)
        .separator(SEPARATOR)
        .source(Some(variables))
        .collect()
        .map_err(|source| Problem::Merged { source })?;
    let values = values
        .into_iter()
        .map(|(key, value)| {
            let variable = format!(
                "{VARIABLE_PREFIX}{SEPARATOR}{}",
                key.replace('.', SEPARATOR).to_uppercase()
            );
            let value = Value::new(Some(&variable), value.kind);
            (key, value)
        })
        .collect();
    Ok(Layer {
        values,
        textual: true,
    })
}

fn flags_layer(sources: &Sources) -> Layer {
    let values = sources
        .flags
        .iter()
        .map(|flag| {
            let value = Value::new(Some(&flag.origin), flag.value.clone());
            (flag.key.clone(), value)
        })
        .collect();
    Layer {
        values,
        textual: true,
    }
}
