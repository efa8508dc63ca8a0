//! Builds the values of a stream of JSON or YAML documents.
//!
//! `serde-saphyr` would deliver other objects than kubectl: it reads `oN` and `tRue` as booleans, keeps the
//! key `yes` as it is, and lets a key win over a later merge. As in kubectl, JSON is tried first.

use std::collections::HashMap;

use serde_json::{Map, Value};
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, StrInput};

use super::error::{AtLine, MAX_ALIAS_BYTES, MAX_DEPTH, Problem};
use super::scalar;
use super::text::line_after;

/// About what a value takes in memory, besides its text.
const NODE_BYTES: usize = 64;

/// How large the YAML of one text may be.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// How deep a document may nest.
    pub depth: usize,
    /// The most keys and values, with the copies that anchors and aliases make.
    pub nodes: usize,
}

impl Limits {
    /// A user's files are limited by their size.
    pub(super) const OF_FILES: Self = Self {
        depth: MAX_DEPTH,
        nodes: usize::MAX,
    };
}

/// Returns each document with its first line.
pub(super) fn parse(text: &str) -> Result<Vec<(usize, Value)>, AtLine> {
    let Some(inside) = text.trim_start().strip_prefix('{') else {
        return yaml(text, Limits::OF_FILES);
    };
    // YAML can start with a brace too. The first key shows which error the user expects.
    json(text).or_else(|of_json| {
        let is_json = inside.trim_start().starts_with('"');
        yaml(text, Limits::OF_FILES).map_err(|of_yaml| if is_json { of_json } else { of_yaml })
    })
}

fn json(text: &str) -> Result<Vec<(usize, Value)>, AtLine> {
    let mut stream = serde_json::Deserializer::from_str(text).into_iter::<Value>();
    let (mut all, mut line, mut counted) = (Vec::new(), 1, 0);
    loop {
        let start = text.len() - text[stream.byte_offset()..].trim_start().len();
        line += line_after(&text.as_bytes()[counted..start]) - 1;
        counted = start;
        match stream.next() {
            None => return Ok(all),
            Some(Ok(mut value)) => {
                normalize(&mut value, 0).map_err(|problem| (line, problem))?;
                all.push((line, value));
            }
            Some(Err(error)) => return Err((error.line(), Problem::Syntax(error.to_string()))),
        }
    }
}

