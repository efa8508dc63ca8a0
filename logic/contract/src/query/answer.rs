//! What a cluster answers. The hub passes the content on without unpacking it.

use std::fmt;
use std::io::Read;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::{DeflateDecoder, DeflateEncoder};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};

use crate::secrets::mask;

/// The most JSON in the content of one answer.
pub const MAX_CONTENT_BYTES: usize = 8 << 20;
const MAX_MESSAGE_CHARS: usize = 512;

/// How far a cluster has answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum State {
    /// The content is all there is.
    Answered,
    /// The cluster has no such object or type.
    NotFound,
    /// The content is only a part.
    CutOff,
    /// The user, the executor or the agent lacks the right.
    Refused,
    /// The agent is known to be offline, so it was not asked.
    Offline,
    /// The agent did not answer in time.
    Silent,
    /// Anything else went wrong.
    #[serde(other)]
    Failed,
}

impl State {
    /// Returns whether the cluster has said all there is to say.
    pub const fn is_complete(self) -> bool {
        matches!(self, Self::Answered | Self::NotFound)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Answered => "answered",
            Self::NotFound => "not found",
            Self::CutOff => "cut off",
            Self::Refused => "refused",
            Self::Offline => "offline",
            Self::Silent => "no answer",
            Self::Failed => "failed",
        })
    }
}

/// The answer of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Answer {
    /// How far it goes.
    pub state: State,
    /// Why it goes no further.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The [`Content`] as JSON, deflated and in base64. Empty if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub packed: String,
}

/// The objects or the log in an answer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Content {
    /// The `apiVersion` of the objects.
    pub api_version: String,
    /// Their kind.
    pub kind: String,
    /// The columns of a table.
    pub columns: Vec<Column>,
    /// One [`Row`] for each object. They stay encoded, which takes a tenth of the memory.
    pub rows: Vec<Box<RawValue>>,
    /// The `POD/CONTAINER` that the log is of.
    pub source: String,
    /// The log.
    pub log: String,
    /// Whether a watch has no slot, so that the agent polls.
    pub is_polled: bool,
    /// The content of each type, in place of all the above, if several were asked for.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub types: Vec<Self>,
}

/// A column of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Column {
    /// The heading.
    pub name: String,
    /// Above 0 if only `-o wide` shows it.
    pub priority: i32,
}

/// An object. In a table, only its identity and labels, beside its cells.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Row {
    /// One for each column.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cells: Vec<Value>,
    /// The object.
    pub object: Value,
    /// Its health and the cause, if the question is for unhealthy objects.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub trouble: String,
}

/// The content of an answer is damaged, or beyond the limit.
#[derive(Debug, thiserror::Error)]
#[error("its answer cannot be read: {0}")]
pub struct UnpackError(String);

impl Content {
    /// Adds a row without what must not or need not travel. Returns its size.
    pub fn push(
        &mut self,
        Row {
            cells,
            mut object,
            trouble,
        }: Row,
    ) -> usize {
        if !cells.is_empty() {
            let kept = ["name", "namespace", "uid", "resourceVersion", "labels"];
            let kept = kept.map(|key| (key, object["metadata"][key].clone()));
            let kept: Value = kept.into_iter().filter(|it| !it.1.is_null()).collect();
            object = json!({"metadata": kept});
        } else if object.is_object() {
            // The items of a list have no type, and a Secret is recognized by that.
            (object["apiVersion"], object["kind"]) = (json!(self.api_version), json!(self.kind));
            if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
                metadata.remove("managedFields");
            }
            // Several tools keep a copy of what they have applied in an annotation.
            if let Some(Value::Object(notes)) = object.pointer_mut("/metadata/annotations")
                && self.kind == "Secret"
            {
                notes.values_mut().for_each(|it| *it = "(hidden)".into());
            }
            mask(&mut object);
        }
        let row = to_raw_value(&Row {
            cells,
            object,
            trouble,
        })
        .unwrap_or_default();
        let bytes = row.get().len();
        self.rows.push(row);
        bytes
    }

    /// Decodes the rows.
    pub fn decoded(&self) -> impl Iterator<Item = Row> {
        let rows = self.rows.iter();
        rows.filter_map(|row| serde_json::from_str(row.get()).ok())
    }

    fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.log.is_empty() && self.types.iter().all(Self::is_empty)
    }

    /// Keeps the first rows, or the last lines.
    fn shrink(&mut self, kept: usize, of: usize) {
        self.types.iter_mut().for_each(|it| it.shrink(kept, of));
        // A tenth less, because a part compresses worse than the whole.
        let share = |len: usize| len * 9 / 10 * kept / of;
        self.rows.truncate(share(self.rows.len()));
        let first = self.log.len() - share(self.log.len());
        let rest = self.log.as_bytes()[first..].iter();
        let skipped = rest.take_while(|byte| **byte != b'\n').count();
        self.log.drain(..self.log.len().min(first + skipped + 1));
    }
}

impl Answer {
    /// Creates an answer without content.
    pub fn empty(state: State, message: impl fmt::Display) -> Self {
        let message = message.to_string();
        Self {
            state,
            message: message.chars().take(MAX_MESSAGE_CHARS).collect(),
            packed: String::new(),
        }
    }

