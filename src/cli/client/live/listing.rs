//! Prints the objects of many clusters as they arrive.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use muster_contract::query::{Column, Content, Row};
use muster_ctl::error::CommandError;
use muster_ctl::events::EVENT_HEADERS;
use muster_ctl::events::event_cells;
use muster_ctl::output::{Output, document, print_line};
use muster_ctl::print;
use muster_ctl::table::one_line;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::audience::Sink;
use super::format::{Format, FormatError, evaluate, text};

/// Annotation on an object in the output of `muster get`: its cluster.
const CLUSTER_ANNOTATION: &str = "muster.dev/cluster";
/// Annotation on an object in the output of `muster get`: its health, and the cause.
const TROUBLE_ANNOTATION: &str = "muster.dev/unhealthy";
/// Rows wait this long for others, so that a quick answer is one aligned table.
const GATHERING: Duration = Duration::from_secs(1);

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "command-line flags")]
pub(super) struct Layout {
    pub(super) format: Format,
    pub(super) all_namespaces: bool,
    pub(super) is_watch: bool,
    pub(super) no_headers: bool,
    pub(super) show_labels: bool,
    /// Whether one object of one cluster is asked for, so that a document is no list.
    pub(super) is_single: bool,
    /// Whether several types are asked for, so that names have their kind.
    pub(super) is_several: bool,
    pub(super) only_unhealthy: bool,
}

/// The headers and cells of one row.
type Line = Vec<(String, String)>;

#[derive(Debug)]
pub(super) struct Listing {
    layout: Layout,
    /// When the first row arrived.
    began: Option<Instant>,
    lines: Vec<Line>,
    /// With several types: the lines of each, which wait for all clusters.
    tables: Vec<(String, Vec<Line>)>,
    /// The headers that were printed last, with the widths of their columns.
    columns: Vec<(String, usize)>,
    items: Vec<Value>,
    /// In a watch: each cluster's objects by UID, with their lines.
    known: HashMap<String, BTreeMap<String, (Value, Line)>>,
}

/// Returns the type as kubectl puts it before a name.
fn type_of(content: &Content) -> String {
    let group = content.api_version.split_once('/');
    let group = group.map_or_else(String::new, |it| format!(".{}", it.0));
    format!("{}{group}", content.kind.to_lowercase())
}

impl Layout {
    fn line(
        &self,
        cluster: &str,
        content: &Content,
        Row {
            cells,
            object,
            trouble,
        }: &Row,
    ) -> Result<Line, FormatError> {
        let (meta, mut line) = (&object["metadata"], Line::new());
        let mut add = |header: &str, cell: &str| {
            let cell = if cell.is_empty() { "<none>" } else { cell };
            line.push((header.to_owned(), print::escaped(one_line(cell))));
        };
        let [namespace, name] = ["namespace", "name"].map(|key| meta[key].as_str());
        add("CLUSTER", cluster);
        if let Some(namespace) = namespace.filter(|_| self.all_namespaces)
            && !matches!(self.format, Format::Columns(_))
        {
            add("NAMESPACE", namespace);
        }
        match &self.format {
            Format::Table | Format::Wide => {
                let is_wide = matches!(self.format, Format::Wide);
                for (Column { name, priority }, cell) in content.columns.iter().zip(cells) {
                    if is_wide || *priority == 0 {
                        let cell = if cell.is_null() {
                            String::new()
                        } else if self.is_several && name == "Name" {
                            format!("{}/{}", type_of(content), text(cell))
                        } else {
                            text(cell)
                        };
                        add(&print::escaped(name.to_uppercase()), &cell);
                    }
                }
                if self.only_unhealthy {
                    add("HEALTH", trouble);
                }
            }
            Format::Name => add(
                "NAME",
                &format!("{}/{}", type_of(content), name.unwrap_or_default()),
            ),
            Format::Events => {
                EVENT_HEADERS
                    .iter()
                    .zip(event_cells(object).1)
                    .for_each(|it| add(it.0, &it.1));
            }
            Format::Columns(columns) => {
                for (header, path) in columns {
                    add(header, &evaluate(path, object, ",")?);
                }
            }
            Format::Document(_) | Format::Template(_) => return Ok(Line::new()),
        }
        if self.show_labels {
            let labels = meta["labels"].as_object().into_iter().flatten();
            let labels: Vec<_> = labels
                .map(|(key, value)| format!("{key}={}", text(value)))
                .collect();
            add("LABELS", &labels.join(","));
        }
        Ok(line)
    }

