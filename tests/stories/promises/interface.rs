//! Everything in `tests/releases/interface.txt` is still offered.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use muster_yaml::documents;
use serde_json::Value;

use crate::support::docs::root;
use crate::support::muster::{Muster, run_to_end};
use crate::support::{Servers, Story, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![nothing_that_a_release_offered_is_gone]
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

async fn nothing_that_a_release_offered_is_gone(servers: Arc<Servers>) -> Result<()> {
    let dir = servers.new_dir(&unique_name("interface"))?;
    let hub = Muster::start(&dir, "hub", "hub.listen = 'HUB'").await?;
    let fields = crd_fields().await?;
    // These pages are generated from the program, and other tests keep them up to date.
    let (settings, metrics) = (read("docs/settings.md")?, read("docs/metrics.md")?);
    let (offered, mut help, mut gone) = (read("tests/releases/interface.txt")?, None, Vec::new());
    for line in offered.lines() {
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
