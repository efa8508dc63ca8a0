//! The `git` sink: one file per object, one commit per batch.
//!
//! Paths below the sink's folder are `[group/]version/resource/[namespace/]name.yaml`, for example
//! `apps/v1/deployments/ns1/web.yaml`. The last state of an object in a batch wins. A batch that
//! changes no file makes no commit.
//!
//! Secrets are written only through the encryption command. Without one they are skipped, counted
//! and logged.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use muster_gitfiles::{
    Branch, Branches, Change, Config, FilePath, GitError, GitErrorKind, ObjectName, message,
};
use muster_informers::Area;
use muster_metrics::{Label, Metric};
use muster_watchrules::rule_events::{Event, ObjectKey, Operation};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio::time::timeout;
use tracing::warn;

use super::git_contents;
use super::secrets::SECRETS;
use super::sink::{Sink, SinkError, SinkFactory, Stored};

pub(super) const SKIPPED: Metric = Metric::counter(
    "muster_rule_git_left_out_total",
    "Object states that a git sink skipped.",
)
.labels(&[Label::one_of(
    "reason",
    &[
        ("secret", "no encryption command is configured"),
        ("path", "the name is not a valid file name"),
        (
            "refused",
            "the server takes other commits, but not this file",
        ),
    ],
)]);

/// The timeout of the encryption command, which may call a key server.
const ENCRYPT_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates `git` sinks for one branch. All clusters of a process share its writer.
#[derive(Debug)]
pub struct GitSinks {
    config: Config,
    /// The folder in the repository. `{cluster}` stands for the cluster's name.
    folder: String,
    /// Encrypts a Secret, from standard input to standard output.
    encrypt: Option<Arc<[String]>>,
    branches: Branches,
    window: Duration,
    password_file: Option<PathBuf>,
}

impl GitSinks {
    /// Creates a factory. Changes within `window` of the first one share a commit.
    pub fn new(
        config: Config,
        folder: impl Into<String>,
        encrypt: Option<Vec<String>>,
        branches: Branches,
        window: Duration,
    ) -> Self {
        Self {
            config,
            folder: folder.into(),
            encrypt: encrypt.map(Into::into),
            branches,
            window,
            password_file: None,
        }
    }

    /// See [`Branch::with_password_file`].
    #[must_use]
    pub fn with_password_file(mut self, file: Option<PathBuf>) -> Self {
        self.password_file = file;
        self
    }
}

impl SinkFactory for GitSinks {
    fn create(&self, cluster: &str, has_state: bool) -> Box<dyn Sink> {
        let folder = self.folder.replace("{cluster}", cluster);
        let base = if folder.is_empty() {
            Ok(None)
        } else {
            FilePath::new(folder).map(Some)
        };
        let branch = match base {
            Ok(base) => {
                let config = Config {
                    base,
                    was_there: has_state,
                    ..self.config.clone()
                };
                self.branches
                    .open(config)
                    .map(|branch| branch.with_password_file(self.password_file.clone()))
                    .map_err(|error| SinkError::new(error.to_string()))
            }
            Err(error) => Err(SinkError::new(error.to_string())),
        };
        Box::new(GitSink {
            branch: branch.map(Arc::new),
            encrypt: self.encrypt.clone(),
            window: self.window,
        })
    }

    fn refuses(&self) -> Vec<((&str, &str), &str)> {
        let refused = self.encrypt.is_none().then_some((SECRETS, NO_COMMAND));
        refused.into_iter().collect()
    }
}

const NO_COMMAND: &str = "it writes a Secret only encrypted, and the settings of the sink name no \
     command for that (encrypt)";

struct GitSink {
    /// If the branch could not be opened, every delivery fails with that error.
    branch: Result<Arc<Branch>, SinkError>,
    encrypt: Option<Arc<[String]>>,
    window: Duration,
}

impl Sink for GitSink {
    fn deliver<'a>(&'a mut self, events: &'a [Event]) -> BoxFuture<'a, Result<(), SinkError>> {
        let branch = self.branch.clone();
        let (events, encrypt) = (events.to_vec(), self.encrypt.clone());
        async move {
            let branch = branch?;
            let commit = move || commit(&branch, &events, encrypt.as_deref());
            let done = tokio::task::spawn_blocking(commit).await;
            done.map_err(|error| SinkError::new(error.to_string()))?
        }
        .boxed()
    }

    fn window(&self) -> Duration {
        self.window
    }

    fn keeps_objects(&self) -> bool {
        true
    }

