use std::fs::File;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use serde_json::{Value, json};

use super::format::DecodeError;
use super::*;
use crate::model::go_types::{Struct, normalize};
use crate::model::object::Json;
use crate::model::path::Path;

/// Each kind with every field set, as Go encodes it in JSON and in protobuf.
fn samples() -> Vec<(Value, Vec<u8>)> {
    let file = File::open(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/generator/samples.jsonl.gz"
    ));
    let text = std::io::read_to_string(GzDecoder::new(file.unwrap())).unwrap();
    let samples = text.lines().map(|line| line.parse::<Value>().unwrap());
    samples
        .map(|mut s| {
            (
                s["json"].take(),
                STANDARD.decode(s["protobuf"].text()).unwrap(),
            )
        })
        .collect()
}

#[test]
fn every_field_of_every_kind_converts_as_in_go() {
    let samples = samples();
    assert!(samples.len() > 60);
    for (json, wire) in samples {
        let ty = Struct::of_kind(json["apiVersion"].text(), json["kind"].text()).unwrap();
        assert!(object(&json).unwrap() == wire, "{ty:?} has other bytes");
        let mut decoded = serde_json::from_slice(&to_json(&wire, None).unwrap()).unwrap();
        assert!(normalize(ty, &mut decoded, Path::ROOT).unwrap().is_empty());
        assert_eq!(json_patch::diff(&json, &decoded).0, [], "{ty:?}");
    }
}

#[test]
fn damaged_input_is_rejected_or_yields_valid_json() {
    let (_, wire) = samples()
        .into_iter()
        .find(|(json, _)| json["kind"] == "Service")
        .unwrap();
    for at in 0..wire.len() {
        for byte in [0, 0x0b, b'"', 0xff] {
            let mut damaged = wire.clone();
            damaged[at] = byte;
            if let Ok(json) = to_json(&damaged, None) {
                serde_json::from_slice::<Value>(&json).unwrap();
            }
        }
    }
}

#[test]
fn protobuf_nesting_is_bounded() {
    let schema = (0..110).fold(json!({}), |inner, _| json!({"not": inner}));
    let crd = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "spec": {"versions": [{"schema": {"openAPIV3Schema": schema}}]}});
    assert!(matches!(
        to_json(&object(&crd).unwrap(), None),
        Err(DecodeError::TooLarge)
    ));
}
