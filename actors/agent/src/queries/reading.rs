//! Reads the objects or the log that a question asks for.

use std::collections::VecDeque;
use std::fmt::Write as _;

use muster_contract::query::{
    Answer, Column, Content, Form, Log, MAX_CONTENT_BYTES, MAX_LOG_LINES, Question, Row, State,
};
use muster_query::pods;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::judge::Judge;
use super::reader::{JSON, Reader, Type, escaped, failed};
use crate::cache::failures::KeptLog;

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const MAX_OBJECTS: usize = 10_000;
/// The most objects that are read to find the unhealthy ones.
const MAX_JUDGED: usize = 100_000;
/// A page that is too large is requested again with the next of these limits.
const PAGE_SIZES: [u32; 3] = [500, 50, 2];
/// Of a longer log, the end is kept.
const MAX_LOG_BYTES: usize = 2 << 20;
/// The most that is read to get there.
const MAX_LOG_READ_BYTES: usize = 64 << 20;

/// Content, and why it is only a part.
pub(super) type Read = (Content, Option<String>);

/// A list or a table.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    #[serde(default)]
    metadata: Value,
    column_definitions: Option<Vec<Column>>,
    #[serde(alias = "rows")]
    items: Option<Vec<Box<RawValue>>>,
}

/// The rows of one type, as they are read.
struct Rows<'a> {
    content: Content,
    /// Set if only unhealthy objects are kept.
    judge: Option<Judge<'a>>,
    bytes: usize,
    seen: usize,
}

impl Rows<'_> {
    async fn add(&mut self, mut row: Row) {
        self.seen += 1;
        if let Some(judge) = &mut self.judge {
            let Some(trouble) = Box::pin(judge.trouble(&mut row.object)).await else {
                return;
            };
            row.trouble = trouble;
        }
        self.bytes += self.content.push(row);
    }

    async fn add_page(&mut self, page: Page) -> Result<(), Answer> {
        let is_table = page.column_definitions.is_some();
        if self.content.columns.is_empty() {
            self.content.columns = page.column_definitions.unwrap_or_default();
        }
        for item in page.items.unwrap_or_default() {
            let row = if is_table || !self.content.columns.is_empty() {
                serde_json::from_str(item.get())
            } else {
                serde_json::from_str(item.get()).map(|object| Row {
                    object,
                    ..Row::default()
                })
            };
            self.add(row.map_err(|_| failed("an object cannot be read"))?)
                .await;
        }
        Ok(())
    }

    /// Returns the limit that they have reached.
    fn limit(&self) -> Option<String> {
        let mib = MAX_CONTENT_BYTES >> 20;
        if self.bytes >= MAX_CONTENT_BYTES || self.content.rows.len() >= MAX_OBJECTS {
            return Some(format!("{MAX_OBJECTS} objects or {mib} MiB"));
        }
        (self.seen >= MAX_JUDGED).then(|| format!("{MAX_JUDGED} objects to judge"))
    }
}

fn pod_type() -> Type {
    Type::new("v1", "Pod", "pods", true)
}

impl Reader {
    pub(super) async fn read(&self, type_: &Type, question: &Question) -> Result<Read, Answer> {
        let is_pod = type_.resource == pod_type().resource;
        let Question {
            namespace, name, ..
        } = question;
        if is_pod && let Some(log) = question.log() {
            // The right to read a log must be enough, so the pod is optional.
            let pod = self
                .object(type_, namespace, name)
                .await
                .unwrap_or_default();
            return self.log(namespace, name, &pod, log).await;
        }
        if is_pod || !question.pods && question.log().is_none() {
            return self.objects(type_, question).await;
        }
        let workload = self.object(type_, namespace, name).await?;
        let what = format!("{} {namespace}/{name}", type_.resource.kind);
        let labels = pods::selector(&workload);
        let of_workload = Question {
            labels: labels.ok_or_else(|| failed(format_args!("{what} selects no pods")))?,
            name: String::new(),
            ..question.clone()
        };
        let (content, cut) = self.objects(&pod_type(), &of_workload).await?;
        let Some(log) = question.log() else {
            return Ok((content, cut));
        };
        let worst = content
            .decoded()
            .map(|row| row.object)
            .max_by_key(pods::rank);
        let pod =
            worst.ok_or_else(|| Answer::empty(State::NotFound, format!("{what} has no pods")))?;
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        self.log(namespace, name, &pod, log).await
    }

