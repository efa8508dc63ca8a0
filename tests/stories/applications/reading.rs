//! muster reads files as kubectl does.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::support::muster::run_to_end;
use crate::support::{Servers, Story, kubectl_at, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![files_mean_what_they_mean_to_kubectl]
}

const HEAD: &str =
    "apiVersion: example.com/v1\nkind: Thing\nmetadata: {namespace: default, name: a}\n";
const SCALARS: &str = "0400 0o17 0O17 0x1F 0X1f 0b101 -0b11 -010 +12 1_000 _1 09 0.5 .5 5. -.5e1 1e3 \
    1E+3 2.0 1e21 1e999 -0 0x 0o 1.2.3 1:30 1,000 9223372036854775807 -9223372036854775808 \
    2001-01-01 2001-01-01T10:00:00Z y N yes No ON off tRUE ~ null Null nil = inf -inf NaN <<";
const BODIES: [&str; 16] = [
    "spec: {a: 1, a: 2}",
    "spec: {on: 1, 010: 2, 1.5: 3, 'no': 4}",
    "a: &a {k: 1, l: 1}\nb: &b {k: 2, m: 2}\nspec: {l: 0, <<: [*a, *b], m: 3}",
    "spec: {'<<': {a: 1}}",
    "spec: [!!str 1, !!int '7', !!float 1, !!bool 'yes', !!binary aGk=, !custom 5]",
    "spec: |\n  one\n\n  two",
    "spec: >-\n  one\n  two\n\n\n",
    "spec: |+\n  one\n\n",
    "spec: \"\\tx\\u00e9\\x41 \\\n  y\"",
    "spec:\n  list: [\n  a, b\n  ]\n  text: 'one\n  two'",
    "spec: a\tb # comment\n...\n",
    // kubectl refuses these.
    "spec: .inf",
    "spec: {~: 1}",
    "spec: *missing",
    "spec: !!int x",
    "spec:\n\ta: 1",
];

fn inputs() -> Vec<Vec<u8>> {
    let scalars: String = SCALARS.split(' ').flat_map(|it| ["\n- ", it]).collect();
    let mut texts: Vec<_> = BODIES.iter().map(|body| format!("{HEAD}{body}")).collect();
    let json = |name| {
        format!(
            r#"{{"apiVersion": "example.com/v1", "kind": "Thing", "spec": [1.0, 1e2, "\/\ud83d\ude00"],
            "metadata": {{"namespace": "default", "name": "{name}"}}}}"#
        )
    };
    let (a, b) = (json("a"), json("b"));
    let windows = format!("\u{feff}{HEAD}spec: |\n  é\n  b\n").replace('\n', "\r\n");
    texts.extend([
        format!("{HEAD}spec:{scalars}"),
        format!(
            "---\n# empty\n--- # too\n{HEAD}---\n\n---\n{}",
            HEAD.replace(": a}", ": b}")
        ),
        format!("{a}\n{b}"),
        format!(r#"{{"apiVersion": "v1", "kind": "List", "items": [{a}, {b}]}}"#),
        "apiVersion: example.com/v1\nkind: ThingList\nitems:\n\
         - metadata: {namespace: default, name: a}"
            .to_owned(),
        windows.clone(),
    ]);
    let utf16 = [u16::to_le_bytes, u16::to_be_bytes];
    let utf16 = utf16.map(|unit| windows.encode_utf16().flat_map(unit).collect());
    texts
        .into_iter()
        .map(String::into_bytes)
        .chain(utf16)
        .collect()
}

/// `kubectl label` leaves an empty mapping behind.
fn without_labels(mut object: Value) -> Value {
    if let Value::Object(metadata) = &mut object["metadata"] {
        metadata.remove("labels");
    }
    object
}

async fn files_mean_what_they_mean_to_kubectl(servers: Arc<Servers>) -> Result<()> {
    let (kubectl, dir) = (
        servers.kubectl()?,
        servers.new_dir(&unique_name("reading"))?,
    );
    let (mut accepted, mut differences) = (0, Vec::new());
    for input in inputs() {
        let file = dir.join("input");
        std::fs::write(&file, &input)?;
        let file = file.to_string_lossy();
        // Removing a label that is absent prints the objects as they were read.
        let args = ["label", "--local", "-o=json", "-f", &file, "absent-"];
        let theirs = kubectl_at(&kubectl, &dir.join("no-kubeconfig"), &args, "").await?;
        let start = theirs.stdout.find('{').filter(|_| theirs.code == Some(0));
        let expected = start.map(|start| {
            let objects =
                serde_json::Deserializer::from_str(&theirs.stdout[start..]).into_iter::<Value>();
            objects
                .map(|it| it.map(without_labels))
                .collect::<Result<Value, _>>()
        });
        let expected = expected.transpose()?;
        let ours = run_to_end(&["apply", "x", "--placement=p", "-o=json", "-f", &file]).await?;
        let found = serde_json::from_str::<Value>(&ours.stdout).ok();
        let manifests = "/items/0/spec/manifestWorkTemplate/workload/manifests";
        let found = found.and_then(|it| it.pointer(manifests).cloned());
        accepted += usize::from(expected.is_some());
        if found != expected {
            let input = String::from_utf8_lossy(&input);
            let [found, expected] = [found, expected].map(Option::unwrap_or_default);
            differences.push(format!(
                "{input}\nmuster: {found} {}\nkubectl: {expected} {}",
                ours.stderr, theirs.stderr
            ));
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n\n"));
    ensure!(
        accepted == inputs().len() - 5,
        "kubectl has read {accepted} inputs"
    );
    Ok(())
}
