//! Finds the keys of muster's own files. In manifests, a repeated key wins, as it does in kubectl.

use std::collections::BTreeMap;

use serde_saphyr::granit_parser::{Event, Parser};

use super::error::{AtLine, Problem};

/// A mapping or a sequence that has yet to end.
#[derive(Default)]
struct Open {
    is_mapping: bool,
    /// The number of its keys and values so far.
    nodes: usize,
    keys: BTreeMap<String, usize>,
}

/// Returns the line of each key of the outermost mapping.
pub(super) fn lines(text: &str) -> Result<BTreeMap<String, usize>, AtLine> {
    let (mut open, mut outermost) = (Vec::<Open>::new(), BTreeMap::new());
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        if let Some(parent) = open.last_mut().filter(|_| event.is_node()) {
            let is_key = parent.is_mapping && parent.nodes % 2 == 0;
            parent.nodes += 1;
            if let Some((key, _)) = event.scalar().filter(|it| is_key && it.0 != "<<")
                && let line = span.start.line()
                && let Some(first) = parent.keys.insert(key.to_owned(), line)
            {
                return Err((line, Problem::RepeatedKey(key.to_owned(), first)));
            }
        }
        match event {
            Event::MappingStart(..) | Event::SequenceStart(..) => open.push(Open {
                is_mapping: matches!(event, Event::MappingStart(..)),
                ..Open::default()
            }),
            Event::MappingEnd | Event::SequenceEnd => {
                outermost = open.pop().unwrap_or_default().keys;
            }
            _ => {}
        }
    }
    Ok(outermost)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_repeated_only_within_one_mapping() {
        let found = lines("a: b\nb: [a, a]\nc:\n  - {a: 1}\n  - {a: 1}\n").unwrap();
        assert_eq!(found.into_values().collect::<Vec<_>>(), [1, 2, 3]);
        let (line, problem) = lines("- a: {b: 1}\n  c: 2\n  \"a\": 3\n").unwrap_err();
        assert_eq!(
            format!("{line}: {problem}"),
            "3: the key a is also in line 1"
        );
    }
}