fn normalize(value: &mut Value, depth: usize) -> Result<(), Problem> {
    match value {
        _ if depth > MAX_DEPTH => Err(Problem::TooDeep(MAX_DEPTH)),
        Value::Array(all) => all.iter_mut().try_for_each(|it| normalize(it, depth + 1)),
        Value::Object(all) => all.values_mut().try_for_each(|it| normalize(it, depth + 1)),
        Value::Number(number) if number.is_f64() => {
            *value = scalar::float(number.as_f64().unwrap_or_default());
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Like [`parse`], without trying JSON.
pub(super) fn yaml(text: &str, limits: Limits) -> Result<Vec<(usize, Value)>, AtLine> {
    let mut builder = Builder {
        parser: Parser::new_from_str(text),
        line: 1,
        anchors: HashMap::new(),
        budget: Budget {
            limits,
            nodes: 0,
            bytes_left: MAX_ALIAS_BYTES,
        },
    };
    builder.all().map_err(|problem| (builder.line, problem))
}

/// A value, and what a copy of it costs.
#[derive(Clone)]
struct Node {
    value: Value,
    bytes: usize,
    height: usize,
}

impl Node {
    const fn new(value: Value, text_bytes: usize) -> Self {
        Self {
            value,
            bytes: NODE_BYTES + text_bytes,
            height: 0,
        }
    }

    /// Counts a child, and returns its value.
    fn adopt(&mut self, child: Self) -> Value {
        self.bytes += child.bytes;
        self.height = self.height.max(child.height + 1);
        child.value
    }
}

struct Builder<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The line of the last event.
    line: usize,
    anchors: HashMap<usize, Node>,
    budget: Budget,
}

impl<'a> Builder<'a> {
    fn next(&mut self) -> Result<Event<'a>, Problem> {
        match self.parser.next() {
            Some(Ok((event, span))) => {
                self.line = span.start.line();
                Ok(event)
            }
            Some(Err(error)) => {
                self.line = error.marker().line();
                Err(Problem::Syntax(error.info()))
            }
            None => Ok(Event::StreamEnd),
        }
    }

    /// Returns the next event that starts a value, or `None` at the end of a collection or the text.
    fn start(&mut self) -> Result<Option<Event<'a>>, Problem> {
        loop {
            match self.next()? {
                Event::SequenceEnd | Event::MappingEnd | Event::StreamEnd => return Ok(None),
                event if event.is_node() => return Ok(Some(event)),
                _ => {}
            }
        }
    }

    fn all(&mut self) -> Result<Vec<(usize, Value)>, Problem> {
        let mut all = Vec::new();
        while let Some(event) = self.start()? {
            all.push((self.line, self.node(event, 0)?.value));
            self.anchors.clear();
        }
        Ok(all)
    }

    fn node(&mut self, event: Event<'a>, depth: usize) -> Result<Node, Problem> {
        self.budget.count(1, depth)?;
        let anchor = event.anchor_id();
        let node = match event {
            Event::Scalar(text, style, _, tag) => {
                let value = match tag {
                    Some(tag) => {
                        let name = tag.suffix_in_namespace("tag:yaml.org,2002:");
                        scalar::tagged(&text, &name.unwrap_or_default())?
                    }
                    None if style == ScalarStyle::Plain => scalar::plain(&text)?,
                    None => (*text).into(),
                };
                Node::new(value, text.len())
            }
            Event::SequenceStart(..) => self.sequence(depth)?,
            Event::MappingStart(..) => self.mapping(depth)?,
            alias => {
                let node = alias.alias_id().and_then(|id| self.anchors.get(&id));
                let node = node.ok_or(Problem::Cycle)?;
                return self.budget.copy(node, depth);
            }
        };
        if let Some(id) = anchor {
            self.anchors.insert(id, self.budget.copy(&node, depth)?);
        }
        Ok(node)
    }

    fn sequence(&mut self, depth: usize) -> Result<Node, Problem> {
        let (mut node, mut items) = (Node::new(Value::Null, 0), Vec::new());
        while let Some(event) = self.start()? {
            items.push(node.adopt(self.node(event, depth + 1)?));
        }
        node.value = items.into();
        Ok(node)
    }

    /// As in kubectl, the later of two equal keys wins, even if it comes from a merge.
    fn mapping(&mut self, depth: usize) -> Result<Node, Problem> {
        let (mut node, mut fields) = (Node::new(Value::Null, 0), Map::new());
        while let Some(event) = self.start()? {
            let is_merge = event.scalar() == Some(("<<", ScalarStyle::Plain));
            let key = match node.adopt(self.node(event, depth + 1)?) {
                Value::String(text) => text,
                other @ (Value::Bool(_) | Value::Number(_)) => other.to_string(),
                _ => return Err(Problem::Key),
            };
            let Some(event) = self.start()? else { break };
            match node.adopt(self.node(event, depth + 1)?) {
                value if !is_merge => drop(fields.insert(key, value)),
                Value::Object(merged) => fields.extend(merged),
                Value::Array(all) => {
                    for merged in all.into_iter().rev() {
                        let Value::Object(merged) = merged else {
                            return Err(Problem::Merge);
                        };
                        fields.extend(merged);
                    }
                }
                _ => return Err(Problem::Merge),
            }
        }
        node.value = fields.into();
        Ok(node)
    }
}

/// What a text has used of its limits.
struct Budget {
    limits: Limits,
    nodes: usize,
    /// For anchors and aliases.
    bytes_left: usize,
}

impl Budget {
    fn count(&mut self, nodes: usize, depth: usize) -> Result<(), Problem> {
        self.nodes += nodes;
        if depth > self.limits.depth {
            Err(Problem::TooDeep(self.limits.depth))
        } else if self.nodes > self.limits.nodes {
            Err(Problem::TooLarge(self.limits.nodes))
        } else {
            Ok(())
        }
    }

    fn copy(&mut self, node: &Node, depth: usize) -> Result<Node, Problem> {
        self.count(node.bytes / NODE_BYTES, depth + node.height)?;
        let left = self.bytes_left.checked_sub(node.bytes);
        self.bytes_left = left.ok_or(Problem::Aliases)?;
        Ok(node.clone())
    }
}
