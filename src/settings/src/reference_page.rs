//! Generates `docs/settings.md` from `config/default.toml` and the tables of key types and
//! reloadable keys.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use super::active;
use super::check::{self, ValueType};

const DEFAULTS: &str = include_str!("../../../config/default.toml");

const HEAD: &str = "\
# Settings

This page is generated from the built-in defaults in \
[`config/default.toml`](../config/default.toml) and from muster's table of keys. A test keeps it up \
to date. See [configuration.md](configuration.md) for precedence and reloading.

Set a key in a TOML file, in the environment as `MUSTER__SECTION__KEY`, or with `--set \
section.key=value`. Lists such as `[[clusters]]` can only be set in a file. A running process \
picks up file changes to keys marked *Reloadable*. All other keys require a restart.
";

/// Keys that share a description.
#[derive(Default)]
struct Group {
    keys: Vec<String>,
    description: String,
}

/// A section of the page.
#[derive(Default)]
struct Section {
    name: String,
    groups: Vec<Group>,
    /// The introduction to a list of tables, shown before `example`.
    description: String,
    example: String,
}

/// Parses the defaults file. A comment describes the keys that follow it up to the next blank line,
/// including commented-out ones.
fn sections() -> Vec<Section> {
    let mut all: Vec<Section> = Vec::new();
    let mut named = String::new();
    for block in DEFAULTS.split("\n\n") {
        let mut lines = block.lines().peekable();
        if let Some(name) = lines.next_if(|line| line.starts_with('[')) {
            named = name.trim_matches(['[', ']']).to_owned();
            all.push(Section {
                name: named.clone(),
                ..Section::default()
            });
        }
        let list = check::LISTS
            .iter()
            .find(|list| block.contains(&format!("[[{list}]]\n")) && block.contains("]]\n# "));
        if let Some(list) = list {
            let mut section = Section {
                name: (*list).to_owned(),
                ..Section::default()
            };
            let (mut prose, mut example) = (Vec::new(), String::new());
            for line in lines.map(|line| line.trim_start_matches("# ").trim_start_matches('#')) {
                let is_key =
                    check::list_keys(list).any(|(key, _)| line.starts_with(&format!("{key} =")));
                if is_key || line.starts_with("[[") {
                    writeln!(example, "{line}").unwrap();
                } else if line.is_empty() {
                    example.push_str(if example.is_empty() { "" } else { "\n" });
                } else {
                    prose.push(line.to_owned());
                }
            }
            section.description = prose.join(" ");
            section.example = example.replace("\n\n\n", "\n\n").trim_end().to_owned();
            all.push(section);
            continue;
        }
        let mut group = Group::default();
        for line in lines {
            let plain = line.trim_start_matches("# ");
            let key = plain
                .split_once(" = ")
                .map(|(key, _)| format!("{named}.{key}"));
            match key.filter(|key| check::expected(key).is_some()) {
                Some(key) => group.keys.push(key),
                // Lines of an example.
                None if line.starts_with("#   ") => {
                    let code = plain
                        .split("  ")
                        .map(str::trim)
                        .find(|part| !part.is_empty());
                    write!(group.description, "<br>`{}`", code.unwrap_or_default()).unwrap();
                }
                None if line.starts_with('#') => {
                    let between = match &*group.description {
                        "" => "",
                        description if description.ends_with('`') => "<br>",
                        _ => " ",
                    };
                    let plain = plain.replace('<', "&lt;");
                    write!(group.description, "{between}{plain}").unwrap();
                }
                None => {} // a multi-line value
            }
        }
        if let Some(section) = all.last_mut().filter(|_| !group.keys.is_empty()) {
            section.groups.push(group);
        }
    }
    all
}

fn type_name(value_type: ValueType) -> String {
    match value_type {
        ValueType::Text => "string".to_owned(),
        ValueType::MayBeEmpty => "string (may be empty)".to_owned(),
        ValueType::Address => "address and port".to_owned(),
        ValueType::LogFilter => "log filter".to_owned(),
        ValueType::Boolean => "`true`, `false`".to_owned(),
        ValueType::OneOf(words) => words.map_code(),
        ValueType::Count => "integer, at least 1".to_owned(),
        ValueType::Number => "integer, at least 0".to_owned(),
        ValueType::Duration { min } if min.is_zero() => "duration".to_owned(),
        ValueType::Duration { min } => format!("duration, at least {min:?}"),
        ValueType::Rate => "non-zero number".to_owned(),
        ValueType::Strings | ValueType::Kinds => "list of strings".to_owned(),
        ValueType::Labels => "table of strings".to_owned(),
    }
}

trait Code {
    fn map_code(&self) -> String;
}

impl Code for [&str] {
    fn map_code(&self) -> String {
        let words: Vec<_> = self.iter().map(|word| format!("`{word}`")).collect();
        words.join(", ")
    }
}

fn page() -> String {
    let defaults: toml::Table = DEFAULTS.parse().unwrap();
    let default = |key: &str| {
        let (section, name) = key.split_once('.').unwrap();
        match defaults.get(section)?.get(name)? {
            toml::Value::Array(all) => Some(format!("{} names, see the file", all.len())),
            toml::Value::String(text) => Some(format!("`{text}`")),
            other => Some(format!("`{other}`")),
        }
    };
    let live: BTreeMap<&str, bool> = active::tests::live_keys().collect();
    let mut page = HEAD.to_owned();
    for section in sections() {
        if check::LISTS.contains(&&*section.name) {
            let Section {
                name,
                description,
                example,
                ..
            } = section;
            write!(
                page,
                "\n## `[[{name}]]`\n\n{description}\n\n```toml\n{example}\n```\n\n"
            )
            .unwrap();
            page.push_str("| Key | Type |\n|---|---|\n");
            for (key, value_type) in check::list_keys(&name) {
                writeln!(page, "| `{key}` | {} |", type_name(value_type)).unwrap();
            }
            continue;
        }
        write!(
            page,
            "\n## `[{}]`\n\n| Key | Type | Default | Description |\n|---|---|---|---|\n",
            section.name
        )
        .unwrap();
        for Group { keys, description } in section.groups {
            let cell = |render: &dyn Fn(&str) -> String| {
                let cells: Vec<_> = keys.iter().map(|key| render(key)).collect();
                cells.join("<br>")
            };
            let reloadable = if keys.iter().all(|key| live[&**key]) {
                " *Reloadable.*"
            } else {
                ""
            };
            writeln!(
                page,
                "| {} | {} | {} | {}{reloadable} |",
                cell(&|key| format!("`{key}`")),
                cell(&|key| type_name(check::expected(key).unwrap())),
                cell(&|key| default(key).unwrap_or_else(|| "not set".to_owned())),
                description.replace('|', "\\|"),
            )
            .unwrap();
        }
    }
    page
}

/// Set `MUSTER_BLESS=1` to regenerate the page.
#[test]
fn the_settings_page_is_up_to_date() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/settings.md");
    let page = page();
    for key in check::keys() {
        assert!(
            page.contains(&format!("`{key}`")),
            "{key} is missing from the page"
        );
    }
    if std::env::var_os("MUSTER_BLESS").is_some() {
        std::fs::write(&file, &page).unwrap();
    }
    let written = std::fs::read_to_string(&file).unwrap_or_default();
    assert!(
        written == page,
        "docs/settings.md is not up to date: MUSTER_BLESS=1 cargo test -p muster-settings"
    );
}