    fn contents(
        &mut self,
        areas: Vec<Area>,
    ) -> BoxFuture<'_, Result<Option<Vec<Stored>>, SinkError>> {
        self.read(move |key| git_contents::is_in(&areas, key))
    }

    fn unwatched_contents(
        &mut self,
        areas: Vec<Area>,
    ) -> BoxFuture<'_, Result<Option<Vec<Stored>>, SinkError>> {
        self.read(move |key| !git_contents::is_in(&areas, key))
    }
}

impl GitSink {
    fn read(
        &self,
        is_wanted: impl Fn(&ObjectKey) -> bool + Send + 'static,
    ) -> BoxFuture<'static, Result<Option<Vec<Stored>>, SinkError>> {
        let branch = self.branch.clone();
        async move {
            let branch = branch?;
            let read = move || git_contents::read(&branch, is_wanted).map_err(|it| failed(&it));
            let done = tokio::task::spawn_blocking(read).await;
            done.map_err(|error| SinkError::new(error.to_string()))?
                .map(Some)
        }
        .boxed()
    }
}

fn commit(branch: &Branch, events: &[Event], encrypt: Option<&[String]>) -> Result<(), SinkError> {
    let mut changes: BTreeMap<FilePath, Option<Vec<u8>>> = BTreeMap::new();
    let mut summary: BTreeMap<FilePath, (muster_gitfiles::Operation, ObjectName)> = BTreeMap::new();
    for event in events {
        let name = name_of(event);
        let path = match name.path() {
            Ok(path) => path,
            Err(error) => {
                report_skipped(event, "path", &error.to_string());
                continue;
            }
        };
        let is_secret = (&*name.group, &*name.resource) == SECRETS;
        let content = match (&event.object, encrypt) {
            (None, _) => None,
            (Some(_), None) if is_secret => {
                report_skipped(event, "secret", NO_COMMAND);
                continue;
            }
            (Some(object), encrypt) => {
                let yaml = to_yaml(object)?;
                Some(match encrypt.filter(|_| is_secret) {
                    Some(command) => encrypted(command, yaml.as_bytes(), ENCRYPT_TIMEOUT)?,
                    None => yaml.into_bytes(),
                })
            }
        };
        let operation = match event.operation {
            Operation::Create => muster_gitfiles::Operation::Create,
            Operation::Update => muster_gitfiles::Operation::Update,
            Operation::Delete => muster_gitfiles::Operation::Delete,
        };
        changes.insert(path.clone(), content);
        summary.insert(path, (operation, name));
    }
    if changes.is_empty() {
        return Ok(());
    }
    let summary: Vec<_> = summary.into_values().collect();
    let changes: Vec<Change> = changes
        .into_iter()
        .map(|(path, content)| Change { path, content })
        .collect();
    let mut commit = |changes: &[Change], message: &str| match changes {
        [] => branch.commit_message(message).map(drop),
        _ => branch.commit(changes, message).map(drop),
    };
    push(&mut commit, &changes, &summary).map_err(|error| failed(&error))
}

/// Commits the changes. If the server refuses them, halves them to find the files that it objects to.
fn push(
    commit: &mut impl FnMut(&[Change], &str) -> Result<(), GitError>,
    changes: &[Change],
    summary: &[(muster_gitfiles::Operation, ObjectName)],
) -> Result<(), GitError> {
    let refusal = |result| match result {
        Err(GitError {
            kind: GitErrorKind::Refused { reason },
            ..
        }) => Ok(Some(reason)),
        other => other.map(|()| None),
    };
    if refusal(commit(changes, &message(summary)))?.is_none() {
        return Ok(());
    }
    let [Change { path, .. }] = changes else {
        let half = changes.len() / 2;
        push(commit, &changes[..half], &summary[..half])?;
        return push(commit, &changes[half..], &summary[half..]);
    };
    // A server that refuses this too refuses everything, and then nothing is skipped.
    commit(&[], &format!("Note that the server has refused {path}"))?;
    if let Some(why) = refusal(commit(changes, &message(summary)))? {
        warn!(file = %path, reason = "refused", why, "object not written to git");
        metrics::counter!(SKIPPED.name, "reason" => "refused").increment(1);
    }
    Ok(())
}

fn failed(error: &GitError) -> SinkError {
    SinkError {
        // The files were deleted with the branch.
        lost: matches!(error.kind, GitErrorKind::BranchVanished),
        text: error.to_string(),
    }
}

