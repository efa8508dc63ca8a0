//! `muster get TYPE`, `muster events` and `muster logs`: live queries to the clusters.

mod audience;
mod format;
mod listing;
mod tally;

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use muster_contract::query::{Form, Log, MAX_LOG_LINES, Question};
use muster_ctl::error::{CommandError, finish};
use muster_ctl::events::events_of;
use muster_ctl::output::print_line;
use muster_ctl::value_parsers::duration;
use muster_ctl::{print, process};

use self::audience::{AudienceArgs, Sink};
use self::format::Format;
use self::listing::{Layout, Listing};

/// Flags of the commands that list objects.
#[derive(Debug, Args)]
struct ListArgs {
    /// Look in all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Go on printing changes.
    #[arg(short, long)]
    watch: bool,
    /// wide, json, yaml, name, custom-columns=HEADER:PATH,… or jsonpath=TEMPLATE. The last two can
    /// come from a file, as in custom-columns-file=FILE.
    #[arg(short, long, value_name = "FORMAT", value_parser = Format::parse)]
    output: Option<Format>,
    /// Print no headers.
    #[arg(long)]
    no_headers: bool,
}

impl ListArgs {
    fn run(
        self,
        audience: &AudienceArgs,
        question: Question,
        default: Format,
        show_labels: bool,
    ) -> ExitCode {
        let format = self.output.unwrap_or(default);
        let question = Question {
            form: format.form(),
            watch: self.watch,
            ..question
        };
        let mut listing = Listing::new(Layout {
            format,
            all_namespaces: self.all_namespaces,
            is_watch: self.watch,
            no_headers: self.no_headers,
            show_labels,
            is_single: !question.name.is_empty() && !question.several && audience.is_one_cluster(),
            is_several: question.several,
            only_unhealthy: question.unhealthy,
        });
        let asked = audience.ask(question, self.all_namespaces, &mut listing);
        finish(process::block_on(Box::pin(asked)))
    }
}

#[derive(Debug, Args)]
pub struct ObjectsArgs {
    /// Type of the clusters' objects, such as pods or deploy, or TYPE/NAME. Also a list such as
    /// pods,svc, or all.
    #[arg(value_name = "TYPE", required = true)]
    resource: Option<String>,
    /// Show only the objects with this name.
    name: Option<String>,
    /// Show only the objects that match this label selector.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Show only the objects that match this field selector.
    #[arg(long, value_name = "SELECTOR")]
    field_selector: Option<String>,
    /// Show only the objects that are failed or progressing by the health rules, and why.
    #[arg(long)]
    unhealthy: bool,
    /// Add a column with the labels.
    #[arg(long)]
    show_labels: bool,
    #[command(flatten)]
    list: ListArgs,
    #[command(flatten)]
    audience: AudienceArgs,
}

impl ObjectsArgs {
    pub fn run(self) -> ExitCode {
        let typed = self.resource.unwrap_or_default();
        let (resource, name) = match (typed.split_once('/'), self.name) {
            (Some((resource, name)), None) => (resource.to_owned(), name.to_owned()),
            (_, name) => (typed, name.unwrap_or_default()),
        };
        if self.list.all_namespaces && !name.is_empty() {
            let why = "a name needs a namespace; with -A, use --field-selector metadata.name=NAME";
            return finish(Err(CommandError::usage(why)));
        }
        let question = Question {
            several: resource == "all" || resource.contains(','),
            unhealthy: self.unhealthy,
            resource,
            name,
            labels: self.selector.unwrap_or_default(),
            fields: self.field_selector.unwrap_or_default(),
            ..Question::default()
        };
        (self.list).run(&self.audience, question, Format::Table, self.show_labels)
    }
}

#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Show only the Events of objects with this name. A type before it is ignored.
    #[arg(long = "for", value_name = "NAME")]
    object: Option<String>,
    /// Show only the Events of this type.
    #[arg(long, value_name = "TYPE", value_parser = ["Normal", "Warning"])]
    types: Option<String>,
    #[command(flatten)]
    list: ListArgs,
    #[command(flatten)]
    audience: AudienceArgs,
}

impl EventsArgs {
    pub fn run(self) -> ExitCode {
        let name = self.object.as_deref().and_then(|it| it.rsplit('/').next());
        let question = events_of(name, self.types.as_deref());
        self.list
            .run(&self.audience, question, Format::Events, false)
    }
}

#[derive(Debug, Args)]
pub struct LogsArgs {
    /// A pod, or a workload such as deploy/web, for its worst pod.
    #[arg(value_name = "POD | TYPE/NAME")]
    of: String,
    /// The container. Defaults to the one that fails, then to the pod's default.
    #[arg(short, long)]
    container: Option<String>,
    /// Print only this many lines from the end.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(..=i64::from(MAX_LOG_LINES)))]
    tail: Option<u32>,
    /// Print only the lines that are younger than this.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    since: Option<Duration>,
    /// Print the log of the container's previous run.
    #[arg(short, long)]
    previous: bool,
    /// Begin each line with its time.
    #[arg(long)]
    timestamps: bool,
    #[command(flatten)]
    audience: AudienceArgs,
}

/// Prints logs. Those of several clusters have their source before each line.
struct Logs {
    is_prefixed: bool,
}

impl Sink for Logs {
    fn take(
        &mut self,
        cluster: &str,
        _: bool,
        content: muster_contract::query::Content,
    ) -> Result<(), CommandError> {
        let source = format!("{cluster}/{}", content.source);
        if !self.is_prefixed && !content.source.is_empty() {
            print::note(format_args!("the log of {source}"));
        }
        let prefix = if self.is_prefixed {
            format!("[{source}] ")
        } else {
            String::new()
        };
        content
            .log
            .lines()
            .try_for_each(|line| print_line(format_args!("{prefix}{line}")))
    }
}

impl LogsArgs {
    pub fn run(self) -> ExitCode {
        let (resource, name) = self.of.split_once('/').unwrap_or(("pods", &self.of));
        let seconds = |since: Duration| since.as_secs().max(1).try_into().unwrap_or(u32::MAX);
        let question = Question {
            resource: resource.to_owned(),
            name: name.to_owned(),
            form: Form::Log(Log {
                failure: None,
                container: self.container,
                tail: self.tail,
                since_seconds: self.since.map(seconds),
                previous: self.previous,
                timestamps: self.timestamps,
            }),
            ..Question::default()
        };
        let mut logs = Logs {
            is_prefixed: !self.audience.is_one_cluster(),
        };
        finish(process::block_on(Box::pin(
            self.audience.ask(question, false, &mut logs),
        )))
    }
}
