//! Reads, orders and renders all applications of a command.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use kube::api::{Api, ListParams};
use kube::core::ObjectMeta;
use muster_api::set::ManifestWorkReplicaSet;
use muster_ctl::access::Access;
use muster_ctl::error::CommandError;
use muster_ctl::fetch;
use muster_ctl::input::APPLICATION_FILE;
use muster_ctl::target::Target;
use muster_fleet::replicaset::{depends_on, qualified};
use muster_yaml::documents::Document;

use super::application::Application;
use super::errors::all_or_errors;
use super::founders::Founders;
use super::order::after_dependencies;
use super::pruning::Stale;
use super::{folders, renderers};
use crate::cli::client::proposal::{FileArgs, SetFlags, executor_namespace};

/// The applications in the folders that `-f` names.
#[derive(Debug)]
pub(crate) struct Tree {
    pub(super) applications: Vec<Application>,
    /// The real paths of those folders.
    within: Vec<PathBuf>,
}

/// An application with its manifests.
pub(crate) struct Rendered {
    pub(crate) target: Target,
    pub(crate) folder: String,
    pub(crate) documents: Vec<Document>,
    pub(crate) flags: SetFlags,
    /// The positions of the applications that it depends on, which are all before its own.
    pub(crate) needs: Vec<usize>,
}

/// All that a command does with a tree.
pub(crate) struct Loaded {
    pub(crate) applications: Vec<Rendered>,
    /// Each comes before those that it depends on.
    pub(crate) stale: Stale,
}

impl Tree {
    /// Reads the files of the applications, without their manifests. `given` are the flags of the command.
    pub(crate) fn read(files: &FileArgs, given: &SetFlags) -> Result<Self, CommandError> {
        if *given != given.orders() || files.recursive {
            return Err(CommandError::usage(
                "without the name of a set, the flags that describe it belong in its muster.yaml",
            ));
        }
        let (mut found, mut within) = (BTreeMap::new(), Vec::new());
        for path in &files.files {
            let folder = if path.ends_with(APPLICATION_FILE) {
                path.with_file_name(".")
            } else {
                path.clone()
            };
            let own = folder
                .is_dir()
                .then(|| folders::find(&folders::normalized(&folder)?));
            let own = own.transpose()?.unwrap_or_default();
            if own.is_empty() {
                return Err(CommandError::usage(format_args!(
                    "{}: no muster.yaml found; to ship plain manifests, give the name of a set",
                    path.display()
                )));
            }
            found.extend(own);
            within.push(folder.canonicalize().map_err(CommandError::usage)?);
        }
        let read = |(folder, entries)| Application::new(folder, &entries);
        let mut applications = all_or_errors(found.into_iter().map(read).collect())?;
        if given.replaces_secrets() && applications.len() > 1 {
            return Err(CommandError::usage(
                "--replace-secret needs the folder of one application",
            ));
        }
        for application in &mut applications {
            application.keys.flags.add_orders(given);
        }
        Ok(Self {
            applications,
            within,
        })
    }

    /// Returns the applications, each after those that it depends on.
    pub(super) fn ordered(&self, home: &str) -> Result<Vec<&Application>, CommandError> {
        let all = &self.applications;
        let mut positions = BTreeMap::new();
        for (at, application) in all.iter().enumerate() {
            let (namespace, name) = application.id(home);
            if let Some(other) = positions.insert((namespace.to_owned(), name.to_owned()), at) {
                let other = all[other].folder.display();
                return Err(application.failed(&CommandError::usage(format_args!(
                    "{other} is mwrs {namespace}/{name} too; give one another name or namespace"
                ))));
            }
        }
        let known = |it: &Application| {
            it.needs(home)
                .iter()
                .filter_map(|it| positions.get(it).copied())
                .collect::<Vec<_>>()
        };
        let order =
            after_dependencies(&all.iter().map(known).collect::<Vec<_>>()).map_err(|left| {
                let folders = left.iter().map(|it| all[*it].folder.display().to_string());
                let folders = folders.collect::<Vec<_>>().join(", ");
                CommandError::usage(format_args!("depends-on: a cycle among {folders}"))
            })?;
        Ok(order.into_iter().map(|it| &all[it]).collect())
    }