fn name_of(event: &Event) -> ObjectName {
    let resource = &event.key.resource;
    ObjectName {
        group: resource.group().to_owned(),
        version: resource.version().to_owned(),
        resource: resource.resource().to_owned(),
        namespace: (!event.key.namespace.is_empty()).then(|| event.key.namespace.to_string()),
        name: event.key.name.to_string(),
    }
}

/// Reports an event that can never be written. Retrying it would block the others.
fn report_skipped(event: &Event, reason: &'static str, why: &str) {
    warn!(object = %event.key, reason, why, "object not written to git");
    metrics::counter!(SKIPPED.name, "reason" => reason).increment(1);
}

/// Transcodes an event's JSON in one pass. Its fields are already in order.
fn to_yaml(object: &str) -> Result<String, SinkError> {
    muster_yaml::from_json(object)
        .map_err(|error| SinkError::new(format!("failed to write object as YAML: {error}")))
}

/// Encrypts a Secret, blocking the thread. Fails if the command fails, prints nothing or times out.
fn encrypted(command: &[String], yaml: &[u8], limit: Duration) -> Result<Vec<u8>, SinkError> {
    let failure = |why: String| SinkError::new(format!("encrypt: {}: {why}", command.join(" ")));
    let (program, arguments) = command
        .split_first()
        .ok_or_else(|| failure("no program".into()))?;
    let run = async {
        let mut child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let input = child.stdin.take();
        let write = async {
            if let Some(mut input) = input {
                // A command that does not read its input reports its own failure.
                let _ = input.write_all(yaml).await;
            }
        };
        // Write and read concurrently: the command may print before it has read all input.
        let (output, ()) = futures::join!(child.wait_with_output(), write);
        output
    };
    let output = match Handle::current().block_on(async { timeout(limit, run).await }) {
        Ok(output) => output.map_err(|error| failure(error.to_string()))?,
        Err(_) => return Err(failure(format!("timed out after {limit:?}"))),
    };
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        let last = text.lines().rev().find(|line| !line.trim().is_empty());
        return Err(failure(format!(
            "{}: {}",
            output.status,
            last.unwrap_or_default()
        )));
    }
    if output.stdout.is_empty() {
        return Err(failure("no output".to_owned()));
    }
    Ok(output.stdout)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use muster_watchrules::watch_plan::Resource;

    use super::super::body;
    use super::*;
    use crate::observation::ordered_json;

    /// Runs Git in a folder and returns its output.
    fn git(folder: &Path, args: &[&str]) -> String {
        let output = std::process::Command::new("git")
            .args(args)
            .current_dir(folder)
            .output()
            .expect("the program git, for tests");
        assert!(output.status.success(), "git {args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    struct GitFixture {
        folder: tempfile::TempDir,
        encrypt: Option<Vec<String>>,
    }

    impl GitFixture {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            git(folder.path(), &["init", "-q", "--bare", "repository"]);
            Self {
                folder,
                encrypt: None,
            }
        }

        fn repository(&self) -> std::path::PathBuf {
            self.folder.path().join("repository")
        }

        fn sinks(&self, url: &str) -> GitSinks {
            let config = Config::new(url, "main", self.folder.path().join("work"));
            let encrypt = self.encrypt.clone();
            GitSinks::new(
                config,
                "fleet/{cluster}",
                encrypt,
                Branches::default(),
                Duration::ZERO,
            )
        }

        fn sink(&self, url: &str) -> Box<dyn Sink> {
            self.sinks(url).create("c1", false)
        }

        fn url(&self) -> String {
            self.repository().display().to_string()
        }

        async fn deliver(&self, events: &[Event]) -> Result<(), SinkError> {
            self.sink(&self.url()).deliver(events).await
        }

        fn file(&self, path: &str) -> String {
            git(&self.repository(), &["show", &format!("main:{path}")])
        }

        fn files(&self) -> Vec<String> {
            let listed = git(
                &self.repository(),
                &["ls-tree", "-r", "--name-only", "main"],
            );
            listed.lines().map(ToOwned::to_owned).collect()
        }

        fn subjects(&self) -> Vec<String> {
            let log = git(&self.repository(), &["log", "--format=%s", "main"]);
            log.lines().map(ToOwned::to_owned).collect()
        }
    }

    fn event(operation: Operation, resource: (&str, &str), name: &str, object: &str) -> Event {
        let object = (operation != Operation::Delete)
            .then(|| ordered_json(&serde_json::from_str(object).unwrap()));
        Event {
            key: ObjectKey {
                resource: Resource::new(resource.0, "v1", resource.1),
                namespace: "ns1".into(),
                name: name.into(),
            },
            kind: "Kind".into(),
            ..body::tests::event(operation, object.as_deref())
        }
    }

    const MAPS: (&str, &str) = ("", "configmaps");
    const MAP: &str = r#"{"kind":"ConfigMap","data":{"b":"2","a":"1"},"metadata":{"name":"a"},"apiVersion":"v1"}"#;

    #[test]
    fn a_file_is_skipped_only_if_the_server_takes_other_commits() {
        let name = |name| name_of(&event(Operation::Create, MAPS, name, MAP));
        let summary = ["a", "bad", "c"].map(|it| (muster_gitfiles::Operation::Create, name(it)));
        let changes = summary.each_ref().map(|(_, name)| Change {
            path: name.path().unwrap(),
            content: Some(b"x".to_vec()),
        });
        for is_locked in [true, false] {
            let mut pushed = Vec::new();
            let mut commit = |changes: &[Change], _: &str| {
                let paths = changes.iter().map(|it| it.path.to_string());
                if is_locked || paths.clone().any(|it| it.contains("bad")) {
                    let kind = GitErrorKind::Refused {
                        reason: "hook declined".to_owned(),
                    };
                    return Err(GitError {
                        url: String::new(),
                        branch: String::new(),
                        kind,
                    });
                }
                pushed.extend(paths);
                Ok(())
            };
            assert_eq!(push(&mut commit, &changes, &summary).is_err(), is_locked);
            let others = ["v1/configmaps/ns1/a.yaml", "v1/configmaps/ns1/c.yaml"];
            assert_eq!(pushed, others[..if is_locked { 0 } else { 2 }]);
        }
    }

    #[tokio::test]
    async fn unwatched_files_are_read_back_if_they_hold_the_object_of_their_path() {
        let world = GitFixture::new();
        let of_widget = |name: &str, namespace: &str| {
            let object = serde_json::json!({"apiVersion": "example.io/v1",
                "metadata": {"name": name, "namespace": namespace}});
            let widgets = ("example.io", "widgets");
            event(Operation::Create, widgets, name, &object.to_string())
        };
        let (widget, copied) = (of_widget("a", "ns1"), of_widget("b", "other"));
        let map = event(Operation::Create, MAPS, "a", MAP);
        // This is the path of a ConfigMap of a cluster whose folder is inside the sink's.
        let nested = event(Operation::Create, ("inner", "configmaps"), "a", MAP);
        let events = [widget.clone(), copied, map, nested];
        world.deliver(&events).await.unwrap();
        let mut sink = world.sink(&world.url());
        let maps = Area {
            resource: Resource::new("", "v1", "configmaps"),
            namespace: None,
        };
        let found = sink.unwatched_contents(vec![maps]).await;
        let found = found.unwrap().unwrap();
        let keys: Vec<_> = found.into_iter().map(|it| it.key).collect();
        assert_eq!(keys, [widget.key]);
    }

    #[tokio::test]
    async fn each_object_is_a_file_and_each_batch_a_commit() {
        let world = GitFixture::new();
        let create = event(Operation::Create, MAPS, "a", MAP);
        let web = event(
            Operation::Create,
            ("apps", "deployments"),
            "web",
            "{\"a\": 1}",
        );
        world.deliver(&[create.clone(), web]).await.unwrap();
        let paths = [
            "fleet/c1/apps/v1/deployments/ns1/web.yaml",
            "fleet/c1/v1/configmaps/ns1/a.yaml",
        ];
        assert_eq!(world.files(), paths);
        let yaml = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\ndata:\n  a: \"1\"\n  b: \"2\"\n";
        assert_eq!(world.file(paths[1]), yaml);
        // An unchanged object makes no commit, and the last of two states wins.
        world.deliver(&[create]).await.unwrap();
        let other = MAP.replace('1', "3");
        let updates = [
            event(Operation::Update, MAPS, "a", &MAP.replace('1', "2")),
            event(Operation::Update, MAPS, "a", &other),
        ];
        world.deliver(&updates).await.unwrap();
        assert!(world.file(paths[1]).contains("a: \"3\""));
        let delete = event(Operation::Delete, MAPS, "a", "");
        world.deliver(std::slice::from_ref(&delete)).await.unwrap();
        world.deliver(&[delete]).await.unwrap();
        assert_eq!(world.files(), [paths[0]]);
        let subjects = world.subjects();
        assert_eq!(subjects.len(), 3, "{subjects:?}");
        assert_eq!(subjects[0], "[DELETE] v1/configmaps/ns1/a");
        assert_eq!(subjects[1], "[UPDATE] v1/configmaps/ns1/a");
    }

    /// An unresponsive key server must not block the sink forever.
    #[tokio::test]
    async fn a_hanging_encryption_command_times_out() {
        let limit = Duration::from_millis(50);
        let command = ["sleep", "600"].map(str::to_owned);
        let run = move || encrypted(&command, b"x", limit);
        let error = tokio::task::spawn_blocking(run).await.unwrap().unwrap_err();
        assert_eq!(error.text, "encrypt: sleep 600: timed out after 50ms");
    }

    #[tokio::test]
    async fn secrets_are_skipped_or_encrypted() {
        let secret = event(
            Operation::Create,
            ("", "secrets"),
            "s",
            r#"{"data":{"password":"aHVudGVyMg=="}}"#,
        );
        let map = event(Operation::Create, MAPS, "a", MAP);
        let mut world = GitFixture::new();
        world.deliver(&[secret.clone(), map]).await.unwrap();
        assert_eq!(world.files(), ["fleet/c1/v1/configmaps/ns1/a.yaml"]);
        let refused = world.sinks(&world.url()).refuses().len();
        let command = |text: &str| Some(["sh", "-c", text].map(str::to_owned).to_vec());
        world.encrypt = command("tr a-zA-Z n-za-mN-ZA-M");
        let taken = world.sinks(&world.url()).refuses().is_empty();
        assert!(refused == 1 && taken);
        world.deliver(std::slice::from_ref(&secret)).await.unwrap();
        let file = world.file("fleet/c1/v1/secrets/ns1/s.yaml");
        assert!(
            file.contains("cnffjbeq") && !file.contains("aHVudGVyMg"),
            "{file}"
        );
        for (text, expected) in [("echo no key >&2; exit 3", "no key"), ("true", "no output")] {
            world.encrypt = command(text);
            let update = Event {
                operation: Operation::Update,
                ..secret.clone()
            };
            let error = world.deliver(&[update]).await.unwrap_err();
            assert!(error.text.contains(expected), "{error}");
            assert!(error.text.starts_with("encrypt: sh -c"), "{error}");
        }
        world.encrypt = Some(vec!["no-such-program".to_owned()]);
        let error = world.deliver(&[secret]).await.unwrap_err();
        assert!(
            error.text.starts_with("encrypt: no-such-program"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn what_is_wrong_with_the_repository_is_failure() {
        let world = GitFixture::new();
        let map = event(Operation::Create, MAPS, "a", MAP);
        let missing = world.folder.path().join("none").display().to_string();
        let error = world
            .sink(&missing)
            .deliver(std::slice::from_ref(&map))
            .await
            .unwrap_err();
        assert!(error.text.contains(&missing) && !error.lost, "{error}");
        // After the branch is deleted, the sink needs all objects again.
        let url = world.repository().display().to_string();
        let mut sink = world.sink(&url);
        sink.deliver(std::slice::from_ref(&map)).await.unwrap();
        git(
            &world.repository(),
            &["update-ref", "-d", "refs/heads/main"],
        );
        let other = event(Operation::Create, MAPS, "b", MAP);
        let error = sink
            .deliver(std::slice::from_ref(&other))
            .await
            .unwrap_err();
        assert!(error.lost, "{error}");
        let all = [map, other];
        sink.deliver(&all).await.unwrap();
        assert_eq!(world.files().len(), 2);
        // The same holds if it is deleted while the agent is down.
        drop(sink);
        git(
            &world.repository(),
            &["update-ref", "-d", "refs/heads/main"],
        );
        let mut sink = world.sinks(&url).create("c1", true);
        assert!(sink.deliver(&all[..1]).await.unwrap_err().lost);
        sink.deliver(&all).await.unwrap();
        assert_eq!(world.files().len(), 2);
    }

    #[tokio::test]
    async fn a_folder_outside_the_repository_is_refused() {
        let world = GitFixture::new();
        let config = Config::new(
            world.repository().display().to_string(),
            "main",
            world.folder.path().join("work"),
        );
        let branches = Branches::default();
        let sinks = GitSinks::new(config, "../{cluster}", None, branches, Duration::ZERO);
        let map = event(Operation::Create, MAPS, "a", MAP);
        let error = sinks.create("c1", false).deliver(&[map]).await.unwrap_err();
        assert!(error.text.contains("../c1"), "{error}");
    }
}
