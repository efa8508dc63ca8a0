//! Reads the texts with which an API server refuses a write or warns about it.

/// The longest refusal or list of warnings, in characters.
const MAX_CHARS: usize = 1_000;
/// A quoted structure that is longer than this is left out, in bytes.
const MAX_QUOTED_BYTES: usize = 160;
const INVALID_VALUE: &str = "Invalid value: ";

/// How the validation of Kubernetes words a change that only a new object can have.
const IMMUTABLE: [&str; 6] = [
    "immutable",
    "cannot change roleRef",
    "may not change",
    "may not be changed",
    "are forbidden",
    "can not be changed",
];

/// Returns whether the cause of a refusal says that a field cannot be changed.
pub fn is_immutable(message: &str) -> bool {
    let message = without_dumps(message);
    IMMUTABLE.iter().any(|words| message.contains(words))
}

/// Removes the structures that a refusal quotes, and then as much of its middle as is too long. The
/// cause is at the end.
pub fn shorten(message: &str) -> String {
    let message = without_dumps(message);
    let length = message.chars().count();
    if length <= MAX_CHARS {
        return message;
    }
    let head = message.chars().take(MAX_CHARS / 2 - 1);
    let tail = message.chars().skip(length - MAX_CHARS / 2);
    head.chain(['…']).chain(tail).collect()
}

fn without_dumps(mut message: &str) -> String {
    let mut result = String::new();
    while let Some((before, value)) = message.split_once(INVALID_VALUE) {
        result.push_str(before);
        message = match structure_len(value) {
            Some(len) if len > MAX_QUOTED_BYTES => value[len..].trim_start_matches([':', ' ']),
            Some(len) => {
                result.extend([INVALID_VALUE, &value[..len]]);
                &value[len..]
            }
            None => {
                result.push_str(INVALID_VALUE);
                value
            }
        };
    }
    result + message
}

/// Returns the length of the JSON or Go structure at the start of a text.
fn structure_len(text: &str) -> Option<usize> {
    let (mut depth, mut is_quoted, mut is_escaped) = (0_usize, false, false);
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            // Stop at the next value, so that the cost stays linear.
            b'I' if text[at..].starts_with(INVALID_VALUE) => return None,
            _ if is_escaped => is_escaped = false,
            b'\\' if is_quoted => is_escaped = true,
            b'"' if depth > 0 => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' => {
                depth = depth.checked_sub(1)?;
                if depth == 0 && text[at + 1..].starts_with(':') {
                    return Some(at + 1);
                }
            }
            b'"' | b':' | b' ' if depth == 0 => return None,
            _ => {}
        }
    }
    None
}

/// Returns the text of a `Warning` header such as `299 - "unknown field \"a\""`.
pub fn warning_text(header: &str) -> Option<String> {
    let quoted = header.strip_prefix("299 ")?.split_once('"')?.1;
    let (mut text, mut rest) = (String::new(), quoted.chars());
    loop {
        match rest.next()? {
            '"' => return Some(text),
            '\\' => text.push(rest.next()?),
            other => text.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_loses_its_dump_and_keeps_its_cause() {
        let filler = "é".repeat(200);
        for dump in [
            format!(r#"{{"args":["}}: \"{filler}"],"a":{{}}}}"#),
            format!(
                r#"core.PodTemplateSpec{{A:map[string]string{{"a":"{filler}"}}, B:(*int)(nil)}}"#
            ),
            format!(r#"[]core.Volume{{core.Volume{{Name:"{filler}"}}}}"#),
        ] {
            let message = format!(
                "Job \"a\" is invalid: spec.template: Invalid value: {dump}: field is immutable"
            );
            let expected = "Job \"a\" is invalid: spec.template: field is immutable";
            assert_eq!(shorten(&message), expected);
            assert!(is_immutable(&message));
        }
        for short in [
            "a: Invalid value: \"x{\": no",
            "a: Invalid value: {\"b\":1}: no",
            "Invalid value: {",
        ] {
            assert_eq!(shorten(short), short);
        }
        let quoted = format!("a: Invalid value: {{\"immutable\":\"{filler}\"}}: too long");
        assert!(!is_immutable(&quoted));
    }

    #[test]
    fn a_long_text_keeps_both_ends() {
        let text = shorten(&format!("start {} end", "é".repeat(5_000)));
        assert!(text.starts_with("start ") && text.ends_with(" end"));
        assert_eq!(text.chars().count(), MAX_CHARS);
    }

    #[test]
    fn a_warning_is_unquoted() {
        let text = warning_text(r#"299 - "unknown field \"spec.replica\"""#);
        assert_eq!(text.unwrap(), "unknown field \"spec.replica\"");
        assert_eq!(warning_text("110 - \"stale\""), None);
        assert_eq!(warning_text("299 - \"open"), None);
    }
}
