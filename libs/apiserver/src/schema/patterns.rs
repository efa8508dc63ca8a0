//! Compiles the regular expressions of a schema within a shared size limit.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, PoisonError};

use regex::{Error, Regex, RegexBuilder};

/// Sizes that a compiled pattern can have, in bytes; it counts as the first one that is enough.
const SIZES: [usize; 4] = [4 << 10, 32 << 10, 256 << 10, 2 << 20];
/// Maximum total size of a schema's compiled patterns, which bounds memory and compile time.
const MAX_BYTES: usize = 16 << 20;
/// Maximum scratch memory of a search.
const SEARCH_BYTES: usize = 256 << 10;
/// Each byte of text costs one validation step per this many bytes of compiled pattern.
const PATTERN_BYTES_PER_STEP: usize = 2 << 10;

/// How many compiled patterns the process remembers, and their maximum size. Most schemas have the
/// patterns of a condition, and each is compiled once to validate it and once to serve it.
const RECENT_PATTERNS: usize = 16;
const RECENT_BYTES: usize = 512 << 10;

/// A compiled pattern.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    regex: Regex,
    /// One of [`SIZES`].
    size: usize,
}

impl Pattern {
    /// The cost of a search, which at worst visits every state for every byte of the text.
    pub(super) fn steps(&self, text: &str) -> usize {
        (text.len() + 1).saturating_mul(self.size / PATTERN_BYTES_PER_STEP)
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }
}

/// The patterns of all versions of one type.
pub(crate) struct Patterns {
    known: HashMap<String, Pattern>,
    left: usize,
}

impl Default for Patterns {
    fn default() -> Self {
        Self {
            known: HashMap::new(),
            left: MAX_BYTES,
        }
    }
}

/// A pattern failed to compile.
#[derive(Debug, thiserror::Error)]
pub(super) enum PatternError {
    #[error("the patterns of a schema may take {MAX_BYTES} bytes together")]
    OverBudget,
    #[error("pattern {0:?} is invalid: {1}")]
    Invalid(String, #[source] Error),
    #[error("pattern {0:?} is too large")]
    TooLarge(String),
}

impl Patterns {
    /// A pattern, compiled unless it is known.
    ///
    /// # Errors
    ///
    /// Fails if the pattern is invalid or too large.
    pub(super) fn get(&mut self, text: &str) -> Result<Pattern, PatternError> {
        if let Some(known) = self.known.get(text) {
            return Ok(known.clone());
        }
        let pattern = compile_or_reuse(text, self.left)?;
        self.left -= pattern.size;
        self.known.insert(text.to_owned(), pattern.clone());
        Ok(pattern)
    }
}

fn compile_or_reuse(text: &str, max_size: usize) -> Result<Pattern, PatternError> {
    static RECENT: Mutex<VecDeque<(String, Pattern)>> = Mutex::new(VecDeque::new());
    let recent = || RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    let fits = |(known, pattern): &&(String, Pattern)| known == text && pattern.size <= max_size;
    if let Some((_, pattern)) = recent().iter().find(fits) {
        return Ok(pattern.clone());
    }
    let pattern = compile(text, max_size)?;
    if pattern.size + text.len() <= RECENT_BYTES {
        let mut recent = recent();
        recent.truncate(RECENT_PATTERNS - 1);
        recent.push_front((text.to_owned(), pattern.clone()));
    }
    Ok(pattern)
}

fn compile(text: &str, max_size: usize) -> Result<Pattern, PatternError> {
    for size in SIZES {
        if size > max_size {
            return Err(PatternError::OverBudget);
        }
        let mut builder = RegexBuilder::new(&muster_cel::with_ascii_classes(text));
        match builder
            .size_limit(size)
            .dfa_size_limit(SEARCH_BYTES)
            .build()
        {
            Ok(regex) => return Ok(Pattern { regex, size }),
            // Counts as tried: the next size takes more time than all before it.
            Err(Error::CompiledTooBig(_)) => {}
            Err(e) => return Err(PatternError::Invalid(text.to_owned(), e)),
        }
    }
    Err(PatternError::TooLarge(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_bounded_alone_and_together() {
        let mut patterns = Patterns::default();
        for _ in 0..100 {
            patterns.get("^[a-z]+$").unwrap();
        }
        assert_eq!(patterns.known.len(), 1);
        assert!(
            patterns
                .get("(")
                .unwrap_err()
                .to_string()
                .contains("is invalid")
        );
        let large = patterns.get("(a{1000}){1000}").unwrap_err().to_string();
        assert!(large.ends_with("is too large"), "{large}");
        patterns.left = 1 << 20;
        let refused = (0..20_000).find_map(|at| patterns.get(&format!("^a{at}$")).err());
        let refused = refused.expect("there is a bound").to_string();
        assert_eq!(
            refused,
            "the patterns of a schema may take 16777216 bytes together"
        );
        assert!(patterns.known.len() > 200, "{}", patterns.known.len());
    }
}