    /// Returns the lines that the agent has kept of a failure, to those who could have read them then.
    pub(super) async fn kept_log(&self, log: Option<KeptLog>) -> Result<Read, Answer> {
        let none = || Answer::empty(State::NotFound, "its agent has kept no log of this failure");
        let log = log.ok_or_else(none)?;
        // The refusal would name a namespace to someone who may know nothing of the set.
        let right = self
            .may("get log", &pod_type(), &log.namespace, &log.pod)
            .await;
        right
            .map_err(|it| Answer::empty(it.state, "the executor cannot get the log of this pod"))?;
        let content = Content {
            source: format!("{}/{}", log.pod, log.container),
            log: log.text,
            ..Content::default()
        };
        Ok((content, None))
    }

    async fn object(&self, type_: &Type, namespace: &str, name: &str) -> Result<Value, Answer> {
        self.may("get", type_, namespace, name).await?;
        self.get(&type_.path(namespace, name), JSON).await
    }

    async fn objects(&self, type_: &Type, question: &Question) -> Result<Read, Answer> {
        let Question {
            namespace,
            name,
            labels,
            fields,
            ..
        } = question;
        let accept = if question.form == Form::Table {
            TABLE
        } else {
            JSON
        };
        let mut rows = Rows {
            content: Content {
                api_version: type_.resource.api_version.clone(),
                kind: type_.resource.kind.clone(),
                ..Content::default()
            },
            judge: None,
            bytes: 0,
            seen: 0,
        };
        let mut path = type_.path(namespace, name) + "?";
        if question.unhealthy {
            rows.judge = Some(Judge::new(self, type_).await);
            // A row otherwise has only the metadata.
            path.push_str("includeObject=Object&");
        }
        if !name.is_empty() && question.form == Form::Table {
            self.may("get", type_, namespace, name).await?;
            let page = self.get(path.trim_end_matches(['?', '&']), accept).await?;
            rows.add_page(page).await?;
            return Ok((rows.content, None));
        } else if !name.is_empty() {
            let object = self.object(type_, namespace, name).await?;
            rows.add(Row {
                object,
                ..Row::default()
            })
            .await;
            return Ok((rows.content, None));
        }
        self.may("list", type_, namespace, "").await?;
        let (labels, fields) = (escaped(labels), escaped(fields));
        let (mut sizes, mut token) = (&PAGE_SIZES[..], String::new());
        while let [limit, smaller @ ..] = sizes
            && rows.limit().is_none()
        {
            let query = format!("labelSelector={labels}&fieldSelector={fields}&limit={limit}");
            match self
                .get::<Page>(&format!("{path}{query}&continue={token}"), accept)
                .await
            {
                Ok(page) => {
                    token = escaped(page.metadata["continue"].as_str().unwrap_or_default());
                    rows.add_page(page).await?;
                    if token.is_empty() {
                        return Ok((rows.content, None));
                    }
                }
                Err(refusal) if refusal.state == State::CutOff => sizes = smaller,
                Err(refusal) => return Err(refusal),
            }
        }
        let limit = rows
            .limit()
            .unwrap_or_else(|| format!("{} MiB", MAX_CONTENT_BYTES >> 20));
        Ok((
            rows.content,
            Some(format!("there are more than {limit}; ask for less")),
        ))
    }

    async fn log(
        &self,
        namespace: &str,
        name: &str,
        pod: &Value,
        log: &Log,
    ) -> Result<Read, Answer> {
        self.may("get log", &pod_type(), namespace, name).await?;
        let container = log.container.as_deref().or_else(|| pods::container(pod));
        // One line more than the limit shows that there are more.
        let tail = log.tail.unwrap_or(MAX_LOG_LINES + 1);
        let mut path = format!(
            "{}/log?container={}&tailLines={tail}&previous={}&timestamps={}",
            pod_type().path(namespace, name),
            escaped(container.unwrap_or_default()),
            log.previous,
            log.timestamps
        );
        if let Some(seconds) = log.since_seconds {
            let _ = write!(path, "&sinceSeconds={seconds}"); // infallible
        }
        let (mut end, mut bytes) = (VecDeque::new(), 0);
        let take = |data: &[u8]| {
            bytes += data.len();
            end.extend(data);
            end.drain(..end.len().saturating_sub(MAX_LOG_BYTES));
            bytes < MAX_LOG_READ_BYTES
        };
        self.stream(&path, "*/*", take).await?;
        let mut text = String::from_utf8_lossy(end.make_contiguous()).into_owned();
        let is_cut = bytes > MAX_LOG_BYTES || text.lines().count() > MAX_LOG_LINES as usize;
        if is_cut && let Some(first) = text.find('\n') {
            text.drain(..=first);
        }
        let content = Content {
            source: [Some(name), container]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
                .join("/"),
            log: text,
            ..Content::default()
        };
        let mib = MAX_LOG_BYTES >> 20;
        let why = format!("the log has more than {MAX_LOG_LINES} lines or {mib} MiB; use --tail");
        Ok((content, is_cut.then_some(why)))
    }
}
