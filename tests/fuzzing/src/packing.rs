//! The packed messages between a hub and its agents.

use muster_fuzz::Corpus;
use muster_net::packing::{Packer, Pieces, Unpacker, line, pack_alone, unpack_alone};
use serde_json::json;

const LIMIT: usize = 64 << 10;

/// Returns three states of an object: the base, one with a new status, and one with a new spec.
fn states() -> [Vec<u8>; 3] {
    [(1, "a"), (1, "b"), (2, "b")].map(|(image, status)| {
        let spec = json!({"image": image, "text": "größe <&> ".repeat(40)});
        let object = json!({"metadata": {"uid": "u"}, "spec": spec, "status": status});
        object.to_string().into_bytes()
    })
}

fn messages() -> Vec<Vec<u8>> {
    let (packer, [base, others @ ..]) = (Packer::default(), states());
    let first = Pieces::of(&base);
    let differences = others.map(|it| packer.pack_object(&Pieces::of(&it), Some(&first)));
    let wholes = [packer.pack_object(&first, None), pack_alone(&base)];
    wholes.into_iter().chain(differences).collect()
}

fn with_base(whole: &[u8]) -> Unpacker {
    let mut unpacker = Unpacker::default();
    unpacker.unpack("u", whole, LIMIT).unwrap();
    unpacker
}

#[test]
fn fuzz_packed_messages() {
    let (states, messages) = (states(), messages());
    Corpus::text(messages.clone()).fuzz(|input| {
        let texts = [
            with_base(&messages[0]).unpack("u", input, LIMIT),
            unpack_alone(input, LIMIT),
        ];
        for text in texts.into_iter().flatten() {
            assert!(states.contains(&text), "a text that nobody has sent");
        }
    });
}

#[test]
fn fuzz_packed_lines() {
    let messages = messages();
    let events = ["", "ADDED", "MODIFIED", "DELETED"].into_iter();
    let lines = events
        .zip(&messages)
        .map(|(event, it)| line::write(event, "u", it));
    Corpus::text(lines).fuzz(|input| {
        if let Ok(text) = with_base(&messages[0]).unpack_line(input, LIMIT) {
            serde_json::from_slice::<serde_json::Value>(&text).unwrap();
        }
    });
}