    /// Prints a list, an object or a change in a format that is not a table.
    fn print(&self, value: &Value) -> Result<(), CommandError> {
        match &self.format {
            Format::Document(Output::Yaml) if self.is_watch => print_line(format_args!(
                "---\n{}",
                document(value, "a change", Output::Yaml)?
            )),
            Format::Document(output) => print_line(document(value, "the objects", *output)?),
            Format::Template(path) => {
                let object = if self.is_watch {
                    &value["object"]
                } else {
                    value
                };
                let text = evaluate(path, object, " ").map_err(CommandError::usage)?;
                Ok(print::bytes(print::escaped(text))?)
            }
            _ => Ok(()),
        }
    }

    const fn is_table(&self) -> bool {
        !matches!(self.format, Format::Document(_) | Format::Template(_))
    }
}

impl Listing {
    pub(super) fn new(layout: Layout) -> Self {
        Self {
            layout,
            began: None,
            lines: Vec::new(),
            tables: Vec::new(),
            columns: Vec::new(),
            items: Vec::new(),
            known: HashMap::new(),
        }
    }

    fn changed(
        &mut self,
        type_: &str,
        (object, mut line): (Value, Line),
    ) -> Result<(), CommandError> {
        if !self.layout.is_table() {
            return self.layout.print(&json!({"type": type_, "object": object}));
        }
        line.insert(0, ("EVENT".to_owned(), type_.to_owned()));
        self.lines.push(line);
        Ok(())
    }

    /// Prints what has changed since the cluster's previous answer.
    fn compare(
        &mut self,
        cluster: &str,
        is_whole: bool,
        rows: Vec<(Value, Line)>,
    ) -> Result<(), CommandError> {
        let (mut before, mut now) = (
            self.known.remove(cluster).unwrap_or_default(),
            BTreeMap::new(),
        );
        let version = |object: &Value| object["metadata"]["resourceVersion"].clone();
        for row in rows {
            let uid = ["uid", "namespace", "name"]
                .map(|key| text(&row.0["metadata"][key]))
                .concat();
            match before.remove(&uid) {
                None => self.changed("ADDED", row.clone())?,
                // An age alone is no change, and nor is one that the columns do not show.
                Some(old)
                    if version(&old.0) == version(&row.0)
                        || self.layout.is_table() && old.1 == row.1 => {}
                Some(_) => self.changed("MODIFIED", row.clone())?,
            }
            now.insert(uid, row);
        }
        if is_whole {
            before
                .into_values()
                .try_for_each(|row| self.changed("DELETED", row))?;
        } else {
            now.append(&mut before);
        }
        self.known.insert(cluster.to_owned(), now);
        Ok(())
    }

    /// Columns only grow. Clusters can differ in their columns, and then the headers are repeated.
    fn print_lines(&mut self) -> Result<(), CommandError> {
        let headers = |line: &Line| line.iter().map(|it| it.0.clone()).collect::<Vec<_>>();
        let lines = std::mem::take(&mut self.lines);
        for alike in lines.chunk_by(|one, other| headers(one) == headers(other)) {
            let names = headers(&alike[0]);
            let is_new = !self.columns.iter().map(|it| &it.0).eq(&names);
            if is_new {
                self.columns = names
                    .iter()
                    .map(|it| (it.clone(), it.chars().count()))
                    .collect();
            }
            for line in alike {
                for (column, (_, cell)) in self.columns.iter_mut().zip(line) {
                    column.1 = column.1.max(cell.chars().count());
                }
            }
            let has_headers =
                !self.layout.no_headers && !matches!(self.layout.format, Format::Name);
            let cells = alike
                .iter()
                .map(|line| line.iter().map(|it| it.1.clone()).collect());
            for cells in (is_new && has_headers)
                .then_some(names)
                .into_iter()
                .chain(cells)
            {
                let padded = cells.iter().zip(&self.columns).map(|(cell, (_, width))| {
                    format!("{cell}{}", " ".repeat(width - cell.chars().count()))
                });
                print_line(padded.collect::<Vec<_>>().join("   ").trim_end())?;
            }
        }
        Ok(())
    }