    /// Packs as much of the content as fits into `max_bytes`. `cut` says why it is already a part.
    pub fn pack(mut content: Content, mut cut: Option<String>, max_bytes: usize) -> Self {
        loop {
            let (json, mut deflated) = (serde_json::to_vec(&content).unwrap_or_default(), vec![]);
            // Memory cannot fail to be read.
            let _ = DeflateEncoder::new(&*json, Compression::new(3)).read_to_end(&mut deflated);
            let packed = STANDARD.encode(deflated);
            let sizes = [(max_bytes, packed.len()), (MAX_CONTENT_BYTES, json.len())];
            let Some((limit, size)) = sizes.into_iter().find(|(limit, size)| size > limit) else {
                let state = cut.as_ref().map_or(State::Answered, |_| State::CutOff);
                let answer = Self::empty(state, cut.unwrap_or_default());
                return Self { packed, ..answer };
            };
            let why = format!(
                "the answer is larger than {} KiB; ask for less, or ask fewer clusters",
                limit >> 10
            );
            if content.is_empty() {
                return Self::empty(State::CutOff, why);
            }
            content.shrink(limit, size);
            cut = Some(why);
        }
    }

    /// Returns the content. A cluster is not trusted to keep the limit.
    pub fn unpack(&self) -> Result<Content, UnpackError> {
        if self.packed.is_empty() {
            return Ok(Content::default());
        }
        let failed = |error: &dyn fmt::Display| UnpackError(error.to_string());
        let deflated = STANDARD.decode(&self.packed).map_err(|it| failed(&it))?;
        let mut json = Vec::new();
        let mut limited = DeflateDecoder::new(&*deflated).take(MAX_CONTENT_BYTES as u64);
        limited.read_to_end(&mut json).map_err(|it| failed(&it))?;
        serde_json::from_slice(&json).map_err(|it| failed(&it))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn content(kind: &str) -> Content {
        Content {
            api_version: "v1".to_owned(),
            kind: kind.to_owned(),
            ..Content::default()
        }
    }

    #[test]
    fn no_form_of_a_secret_has_its_values() {
        let copy = json!({"data": {"key": "hunter2"}}).to_string();
        let object = json!({"data": {"key": "hunter2"}, "metadata": {"name": "db",
            "annotations": {"kapp.k14s.io/original": copy}}});
        for cells in [vec![], vec![json!("db")]] {
            let (mut content, object) = (content("Secret"), object.clone());
            content.push(Row {
                cells,
                object,
                ..Row::default()
            });
            let text = content.rows[0].get();
            assert!(text.contains("db") && !text.contains("hunter2"), "{text}");
        }
    }

    #[test]
    fn each_of_several_types_keeps_a_share_of_an_answer_that_is_cut_off() {
        let mut pods = content("Pod");
        for n in 0..2000_u64 {
            let cells = vec![json!(n.wrapping_mul(0x9e37_79b9_7f4a_7c15))];
            pods.push(Row {
                cells,
                ..Row::default()
            });
        }
        let several = Content {
            types: vec![pods.clone(), pods],
            ..Content::default()
        };
        let answer = Answer::pack(several, None, 8000);
        assert_eq!(answer.state, State::CutOff);
        let kept: Vec<_> = answer
            .unpack()
            .unwrap()
            .types
            .iter()
            .map(|it| it.rows.len())
            .collect();
        assert!(
            kept[0] == kept[1] && (1..2000).contains(&kept[0]),
            "{kept:?}"
        );
    }

    #[test]
    fn content_that_unpacks_beyond_the_limit_is_an_error() {
        let json = json!({"log": " ".repeat(MAX_CONTENT_BYTES)}).to_string();
        let mut deflated = Vec::new();
        let mut encoder = DeflateEncoder::new(json.as_bytes(), Compression::fast());
        encoder.read_to_end(&mut deflated).unwrap();
        let answer = Answer {
            packed: STANDARD.encode(deflated),
            ..Answer::empty(State::Answered, "")
        };
        assert!(answer.unpack().is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 48, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default()
        })]

        #[test]
        fn an_answer_fits_and_is_whole_or_says_so(
            lines in prop::collection::vec("\\PC{0,60}", 0..60),
            max_bytes in 0_usize..6000,
        ) {
            let mut whole = content("Pod");
            whole.log = lines.iter().flat_map(|line| [line, "\n"]).collect();
            for line in &lines {
                whole.push(Row { cells: vec![json!(line)], ..Row::default() });
            }
            let answer = Answer::pack(whole.clone(), None, max_bytes);
            let kept = answer.unpack().unwrap();
            prop_assert!(answer.packed.len() <= max_bytes);
            let skipped = whole.log.strip_suffix(&kept.log).unwrap();
            prop_assert!(skipped.is_empty() || skipped.ends_with('\n'));
            prop_assert!(kept.decoded().eq(whole.decoded().take(kept.rows.len())));
            let is_whole = kept.log == whole.log && kept.rows.len() == lines.len();
            prop_assert!(is_whole || answer.state == State::CutOff);
        }
    }
}