    /// Returns the applications in order, with their manifests. `executors` has the namespace of each
    /// team's executor, by that of its sets.
    pub(crate) fn render(
        &self,
        home: &str,
        executors: &BTreeMap<&str, Option<String>>,
    ) -> Result<Vec<(&Application, Vec<Document>)>, CommandError> {
        let (all, next) = (self.ordered(home)?, AtomicUsize::new(0));
        let render_next = || {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let application = *all.get(at)?;
            let executor = executors
                .get(application.id(home).0)
                .and_then(Option::as_deref);
            let namespace = application
                .keys
                .flags
                .target_namespace
                .as_deref()
                .or(executor);
            let documents = renderers::render(application, namespace.unwrap_or("default"));
            Some((
                at,
                documents
                    .map(|it| (application, it))
                    .map_err(|it| application.failed(&it)),
            ))
        };
        let results: BTreeMap<_, _> = std::thread::scope(|scope| {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            let worker = |_| scope.spawn(|| std::iter::from_fn(render_next).collect::<Vec<_>>());
            let workers: Vec<_> = (0..cores.min(all.len())).map(worker).collect();
            let ended = workers.into_iter().map(std::thread::ScopedJoinHandle::join);
            (ended.flat_map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))))
                .collect()
        });
        all_or_errors(results.into_values().collect())
    }

    /// Returns those of the `stored` sets that `--prune` deletes.
    pub(crate) fn stale(&self, home: &str, stored: &[ObjectMeta]) -> Result<Stale, CommandError> {
        Stale::find(&self.applications, &self.within, home, stored)
    }

    pub(crate) fn founders(&self, home: &str, stored: &[ObjectMeta]) -> Founders {
        Founders::find(&self.applications, home, stored)
    }

    /// Renders the applications, and compares the tree with the hub.
    pub(crate) async fn load(&self, access: &Access, prunes: bool) -> Result<Loaded, CommandError> {
        let home = &*access.namespace;
        let mut executors = BTreeMap::new();
        for (namespace, name) in self.applications.iter().map(|it| it.id(home)) {
            if !executors.contains_key(namespace) {
                let target = Target::new(&access.client, namespace, name);
                executors.insert(namespace, executor_namespace(&target).await);
            }
        }
        let rendered = self.render(home, &executors)?;
        let (mut stale, mut stored, mut notes) = (Stale::default(), Vec::new(), Vec::new());
        if self.applications.iter().any(|it| it.root.is_some()) {
            let namespaces = executors.keys().copied().chain([home]).collect();
            stored = stored_sets(access, &namespaces, &mut notes).await?;
        }
        let founders = self.founders(home, &stored);
        if prunes {
            notes.into_iter().for_each(muster_ctl::print::note);
            stale = self.stale(home, &stored)?;
            order_deletions(access, &mut stale).await?;
        }
        let ids: Vec<_> = rendered.iter().map(|it| it.0.id(home)).collect();
        let mut applications = Vec::new();
        for (application, documents) in rendered {
            let mut needs = Vec::new();
            for (namespace, name) in application.needs(home) {
                if let Some(at) = ids.iter().position(|it| *it == (&*namespace, &*name)) {
                    needs.push(at);
                } else {
                    let target = Target::new(&access.client, &namespace, &name);
                    (check_dependency(&target, &stale).await)
                        .map_err(|it| application.failed(&it))?;
                }
            }
            let (namespace, name) = application.id(home);
            applications.push(Rendered {
                target: Target::new(&access.client, namespace, name),
                folder: application.folder.display().to_string(),
                documents,
                flags: application.flags(home, &founders),
                needs,
            });
        }
        Ok(Loaded {
            applications,
            stale,
        })
    }
}

/// Fails if an application would wait forever for a set that is not among the folders.
async fn check_dependency(target: &Target, stale: &Stale) -> Result<(), CommandError> {
    let mut pruned = stale.sets.iter();
    let is_pruned =
        pruned.any(|it| it.namespace == target.access.namespace && it.name == target.name);
    let found = fetch::get(&target.sets(), &target.name).await;
    let problem = match fetch::optional(found, &target.to_string(), &mut Vec::new())? {
        _ if is_pruned => "--prune would delete",
        Some(None) => "is neither among these folders nor on the hub",
        Some(Some(_)) | None => return Ok(()),
    };
    Err(CommandError::usage(format_args!(
        "it depends on {target}, which {problem}"
    )))
}

/// Lists the sets of all namespaces, or else of those among `namespaces` that the user may list.
async fn stored_sets(
    access: &Access,
    namespaces: &BTreeSet<&str>,
    notes: &mut Vec<String>,
) -> Result<Vec<ObjectMeta>, CommandError> {
    let list = async |api: Api<ManifestWorkReplicaSet>, notes: &mut Vec<String>| {
        let listed = api.list_metadata(&ListParams::default()).await;
        let listed = fetch::optional(listed, "the sets that --prune may delete", notes)?;
        Ok::<_, CommandError>(
            listed.map(|all| all.into_iter().map(|it| it.metadata).collect::<Vec<_>>()),
        )
    };
    if let Some(all) = list(Api::all(access.client.clone()), &mut Vec::new()).await? {
        return Ok(all);
    }
    let mut all = Vec::new();
    for namespace in namespaces {
        let api = Api::namespaced(access.client.clone(), namespace);
        all.extend(list(api, notes).await?.into_iter().flatten());
    }
    Ok(all)
}

/// Puts each set before those that it depends on.
async fn order_deletions(access: &Access, stale: &mut Stale) -> Result<(), CommandError> {
    let mut needs = Vec::new();
    for set in &stale.sets {
        let stored = Target::new(&access.client, &set.namespace, &set.name)
            .get()
            .await?;
        let position = |entry: &String| {
            let mut all = stale.sets.iter();
            all.position(|it| (&*it.namespace, &*it.name) == qualified(&set.namespace, entry))
        };
        needs.push(depends_on(&stored).iter().filter_map(position).collect());
    }
    // The sets of a cycle do not wait for each other.
    if let Ok(order) = after_dependencies(&needs) {
        stale.sets = order
            .iter()
            .rev()
            .map(|it| stale.sets[*it].clone())
            .collect();
    }
    Ok(())
}
