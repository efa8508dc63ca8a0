//! The set that the files and flags of `muster apply` or `muster diff` describe.

mod earlier_values;
mod flags;
mod keys;
mod origin;
mod secrets;
pub(super) mod write;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::Api;
use kube::{Resource, ResourceExt};
use muster_api::constants::EXECUTOR_LABEL;
use muster_api::placement::Placement;
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::application::{Bundle, EarlierValues, Objects, runs_hooks, target_namespace};
use muster_fleet::blueprint::Shrinkage;
use muster_fleet::release::Releases;
use muster_fleet::replicaset::{Choices, ConfigError, SetConfig};
use muster_yaml::documents::Document;
use serde::de::DeserializeOwned;

use self::earlier_values::earlier_values;
pub(super) use self::flags::{FileArgs, SetFlags};
use self::keys::KeysAtRisk;
pub(super) use self::origin::Origin;
use self::origin::TREE_ANNOTATION;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::target::Target;
use muster_ctl::{fetch, input, print};

/// The objects for the hub, and the set that they replace.
pub(super) struct Proposal {
    pub(super) objects: Objects,
    pub(super) existing: Option<ManifestWorkReplicaSet>,
    /// The number of manifests.
    pub(super) size: usize,
    /// The Secrets whose values data may need.
    pub(super) keys: KeysAtRisk,
    /// Whether the command has `--take-over`.
    pub(super) takes_over: bool,
    /// Why the set is changed.
    pub(super) message: Option<String>,
    /// Whether the hub has it as it is. [`write::check`] finds that out.
    pub(super) is_stored: bool,
}

impl FileArgs {
    pub(super) fn read(&self) -> Result<Vec<Document>, CommandError> {
        input::read(&self.files, self.recursive).map_err(CommandError::usage)
    }

    /// Returns the paths, for a message.
    pub(super) fn names(&self) -> String {
        let names: Vec<_> = self.files.iter().map(|it| input::name(it)).collect();
        names.join(", ")
    }
}

/// Returns the set of this name, if the input has the objects of a hub instead of manifests.
pub(super) fn find_set<'a>(
    documents: &'a [Document],
    namespace: &str,
    name: &str,
) -> Option<&'a Document> {
    of_kind::<ManifestWorkReplicaSet>(documents, namespace).find(|it| it.name() == name)
}

fn of_kind<'a, K: Resource<DynamicType = ()>>(
    documents: &'a [Document],
    namespace: &str,
) -> impl Iterator<Item = &'a Document> {
    let all = documents.iter().filter(|it| it.kind() == K::kind(&()));
    all.filter(move |it| it.namespace().is_none_or(|it| it == namespace))
}

fn typed<K: DeserializeOwned>(document: &Document) -> Result<K, CommandError> {
    // Manifests are kept as text, which only a parser of text can provide.
    serde_json::from_str(&document.object.to_string()).map_err(|error| match document.kind() {
        "Secret" => CommandError::usage(format_args!("{document}: it is not a valid Secret")),
        _ => CommandError::usage(format_args!("{document}: {error}")),
    })
}

/// Returns a set from the input, with the placements, parts and Secrets that are next to it.
pub(super) fn of_set(
    set: &Document,
    documents: &[Document],
    namespace: &str,
) -> Result<Objects, CommandError> {
    fn all<K>(documents: &[Document], namespace: &str) -> Result<Vec<K>, CommandError>
    where
        K: Resource<DynamicType = ()> + DeserializeOwned,
    {
        of_kind::<K>(documents, namespace).map(typed).collect()
    }
    Ok(Objects {
        set: typed(set)?,
        placements: all(documents, namespace)?,
        parts: all(documents, namespace)?,
        secrets: all(documents, namespace)?,
    })
}

/// Returns the placement that a set uses and owns, or else the one with the set's name.
async fn own_placement(
    target: &Target,
    set: Option<&ManifestWorkReplicaSet>,
) -> Result<Option<Placement>, CommandError> {
    let read = async |name: &str| {
        let found = fetch::get(&target.api::<Placement>(), name).await;
        found.map_err(failed_to(format!("read placement {name}")))
    };
    if let Some(set) = set {
        for reference in &set.spec.placement_refs {
            let found = read(&reference.name).await?;
            if found.as_ref().is_some_and(|it| Objects::owns(set, it)) {
                return Ok(found);
            }
        }
    }
    read(&Objects::placement_name(&target.name)).await
}

/// Returns the namespace of the executor, if the set is a team's.
pub(super) async fn executor_namespace(target: &Target) -> Option<String> {
    let namespaces = Api::<Namespace>::all(target.access.client.clone());
    let own = namespaces
        .get_metadata(&target.access.namespace)
        .await
        .ok()?;
    let executor = own.labels().get(EXECUTOR_LABEL)?;
    executor.split('.').next().map(str::to_owned)
}

/// Notes the tree of a set. Two trees would undo each other's changes, and prune each other's sets.
fn claim(set: &mut ManifestWorkReplicaSet, origin: Option<&Origin>) -> Result<(), CommandError> {
    let stored = Origin::read(&set.metadata);
    let other = stored
        .as_ref()
        .filter(|it| origin.is_none_or(|own| own.name != it.name));
    if let Some(Origin { name: tree, .. }) = other {
        let (namespace, name) = (set.namespace().unwrap_or_default(), set.name_any());
        return Err(CommandError::Refused(format!(
            "mwrs {namespace}/{name}: it belongs to the tree {tree}; to move it, run kubectl annotate \
             mwrs {name} -n {namespace} {TREE_ANNOTATION}-"
        )));
    }
    let mut origin = origin.cloned();
    if let Some((own, stored)) = origin.as_mut().zip(stored) {
        own.founder = stored.founder;
    }
    let annotation = origin.map(|it| (TREE_ANNOTATION.to_owned(), it.to_string()));
    set.annotations_mut().extend(annotation);
    Ok(())
}

