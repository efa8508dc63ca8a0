//! The story `applications::reading` compares the same kinds of input with kubectl.

use std::fmt::Write as _;

use proptest::prelude::*;
use serde_json::json;

use super::*;

const HEAD: &str = "apiVersion: v1\nkind: K\nmetadata: {name: a}\n";

fn objects(bytes: impl AsRef<[u8]>) -> Vec<Value> {
    let all = read("f", bytes.as_ref()).unwrap().into_iter();
    all.map(|it| it.object).collect()
}

fn refusal(bytes: impl AsRef<[u8]>) -> String {
    read("f", bytes.as_ref()).unwrap_err().to_string()
}

#[test]
fn scalars_have_the_types_of_yaml_1_1() {
    let text = "x: [0400, 0o17, 0x1F, -0b11, 1_000, 09, 1e3, 2.0, .5, yes, Off, ~, =, 1:30, \
        2001-01-01, 1.2.3, 1e999, -inf, 0x, '0400', !!str 1, !!int '7', !!binary aGk=]";
    let expected = json!([
        256,
        15,
        31,
        -3,
        1000,
        9,
        1000,
        2,
        0.5,
        true,
        false,
        null,
        "=",
        "1:30",
        "2001-01-01",
        "1.2.3",
        "1e999",
        "-inf",
        "0x",
        "0400",
        "1",
        7,
        "hi"
    ]);
    assert_eq!(objects(format!("{HEAD}{text}"))[0]["x"], expected);
}

#[test]
fn later_keys_and_earlier_merges_win() {
    let text =
        "a: &a {k: 1, l: 1}\nb: &b {k: 2, m: 2}\nx: {l: 0, <<: [*a, *b], m: 3, on: 1, 010: 2}";
    let expected = json!({"k": 1, "l": 1, "m": 3, "true": 1, "8": 2});
    assert_eq!(objects(format!("{HEAD}{text}"))[0]["x"], expected);
}

#[test]
fn lists_and_streams_are_flattened_and_each_object_knows_its_place() {
    let origins = |text: &str| {
        let all = read("f", text.as_bytes()).unwrap();
        all.iter().map(Document::to_string).collect::<Vec<_>>()
    };
    let yaml = "---\n# nothing\n---\nkind: List\nitems:\n- apiVersion: v1\n  kind: SecretList\n  \
        items: [{metadata: {name: s}}]\n---\nkind: List\n---\n";
    assert_eq!(
        origins(&format!("{yaml}{HEAD}")),
        ["f:4: items[0]: items[0]: Secret s", "f:12: K a"]
    );
    let json = r#"{"apiVersion": "v1", "kind": "AllowList", "metadata": {"name": "a"}}"#;
    assert_eq!(
        origins(&format!("{json}\n\n{json}")),
        ["f:1: AllowList a", "f:3: AllowList a"]
    );
}

#[test]
fn encodings_and_line_ends_change_nothing() {
    let text = format!("{HEAD}x: |\n  é😀\n  b\n");
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    assert_eq!(objects(&text)[0]["x"], "é😀\nb\n");
    assert_eq!(objects(&windows), objects(&text));
    assert_eq!(objects(text.trim_end()), objects(&text));
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        let bytes: Vec<_> = windows.encode_utf16().flat_map(unit).collect();
        assert_eq!(objects(&bytes), objects(&text));
        assert!(refusal(&bytes[..bytes.len() - 1]).starts_with("f:6: not UTF-8"));
        assert!(refusal(&bytes[2..]).starts_with("f:1: not UTF-8"));
    }
    assert!(refusal(b"a: 1\nb: \xe9").starts_with("f:2: not UTF-8"));
}

#[test]
fn an_exported_object_loses_what_its_server_added() {
    let exported = json!({"apiVersion": "v1", "kind": "K", "status": {"ready": true},
        "metadata": {"name": "a", "uid": "1", "resourceVersion": "2", "managedFields": [{}],
            "ownerReferences": [{}], "annotations": {LAST_APPLIED: "{}"}}});
    assert_eq!(objects(exported.to_string()), objects(HEAD));
    assert_eq!(objects(format!("{HEAD}status: 1"))[0]["status"], 1);
}

#[test]
fn errors_name_the_line_the_object_and_the_field() {
    for (text, expected) in [
        ("a: 1\n b: 2", "f:6: "),
        ("- a", "f:5: expected an object"),
        ("kind: K", "f:5: K: apiVersion must be set"),
        (
            "apiVersion: v1\nkind: K",
            "f:5: K: metadata.name must be set",
        ),
        (
            "apiVersion: v1\nkind: K\nmetadata: {name: b, labels: {v: 1.0}}",
            "f:5: K b: metadata.labels.v: expected a string",
        ),
        (
            "kind: List\nitems: [1]",
            "f:5: items[0]: expected an object",
        ),
        ("kind: List\nitems: 1", "f:5: List: items: expected a list"),
        ("apiVersion: kustomize.config.k8s.io/v1beta1", "f:5: render"),
        ("a: {{ .Values.a }}", "f:5: a key must be"),
        ("a: &a [*a]", "f:5: an anchor contains itself"),
        ("<<: 1", "f:5: << expects"),
        ("a: .inf", "f:5: infinity"),
        ("a: !!int x", "f:5: the value is not a valid !!int"),
    ] {
        let error = refusal(format!("{HEAD}---\n{text}"));
        assert!(error.starts_with(expected), "{text}: {error}");
    }
    assert!(refusal("{\"a\": 1,\n\"b\" 2 ]").starts_with("f:2: expected `:`"));
}

#[test]
fn depth_and_aliases_are_limited() {
    let nested = |levels| format!("{}1{}", "[".repeat(levels), "]".repeat(levels));
    assert_eq!(
        objects(format!("{HEAD}x: {}", nested(MAX_DEPTH - 1))).len(),
        1
    );
    let half = nested(MAX_DEPTH / 2);
    for text in [
        format!("x: {}", nested(MAX_DEPTH)),
        format!("{{\"x\": {}}}", nested(MAX_DEPTH)),
        format!("a: &a {half}\nb: {}", half.replace('1', "*a")),
    ] {
        assert!(refusal(text).ends_with("nests more than 90 levels deep"));
    }
    assert!(refusal(nested(100_000)).starts_with("f:1: "));
    let mut bomb = "a0: &a0 x\n".to_owned();
    for n in 1..40 {
        writeln!(bomb, "a{n}: &a{n} [*a{0}, *a{0}, *a{0}]", n - 1).unwrap();
    }
    assert!(refusal(bomb).ends_with("expand to more than 32 MiB"));
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn what_we_write_is_read_back(key in ".{0,8}", text in "(?s).{0,12}|[-+.0-9_exo:yn\n ]{0,6}") {
        let value = json!({key: [text]});
        let yaml = crate::from_json(&value.to_string()).unwrap();
        prop_assert_eq!(&values("f", yaml.as_bytes()).unwrap()[0].1, &value);
    }

    #[test]
    fn any_text_is_read_or_refused_with_its_place(text in "[-a1&*!<:,{}\\[\\]\"'|?# \n]{0,24}") {
        if let Err(error) = read("f", text.as_bytes()) {
            prop_assert!(error.to_string().starts_with("f:"));
        }
    }
}