    /// Prints the types one after the other. As in kubectl, each has a table of its own.
    fn print_tables(&mut self) -> Result<(), CommandError> {
        let are_apart = matches!(self.layout.format, Format::Table | Format::Wide);
        let tables = std::mem::take(&mut self.tables).into_iter().map(|it| it.1);
        let tables: Vec<Vec<_>> = if are_apart {
            tables.filter(|it| !it.is_empty()).collect()
        } else {
            vec![tables.flatten().collect()]
        };
        for (position, lines) in tables.into_iter().enumerate() {
            if position > 0 && !self.layout.no_headers {
                print_line("")?;
            }
            self.lines = lines;
            self.columns.clear();
            self.print_sorted()?;
        }
        Ok(())
    }

    /// Sorts the rows that came together by cluster. Those of one cluster keep their order.
    fn print_sorted(&mut self) -> Result<(), CommandError> {
        let at = usize::from(self.layout.is_watch);
        self.lines.sort_by(|one, other| one[at].1.cmp(&other[at].1));
        self.print_lines()
    }
}

impl Sink for Listing {
    fn take(
        &mut self,
        cluster: &str,
        is_whole: bool,
        mut content: Content,
    ) -> Result<(), CommandError> {
        for of_type in std::mem::take(&mut content.types) {
            let name = type_of(&of_type);
            self.take(cluster, is_whole, of_type)?;
            let lines = std::mem::take(&mut self.lines);
            match self.tables.iter_mut().find(|it| it.0 == name) {
                Some(table) => table.1.extend(lines),
                None => self.tables.push((name, lines)),
            }
        }
        let mut rows: Vec<_> = content
            .decoded()
            .filter(|it| it.object["metadata"].is_object())
            .collect();
        if matches!(self.layout.format, Format::Events) {
            rows.sort_by_cached_key(|it| event_cells(&it.object).0);
        }
        let mut lines = Vec::new();
        for mut row in rows {
            self.began.get_or_insert_with(Instant::now);
            let notes = &mut row.object["metadata"]["annotations"];
            if !notes.is_object() {
                *notes = json!({});
            }
            notes[CLUSTER_ANNOTATION] = cluster.into();
            if !row.trouble.is_empty() {
                notes[TROUBLE_ANNOTATION] = row.trouble.clone().into();
            }
            let line = self
                .layout
                .line(cluster, &content, &row)
                .map_err(CommandError::usage)?;
            lines.push((row.object, line));
        }
        if self.layout.is_watch {
            return self.compare(cluster, is_whole, lines);
        } else if self.layout.is_table() {
            self.lines.extend(lines.into_iter().map(|it| it.1));
        } else {
            self.items.extend(lines.into_iter().map(|it| it.0));
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), CommandError> {
        if self.began.is_some_and(|at| at.elapsed() >= GATHERING) {
            self.print_sorted()?;
        }
        Ok(())
    }

    fn finish(&mut self, missing: &BTreeMap<&str, String>) -> Result<(), CommandError> {
        self.print_sorted()?;
        self.print_tables()?;
        if self.layout.is_table() || self.layout.is_watch {
            if self.began.is_none() && missing.is_empty() {
                if self.layout.only_unhealthy {
                    print::note("no unhealthy objects found");
                } else if !self.layout.is_single {
                    print::note("no objects found");
                }
            }
            return Ok(());
        } else if self.layout.is_single {
            return self.items.iter().try_for_each(|it| self.layout.print(it));
        }
        let mut items = std::mem::take(&mut self.items);
        items.sort_by_cached_key(|it| text(&it["metadata"]["annotations"][CLUSTER_ANNOTATION]));
        let mut list = json!({"apiVersion": "v1", "kind": "List"});
        list["items"] = items.into();
        if !missing.is_empty() {
            list["incomplete"] = json!(missing);
        }
        self.layout.print(&list)
    }
}