/// Compiles a new set with its parts, as the hub does once it has read them. Admission sees only the set.
fn compile(objects: &Objects) -> Result<(), ConfigError> {
    let config = SetConfig::of(&objects.set)?;
    let contents = objects.parts.iter().map(|it| it.data.0.clone());
    config.blueprint.with_parts(contents.collect())?;
    Ok(())
}

impl Proposal {
    /// Says so if the hub would hold the change, because it drops workloads or data.
    pub(super) fn announce_brake(&self) {
        self.shrinkage().into_iter().for_each(print::note);
    }

    /// Returns why the brake would hold the change.
    pub(super) fn shrinkage(&self) -> Option<Shrinkage> {
        let annotations = (self.existing.as_ref()).and_then(|it| it.metadata.annotations.as_ref());
        let record = Releases::read(annotations).filter(|it| Choices::of_release(it).has_brake);
        record?.shrinkage(&self.objects.essentials())
    }

    /// Makes the manifests the next version of the set on the hub, which need not exist.
    pub(super) async fn read(
        target: &Target,
        documents: Vec<Document>,
        flags: &SetFlags,
        reads_secrets: bool,
    ) -> Result<Self, CommandError> {
        let existing = fetch::get(&target.sets(), &target.name).await;
        let existing = existing.map_err(|source| target.failed("read", source))?;
        let placement = own_placement(target, existing.as_ref()).await?;
        let home = executor_namespace(target).await;
        let mut earlier = EarlierValues::default();
        if let Some(set) = &existing {
            earlier = Box::pin(earlier_values(target, set, &documents, reads_secrets)).await?;
            earlier.are_doubtful = reads_secrets && target.is_held(set).await;
        }
        let mut proposal = Self::new(
            (&target.access.namespace, &target.name),
            existing,
            placement,
            documents,
            flags,
            home.as_deref(),
            &earlier,
        )?;
        if reads_secrets {
            proposal.name_secrets(target).await?;
        } else {
            proposal.assume_same_secrets();
        }
        if let Some(stored) = &proposal.existing {
            proposal.objects.keep_stored_forms(stored);
        }
        Ok(proposal)
    }

    /// Like [`Self::read`], with the set and its placement as given. `home` is the
    /// namespace of its executor.
    pub(super) fn new(
        (namespace, name): (&str, &str),
        existing: Option<ManifestWorkReplicaSet>,
        placement: Option<Placement>,
        documents: Vec<Document>,
        flags: &SetFlags,
        home: Option<&str>,
        earlier: &EarlierValues,
    ) -> Result<Self, CommandError> {
        if let Some(set) = find_set(&documents, namespace, name) {
            return Err(CommandError::usage(format_args!(
                "{set}: this is the set itself, not its manifests; use kubectl apply"
            )));
        }
        let mut set = existing.clone().unwrap_or_default();
        set.metadata.namespace = Some(namespace.to_owned());
        set.metadata.name = Some(name.to_owned());
        if flags.is_complete {
            claim(&mut set, flags.origin.as_ref())?;
        }
        let target = flags.target_namespace.as_deref();
        let target = target
            .or(target_namespace(&set).filter(|_| !flags.is_complete))
            .or(home)
            .unwrap_or("default");
        let mut bundle = Bundle::new(documents, target).map_err(CommandError::usage)?;
        if flags.no_create_namespace || home == Some(target) {
            bundle.omit_namespace();
        }
        if !runs_hooks(&set) {
            bundle.omit_later_hooks();
        }
        for hook in &bundle.left_out {
            print::note(format_args!("left out the Helm hook {hook}"));
        }
        bundle.warnings.iter().for_each(print::note);
        let keys = KeysAtRisk::find(&mut bundle, &mut set, flags, earlier)?;
        let objects = Objects::new(set, placement, &bundle, &flags.changes());
        let objects = objects.map_err(CommandError::usage)?;
        compile(&objects)
            .map_err(|error| CommandError::Refused(format!("mwrs {namespace}/{name}: {error}")))?;
        if objects.set.spec.options.substitute.is_none()
            && let Some(object) = bundle.first_with_variable()
        {
            print::note(format_args!(
                "{object}: its ${{cluster.…}} is shipped as text; --substitute replaces variables"
            ));
        }
        Ok(Self {
            objects,
            existing,
            size: bundle.objects(),
            keys,
            takes_over: flags.changes().take_over,
            message: None,
            is_stored: false,
        })
    }

    /// Returns the names of the placements that the set newly refers to and does not bring along.
    pub(super) fn new_references(&self) -> impl Iterator<Item = &String> {
        let all = self.objects.set.spec.placement_refs.iter();
        all.map(|it| &it.name).filter(|name| {
            let mut old = self.existing.iter().flat_map(|it| &it.spec.placement_refs);
            let mut own = self.objects.placements.iter();
            !old.any(|it| it.name == **name) && !own.any(|it| it.name_any() == **name)
        })
    }
}
