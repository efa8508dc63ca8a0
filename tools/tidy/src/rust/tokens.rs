//! Finds paths in the arguments of macros and attributes, whose grammar is unknown.

use proc_macro2::{Delimiter, Ident, TokenStream, TokenTree};
use syn::{Lit, LitStr};

use super::symbols::{Namespace, Segments};

/// Attribute keys of serde, schemars, kube and actix whose string value is code.
const CODE_KEYS: &[&str] = &[
    "default",
    "deserialize_with",
    "from",
    "into",
    "result",
    "schema_with",
    "serialize_with",
    "skip_serializing_if",
    "status",
    "try_from",
    "with",
];

/// Receives a path with its line and the namespaces that it may be in.
type Callback<'a> = dyn FnMut(usize, Segments, &'static [Namespace]) + 'a;

pub(super) fn scan(stream: TokenStream, found: &mut Callback<'_>) {
    let tokens: Vec<TokenTree> = stream.into_iter().collect();
    for (index, token) in tokens.iter().enumerate() {
        let (before, after) = (&tokens[..index], &tokens[index + 1..]);
        match token {
            TokenTree::Group(group) => scan(group.stream(), found),
            TokenTree::Ident(ident) => scan_path(before, ident, after, found),
            TokenTree::Literal(literal) => {
                if let Lit::Str(text) = Lit::new(literal.clone()) {
                    scan_string(before, &text, found);
                }
            }
            TokenTree::Punct(_) => {}
        }
    }
}

fn scan_path(
    before: &[TokenTree],
    first: &Ident,
    mut after: &[TokenTree],
    found: &mut Callback<'_>,
) {
    let is_call = matches!(after, [TokenTree::Group(group), ..] if group.delimiter() == Delimiter::Parenthesis);
    let mut path = vec![first.to_string()];
    match before {
        [.., TokenTree::Ident(receiver), dot] if receiver == "self" && is(dot, '.') && is_call => {
            path.insert(0, "Self".to_owned());
        }
        [.., a, b] if is(a, ':') && is(b, ':') => return,
        [.., a, b] if !is(a, '.') && is(b, '.') => return,
        [.., dollar] if is(dollar, '$') && first != "crate" => return,
        _ => {}
    }
    while let [a, b, TokenTree::Ident(segment), rest @ ..] = after
        && is(a, ':')
        && is(b, ':')
    {
        path.push(segment.to_string());
        after = rest;
    }
    let line = first.span().start().line;
    if matches!(after, [bang, TokenTree::Group(_), ..] if is(bang, '!')) {
        found(line, path, &[Namespace::Macro]);
    } else if path.len() > 1 || is_call || path[0].starts_with(char::is_uppercase) {
        // A lowercase word on its own is far more often a key or a variable than an item.
        found(line, path, Namespace::EXPRESSION);
    }
}

fn scan_string(before: &[TokenTree], text: &LitStr, found: &mut Callback<'_>) {
    let line = text.span().start().line;
    if let [.., TokenTree::Ident(key), equals] = before
        && is(equals, '=')
        && CODE_KEYS.iter().any(|code_key| key == code_key)
    {
        // `with` names a module, and serde calls the functions in it.
        let call = if key == "with" {
            "::deserialize()"
        } else {
            "()"
        };
        let code = (text.value() + call).parse().unwrap_or_default();
        scan(code, &mut |_, path, namespaces| {
            found(line, path, namespaces);
        });
        return;
    }
    for name in captured_constants(&text.value()) {
        found(line, vec![name], &[Namespace::Value]);
    }
}

/// Returns the constants that a format string captures, such as `LIMIT` in `"{LIMIT:?}"`.
pub(super) fn captured_constants(format: &str) -> Vec<String> {
    format
        .replace("{{", "")
        .split('{')
        .skip(1)
        .filter_map(|rest| rest.split([':', '}']).next())
        .filter(|name| name.starts_with(char::is_uppercase))
        .map(str::to_owned)
        .collect()
}

fn is(token: &TokenTree, punctuation: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == punctuation)
}
