//! Reports words and phrases that we do not use. The header of the list describes its format.

use std::collections::BTreeMap;

use crate::finding::{Finding, Result};
use crate::repo::{Repo, line_at};

const LIST: &str = ".ci/words.txt";

pub(super) fn check(repo: &Repo) -> Result<Vec<Finding>> {
    let list = repo
        .text(LIST)
        .ok_or_else(|| Finding::new(LIST, 1, "file not found"))?;
    let list = WordList::parse(list)?;
    let mut findings = Vec::new();
    for (path, text) in repo.files() {
        if path == LIST {
            continue;
        }
        for (_, advice) in list.search(path) {
            findings.push(Finding::new(path, 1, format!("file name: {advice}")));
        }
        for (offset, advice) in list.search(text) {
            findings.push(Finding::new(path, line_at(text, offset), advice));
        }
    }
    Ok(findings)
}

struct WordList<'a> {
    by_first_word: BTreeMap<&'a str, Vec<Phrase<'a>>>,
}

struct Phrase<'a> {
    words: Vec<&'a str>,
    /// `None` for an allowed phrase.
    replacement: Option<&'a str>,
}

impl<'a> WordList<'a> {
    fn parse(text: &'a str) -> Result<Self> {
        let mut by_first_word: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let invalid =
                || Finding::new(LIST, number, "expected `lowercase words -> replacement`");
            let (phrases, replacement) = match line.split_once(" -> ") {
                Some((phrases, replacement)) => (phrases, Some(replacement)),
                None => (line.strip_prefix("allow: ").ok_or_else(invalid)?, None),
            };
            for phrase in phrases.split(',') {
                let words: Vec<&str> = phrase.split_whitespace().collect();
                if words.is_empty() || !phrase.chars().all(|c| c == ' ' || c.is_ascii_lowercase()) {
                    return Err(invalid());
                }
                by_first_word
                    .entry(words[0])
                    .or_default()
                    .push(Phrase { words, replacement });
            }
        }
        Ok(Self { by_first_word })
    }

    /// Returns the offset of each match, and what to write instead. The longest phrase wins.
    fn search(&self, text: &str) -> Vec<(usize, String)> {
        let lowercase = text.to_ascii_lowercase();
        let (offsets, words) = split(text, &lowercase);
        let mut matches = Vec::new();
        let mut index = 0;
        while index < words.len() {
            let longest = self.by_first_word.get(words[index]).and_then(|phrases| {
                phrases
                    .iter()
                    .filter(|phrase| words[index..].starts_with(&phrase.words))
                    .max_by_key(|phrase| phrase.words.len())
            });
            if let Some(Phrase {
                words,
                replacement: Some(replacement),
            }) = longest
            {
                matches.push((
                    offsets[index],
                    format!("{:?} -> {replacement}", words.join(" ")),
                ));
            }
            index += longest.map_or(1, |phrase| phrase.words.len());
        }
        matches
    }
}

/// Splits prose and identifiers into lowercase words and their offsets.
///
/// Punctuation becomes an empty word, which ends a phrase. Line breaks and comment markers do not.
fn split<'a>(text: &str, lowercase: &'a str) -> (Vec<usize>, Vec<&'a str>) {
    let mut words = Vec::new();
    let mut offset = 0;
    loop {
        offset += match &text.as_bytes()[offset..] {
            [] => return words.into_iter().unzip(),
            [b'/', b'/', b'!', ..] => 3,
            [b'\\', b'n' | b't', ..] => 2,
            [b' ' | b'\t' | b'\n' | b'_' | b'-' | b'/' | b'#' | b'\\', ..] => 1,
            rest @ [b'a'..=b'z' | b'A'..=b'Z', ..] => {
                let len = word_len(rest);
                words.push((offset, &lowercase[offset..offset + len]));
                len
            }
            _ => {
                words.push((offset, ""));
                1
            }
        };
    }
}

/// Returns the length of the first word: `HTTP` in `HTTPServer`, `Watch` in `WatchRule`.
fn word_len(text: &[u8]) -> usize {
    let upper = text.iter().take_while(|c| c.is_ascii_uppercase()).count();
    let lower = text[upper..]
        .iter()
        .take_while(|c| c.is_ascii_lowercase())
        .count();
    if upper > 1 && lower > 0 {
        upper - 1
    } else {
        upper + lower
    }
}
