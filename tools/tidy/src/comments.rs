//! Extracts comments from source files.

use crate::repo::extension;

/// Returns each line of each comment with its line number.
///
/// This is exact for Rust. For other languages it finds line comments and ignores quoting.
pub(crate) fn comments<'a>(path: &str, text: &'a str) -> Vec<(usize, &'a str)> {
    let marker = match extension(path) {
        "rs" => return rust_comments(text),
        "md" | "json" => return Vec::new(),
        "go" | "js" => "// ",
        _ => "# ",
    };
    (1..)
        .zip(text.lines())
        .filter_map(|(number, line)| Some((number, line.split_once(marker)?.1)))
        .collect()
}

fn rust_comments(text: &str) -> Vec<(usize, &str)> {
    let mut comments = Vec::new();
    let (mut position, mut line) = (0, 1);
    while let Some(skipped) = text[position..].find(['/', '"', '\'']) {
        let (before, rest) = text.split_at(position + skipped);
        let len = match rest.as_bytes() {
            [b'/', b'/', ..] => rest.find('\n'),
            [b'/', b'*', ..] => block_comment_len(rest),
            [b'"', ..] => string_len(before, rest),
            [b'\'', b'\\', _, b'\'', ..] => Some(4),
            [b'\'', _, b'\'', ..] => Some(3),
            _ => Some(1),
        };
        let token = &rest[..len.unwrap_or(rest.len())];
        line += before[position..].matches('\n').count();
        if token.starts_with("//") || token.starts_with("/*") {
            comments.extend((line..).zip(token.lines()));
        }
        line += token.matches('\n').count();
        position = before.len() + token.len();
    }
    comments
}

fn block_comment_len(text: &str) -> Option<usize> {
    let (mut depth, mut len) = (1, 2);
    while depth > 0 {
        (depth, len) = match text.as_bytes().get(len..len + 2)? {
            b"/*" => (depth + 1, len + 2),
            b"*/" => (depth - 1, len + 2),
            _ => (depth, len + 1),
        };
    }
    Some(len)
}

/// `text` starts at the opening quote. The prefix of a raw string is at the end of `before`.
fn string_len(before: &str, text: &str) -> Option<usize> {
    let (prefix, hashes) = before.split_at(before.trim_end_matches('#').len());
    if prefix.ends_with('r') {
        let end = format!("\"{hashes}");
        return Some(1 + text[1..].find(&end)? + end.len());
    }
    let mut len = 1;
    loop {
        match text.as_bytes().get(len)? {
            b'"' => return Some(len + 1),
            b'\\' => len += 2,
            _ => len += 1,
        }
    }
}
