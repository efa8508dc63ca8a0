//! Everything in `tests/releases/interface.txt` is still offered, unless the changelog explains its
//! removal.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use muster_yaml::documents;
use serde_json::Value;

use crate::support::docs::root;
use crate::support::muster::{Muster, run_to_end};
use crate::support::{Servers, Story, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![
        nothing_that_a_release_offered_is_gone_without_a_word,
        only_a_step_for_users_explains_a_removal
    ]
}

fn read(file: &str) -> Result<String> {
    std::fs::read_to_string(root().join(file)).with_context(|| file.to_owned())
}

fn add_fields(prefix: &str, schema: &Value, fields: &mut BTreeSet<String>) {
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        let field = format!("{prefix}.{name}");
        add_fields(&field, inner.get("items").unwrap_or(inner), fields);
        fields.insert(field);
    }
}

/// Returns the fields of all CRDs, as `Kind/version.path`.
async fn crd_fields() -> Result<BTreeSet<String>> {
    let (printed, mut fields) = (run_to_end(&["crds"]).await?.stdout, BTreeSet::new());
    for crd in documents::read("crds", printed.as_bytes())? {
        let spec = &crd.object["spec"];
        for version in spec["versions"].as_array().into_iter().flatten() {
            let names = [&spec["names"]["kind"], &version["name"]];
            let prefix = names.map(|it| it.as_str().unwrap_or_default()).join("/");
            add_fields(&prefix, &version["schema"]["openAPIV3Schema"], &mut fields);
        }
    }
    Ok(fields)
}

/// Returns whether the steps of the unreleased changes name what a line of the interface offers.
fn is_explained(changelog: &str, line: &str) -> bool {
    let mut releases = changelog.split("\n## ");
    let unreleased = releases.find(|it| it.starts_with("[Unreleased]"));
    let steps = unreleased.and_then(|it| it.split_once("### What you must do"));
    let name = match line.split_once(' ') {
        Some(("command", words)) => format!("muster {}", words.trim_end_matches(" --help")),
        _ => line.rsplit(' ').next().unwrap_or_default().to_owned(),
    };
    // The flags of a command go with it.
    let command = name.split(" --").next().unwrap_or_default();
    let is_named = |steps: &str| {
        steps.contains(&format!("`{name}`")) || steps.contains(&format!("`{command}` is gone"))
    };
    steps.is_some_and(|it| is_named(it.1))
}

async fn only_a_step_for_users_explains_a_removal(_: Arc<Servers>) -> Result<()> {
    let changelog = "# Changelog\n## [Unreleased]\n`hub.new`\n### What you must do\n\
        Drop `hub.old` and `muster apply --old`. `muster old` is gone.\n## [0.1.0]\n`hub.earlier`";
    for (line, expected) in [
        ("setting hub.old", true),
        ("command apply --old", true),
        ("command old --config", true),
        ("command apply --config", false),
        ("setting hub.new", false),
        ("setting hub.earlier", false),
    ] {
        ensure!(is_explained(changelog, line) == expected, "{line}");
    }
    Ok(())
}

async fn nothing_that_a_release_offered_is_gone_without_a_word(
    servers: Arc<Servers>,
) -> Result<()> {
    let dir = servers.new_dir(&unique_name("interface"))?;
    let settings = format!(
        "hub.listen = 'HUB'\nhub.data_dir = '{}/data'",
        dir.display()
    );
    let hub = Muster::start(&dir, "hub", &settings).await?;
    let fields = crd_fields().await?;
    // These pages are generated from the program, and other tests keep them up to date.
    let (settings, metrics) = (read("docs/settings.md")?, read("docs/metrics.md")?);
    let (offered, mut help, mut gone) = (read("tests/releases/interface.txt")?, None, Vec::new());
    let changelog = read("CHANGELOG.md")?;
    for line in offered.lines().filter(|it| !is_explained(&changelog, it)) {
        let remains = match line.split(' ').collect::<Vec<_>>()[..] {
            ["command", ref path @ .., flag] => {
                let path = [path, &["--help"]].concat();
                if help.as_ref().is_none_or(|(of, _)| *of != path) {
                    help = Some((path.clone(), run_to_end(&path).await?.stdout));
                }
                let mut words = help.iter().flat_map(|(_, it)| it.split([' ', '\n', '[']));
                words.any(|word| word.trim_end_matches('.') == flag)
            }
            ["feature", file, name] => read(file)?.contains(&format!("\n{name} = [")),
            ["field", field] => fields.contains(field),
            ["metric", name] => metrics.contains(&format!("\n### {name}\n")),
            ["route", path] => hub.code_of(path).await? != 404,
            ["setting", key] => settings.contains(&format!("`{key}`")),
            _ => false,
        };
        gone.extend((!remains).then_some(line));
    }
    ensure!(
        offered.lines().count() > 1000 && gone.is_empty(),
        "{gone:#?}"
    );
    ensure!(hub.code_of("/no-such-route").await? == 404);
    Ok(())
}
