//! Valid inputs, and the mutations that derive from them.

use std::panic::{AssertUnwindSafe, catch_unwind};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::Value;

use crate::{bytes, json};

/// The inputs of a short run, unless a corpus sets fewer.
const SHORT_RUN: usize = 3_000;

/// Valid inputs of one target.
#[derive(Clone, Debug)]
pub struct Corpus {
    pub(crate) inputs: Vec<Vec<u8>>,
    is_json: bool,
    short_run: usize,
}

impl Corpus {
    /// Creates a corpus of texts or binary inputs.
    pub fn text(inputs: impl IntoIterator<Item = impl Into<Vec<u8>>>) -> Self {
        let inputs: Vec<_> = inputs.into_iter().map(Into::into).collect();
        assert!(!inputs.is_empty(), "the corpus is empty");
        Self {
            inputs,
            is_json: false,
            short_run: SHORT_RUN,
        }
    }

    /// Creates a corpus of documents. Most of their mutations are JSON too.
    pub fn json(documents: impl IntoIterator<Item = Value>) -> Self {
        let texts = documents.into_iter().map(|document| document.to_string());
        Self {
            is_json: true,
            ..Self::text(texts)
        }
    }

    /// Sets the number of mutations in a short run, for a slow target.
    #[must_use]
    pub fn short_run(self, mutations: usize) -> Self {
        Self {
            short_run: mutations,
            ..self
        }
    }

    /// Returns endless mutations. The same seed gives the same ones.
    pub fn mutations(&self, seed: u64) -> impl Iterator<Item = Vec<u8>> {
        let mut random = StdRng::seed_from_u64(seed);
        std::iter::repeat_with(move || {
            let mut input = self.inputs.choose(&mut random).cloned().unwrap_or_default();
            for _ in 0..1 << random.random_range(0..3) {
                self.mutate(&mut input, &mut random);
            }
            input
        })
    }

    pub(crate) fn mutate(&self, input: &mut Vec<u8>, random: &mut StdRng) {
        let other = self.inputs.choose(random).map_or(&[][..], Vec::as_slice);
        if self.is_json
            && random.random_bool(0.95)
            && let (Ok(mut document), Ok(other)) =
                (serde_json::from_slice(input), serde_json::from_slice(other))
        {
            json::mutate(&mut document, other, random);
            *input = document.to_string().into();
        } else {
            bytes::mutate(input, other, random);
        }
    }

    /// Passes the corpus and then its mutations to `target`.
    ///
    /// # Panics
    ///
    /// Panics with the input if the target panics.
    pub fn fuzz(&self, mut target: impl FnMut(&[u8])) {
        #[cfg(feature = "libfuzzer")]
        {
            let corpus = self.clone();
            let mutate =
                move |input: &mut Vec<u8>, random: &mut StdRng| corpus.mutate(input, random);
            crate::libfuzzer::run(&self.inputs, Box::new(mutate), &mut target);
        }
        let mutations = self.mutations(0).take(self.short_run);
        for input in self.inputs.iter().cloned().chain(mutations) {
            let returned = catch_unwind(AssertUnwindSafe(|| target(&input))).is_ok();
            let input = String::from_utf8_lossy(&input);
            assert!(returned, "the target panicked on the input {input:?}");
        }
    }

    /// Like [`Self::fuzz`], with invalid UTF-8 replaced.
    pub fn fuzz_text(&self, mut target: impl FnMut(&str)) {
        self.fuzz(|input| target(&String::from_utf8_lossy(input)));
    }

    /// Like [`Self::fuzz`], without the inputs that are not JSON.
    pub fn fuzz_json(&self, mut target: impl FnMut(Value)) {
        self.fuzz(|input| serde_json::from_slice(input).map_or((), &mut target));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    #[should_panic(expected = "é")]
    fn a_planted_defect_is_found() {
        Corpus::text(["plain text"]).fuzz(|input| {
            assert!(!String::from_utf8_lossy(input).contains('é'));
        });
    }

    #[test]
    #[should_panic(expected = "9223372036854775807")]
    fn a_defect_deep_in_a_document_is_found() {
        Corpus::json([json!({"spec": {"ports": [{"port": 80}]}})]).fuzz_json(|document| {
            assert_ne!(
                document.pointer("/spec/ports/0/port"),
                Some(&json!(i64::MAX))
            );
        });
    }

    #[test]
    fn a_seed_gives_the_same_inputs() {
        let corpus = Corpus::text(["one", "two"]);
        let inputs = |seed| corpus.mutations(seed).take(100).collect::<Vec<_>>();
        assert_eq!(inputs(1), inputs(1));
        assert_ne!(inputs(1), inputs(2));
    }
}
