use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use serde_json::json;

use super::message::digest;
use super::recent::MAX_BYTES;
use super::*;

const LIMIT: usize = 1 << 20;
/// A difference is below this size, and a whole spec far above it.
const SMALL_BYTES: usize = 400;

/// Returns a text that does not compress, and of which only a few bytes depend on `version`.
fn spec(seed: u8, version: u8) -> String {
    let noise = (0..3_000_u16).map(|it| {
        let [high, low] = it.to_be_bytes();
        STANDARD.encode(digest(&[
            seed,
            high,
            low,
            if it == 1_500 { version } else { 0 },
        ]))
    });
    json!({"größe <&>": noise.collect::<String>()}).to_string()
}

fn object(uid: u8, version: u8, status: u8) -> Vec<u8> {
    let spec = spec(uid, version);
    format!(r#"{{"metadata":{{"uid":"{uid}"}},"spec":{spec},"status":{status}}}"#).into_bytes()
}

fn pack(packer: &Packer, json: &[u8], base: Option<&[u8]>) -> Vec<u8> {
    packer.pack_object(&Pieces::of(json), base.map(Pieces::of).as_ref())
}

#[derive(Debug, Clone)]
enum Step {
    Change { uid: u8, version: u8, status: u8 },
    Lose { uid: u8 },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let change = (0..3_u8, 0..3_u8, any::<u8>()).prop_map(|(uid, version, status)| Step::Change {
        uid,
        version,
        status,
    });
    let lose = (0..3_u8).prop_map(|uid| Step::Lose { uid });
    prop::collection::vec(prop_oneof![4 => change, 1 => lose], 1..16)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn objects_arrive_whole_and_only_differences_travel(steps in steps()) {
        let (packer, mut unpacker) = (Packer::default(), Unpacker::default());
        let (mut sent, mut is_lost): ([Option<Vec<u8>>; 3], _) = (Default::default(), [false; 3]);
        for step in steps {
            match step {
                Step::Lose { uid } => {
                    unpacker.forget(&uid.to_string());
                    is_lost[usize::from(uid)] = sent[usize::from(uid)].is_some();
                }
                Step::Change { uid, version, status } => {
                    let (json, id) = (object(uid, version, status), uid.to_string());
                    let base = sent[usize::from(uid)].replace(json.clone());
                    let mut message = pack(&packer, &json, base.as_deref());
                    prop_assert_eq!(message.len() < SMALL_BYTES, base.is_some());
                    if std::mem::take(&mut is_lost[usize::from(uid)]) {
                        prop_assert!(unpacker.unpack(&id, &message, LIMIT).is_err());
                        message = pack(&packer, &json, None);
                    }
                    let item = line::write("", &id, &message);
                    prop_assert!(unpacker.unpack_line(&item, LIMIT).unwrap() == json);
                }
            }
        }
    }

    #[test]
    fn a_sender_needs_only_the_digest_of_the_earlier_spec(
        versions in prop::collection::vec(0..3_u8, 1..8),
    ) {
        let (packer, mut unpacker, mut sent) = (Packer::default(), Unpacker::default(), None);
        for version in versions {
            let (text, had_one) = (spec(0, version).into_bytes(), sent.is_some());
            let message = packer.pack_spec(&text, &mut sent);
            prop_assert_eq!(message.len() < SMALL_BYTES, had_one);
            prop_assert!(unpacker.unpack("a", &message, LIMIT).unwrap() == text);
        }
    }
}

#[test]
fn another_base_is_noticed_and_does_not_matter_to_a_whole_object() {
    let packer = Packer::default();
    let with_base = |message: &[u8]| {
        let mut unpacker = Unpacker::default();
        let other = pack(&packer, &object(1, 0, 0), None);
        unpacker.unpack("a", &other, LIMIT).unwrap();
        unpacker.unpack("a", message, LIMIT).ok()
    };
    for version in 0..2 {
        let (json, base) = (object(0, version, 1), object(0, 0, 0));
        assert!(with_base(&pack(&packer, &json, Some(&base))).is_none());
        assert!(with_base(&pack(&packer, &json, None)) == Some(json));
    }
    let plain = br#"{"data":{}}"#;
    assert_eq!(with_base(&pack(&packer, plain, None)).unwrap(), plain);
}

#[test]
fn a_spec_whose_base_the_sender_has_forgotten_travels_whole() {
    let text = spec(0, 0).into_bytes();
    let message = Packer::default().pack_spec(&text, &mut Some(digest(b"gone")));
    assert!(unpack_alone(&message, LIMIT).unwrap() == text);
}

#[test]
fn a_message_expands_only_to_its_limit() {
    let text = vec![b' '; LIMIT];
    for message in [
        pack_alone(&text),
        Packer::default().pack_spec(&text, &mut None),
    ] {
        assert!(message.len() < SMALL_BYTES);
        assert!(unpack_alone(&message, LIMIT - 1).is_err());
        assert!(unpack_alone(&message, LIMIT).unwrap() == text);
    }
}

#[test]
fn the_texts_that_each_end_keeps_are_bounded() {
    let mut table = recent::Recent::default();
    let frame = std::sync::Arc::<[u8]>::from(vec![0; MAX_BYTES / 8]);
    table.insert(0, frame.clone());
    for _ in 0..20 {
        table.insert(1, frame.clone());
    }
    assert!(table.remove(&0).is_some());
    for key in 0..20 {
        table.insert(key, frame.clone());
    }
    let kept: Vec<_> = (0..20).filter(|it| table.remove(it).is_some()).collect();
    assert!(kept.len() < 8 && kept.ends_with(&[17, 18, 19]), "{kept:?}");
}
