//! The objects on the hub that stand for an application.

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use muster_api::constants::{
    FAILED_ANNOTATION, MANAGED_CLUSTER_TAINT_UNAVAILABLE, MANAGED_CLUSTER_TAINT_UNREACHABLE,
    PART_OF_LABEL,
};
use muster_api::placement::Placement;
use muster_api::replicaset::{CascadeDeletionPolicy, LocalPlacementReference};
use muster_api::rollout::{RolloutStrategy, RolloutType};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set::SetOptions;
use muster_api::set_options::{ANNOTATION_PREFIX, AdoptionPolicy, Hooks};
use muster_api::work::{Manifest, ManifestConfigOption, ManifestWorkSpec};
use muster_contract::annotations::{CONSENT_ANNOTATION, UNDO_ANNOTATION};
use muster_contract::consent::key_of;
use muster_contract::extensions::ARGO_OPTIONS;
use serde_json::{Value, from_value, json};

use super::bundle::Bundle;
use super::changes::{Changes, Clusters, Edit, Turns};
use super::error::ApplicationError;
use super::groups::{self, stage_names};
use super::secrets::{Extraction, digest};
use super::split::split;
use crate::blueprint::{Essentials, forced_apply};
use crate::release::{Releases, UndoOrder};
use crate::replicaset::{
    Choices, TAKE_OVER_OF_ANNOTATION, TARGET_NAMESPACE_ANNOTATION, check_part_names, owner_label,
    placement_label, qualified, takeover_scope,
};
use crate::rollout::{Gates, SizedStages, Strategy};

/// Label on the Placement that a set owns: the set, in the format of the owner label of works.
pub const PLACEMENT_OF_LABEL: &str = "muster.dev/placement-of";
/// Label on the parts, Secrets and placements that `muster apply` writes before their set. The hub
/// deletes those that no set uses.
pub const STAGED_LABEL: &str = "muster.dev/staged";
/// The group of an entry in `manifestConfigs` that matches no object. See [`Objects::annotate`].
const DIGEST_GROUP: &str = "parts.muster.dev";

/// Returns the value of [`TAKE_OVER_OF_ANNOTATION`]. A name that follows a label could reach any object.
fn scope_of_takeover(
    bundle: &Bundle,
    template: &ManifestWorkSpec,
    options: &SetOptions,
) -> Result<String, ApplicationError> {
    let has_open_name = |it: &Value| key_of(it).replace("${cluster.name}", "").contains("${");
    if options.substitute.is_some() && bundle.all().any(has_open_name) {
        return Err(ApplicationError::Flags(
            "--take-over needs fixed names, and that of an object follows a cluster's labels or claims",
        ));
    }
    Ok(takeover_scope(&serde_json::to_value(template)?, options))
}

/// Returns the target namespace of the last `muster apply`.
pub fn target_namespace(set: &ManifestWorkReplicaSet) -> Option<&str> {
    let namespace = set.annotations().get(TARGET_NAMESPACE_ANNOTATION);
    namespace.map(String::as_str)
}

/// Returns whether a set has `hooks: Helm` after an apply.
pub fn runs_hooks(set: &ManifestWorkReplicaSet) -> bool {
    let options = (set.spec.options.clone()).with_annotations(set.metadata.annotations.as_ref());
    let own = options.ok().and_then(|it| it.hooks);
    own.map_or_else(|| target_namespace(set).is_none(), |it| it == Hooks::Helm)
}

/// A set, and what has to exist before it.
#[derive(Debug, Clone)]
pub struct Objects {
    /// The set's own placements. One that exists is never changed.
    pub placements: Vec<Placement>,
    /// The manifests that are not in the template.
    pub parts: Vec<ControllerRevision>,
    /// The Secrets that the set refers to.
    pub secrets: Vec<Secret>,
    /// The set.
    pub set: ManifestWorkReplicaSet,
}

/// A set whose other objects are on the hub.
impl From<ManifestWorkReplicaSet> for Objects {
    fn from(set: ManifestWorkReplicaSet) -> Self {
        Self {
            placements: Vec::new(),
            parts: Vec::new(),
            secrets: Vec::new(),
            set,
        }
    }
}

impl Objects {
    /// Returns the name of the first placement that `-l` writes for a set.
    pub fn placement_name(set: &str) -> String {
        placement_label(set)
    }

    /// Returns whether `-l` has written a placement for a set.
    pub fn owns(set: &ManifestWorkReplicaSet, placement: &Placement) -> bool {
        placement.labels().get(PLACEMENT_OF_LABEL) == Some(&owner(set))
    }

    /// Gives `set` the manifests and the changes. A new set has only its name and namespace.
    /// `placement` is the one that it uses and [owns](Self::owns), or else the existing one with
    /// [that name](Self::placement_name).
    ///
    /// # Errors
    ///
    /// Fails if the manifests exceed a limit, or the changes are incomplete or invalid.
    pub fn new(
        mut set: ManifestWorkReplicaSet,
        placement: Option<Placement>,
        bundle: &Bundle,
        changes: &Changes,
    ) -> Result<Self, ApplicationError> {
        let earlier_namespace = target_namespace(&set).map(str::to_owned);
        // These are about the change before this one.
        for key in [CONSENT_ANNOTATION, TAKE_OVER_OF_ANNOTATION] {
            set.annotations_mut().remove(key);
        }
        // So is an undo, unless the hub has yet to start it.
        let annotations = set.metadata.annotations.as_ref();
        let undo = UndoOrder::read(annotations).zip(Releases::read(annotations));
        if undo.is_none_or(|(order, record)| order.from != record.current.number) {
            set.annotations_mut().remove(UNDO_ANNOTATION);
        }
        let mut options = std::mem::take(&mut set.spec.options)
            .with_annotations(set.metadata.annotations.as_ref())?;
        for field in fields(&options).keys() {
            set.annotations_mut()
                .remove(&format!("{ANNOTATION_PREFIX}{field}"));
        }
        if earlier_namespace.is_none() {
            Choices::SAFE.fill(&mut options, None);
            options.update_strategy.get_or_insert_with(forced_apply);
            let brake = options.mass_removal.take();
            options.mass_removal = brake.or(from_value(json!({"requireApproval": true}))?);
            set.spec.cascade_deletion_policy = CascadeDeletionPolicy::Foreground;
        }
        if changes.is_complete {
            reset(&mut options);
        }
        // The flag is the answer to a refusal, so the release that has met it gets another try.
        if changes.take_over && options.take_over.is_none() {
            set.annotations_mut().remove(FAILED_ANNOTATION);
        }
        change_options(&mut options, changes)?;
        let (namespace, name) = (set.namespace().unwrap_or_default(), set.name_any());
        let mut needs = options.depends_on.iter().flatten();
        if needs.any(|it| qualified(&namespace, it) == (&*namespace, &*name)) {
            return Err(ApplicationError::Flags("a set cannot depend on itself"));
        }

        let earlier = placement.as_ref().map(ResourceExt::name_any);
        let placement = own_placement(&set, placement, changes)?;
        if let Some((earlier, new)) = earlier.zip(placement.as_ref()) {
            rename_placement(&mut set, &mut options, &earlier, &new.name_any());
        }
        set.spec.placement_refs = references(&set, &options, placement.as_ref(), changes)?;
        check_gates(&options, &set.spec.placement_refs)?;
        if let (Some(own), [reference]) = (&placement, &set.spec.placement_refs[..]) {
            check_groups(&options, own, &reference.rollout_strategy)?;
        }

        let owner = owner(&set);
        let namespace = set.namespace();
        let template = &mut set.spec.manifest_work_template;
        template.workload.manifests.clear();
        configure(template, bundle, earlier_namespace.as_deref())?;
        let mut works = split(
            bundle,
            serde_json::to_vec(template)?.len(),
            changes.part_objects,
        )?;
        let mut extraction = Extraction {
            set: &name,
            namespace: namespace.as_deref(),
            owner: &owner,
            options: &options,
            references: Vec::new(),
            secrets: Vec::new(),
        };
        works
            .iter_mut()
            .flatten()
            .try_for_each(|it| extraction.add(it))?;
        let Extraction {
            references,
            secrets,
            ..
        } = extraction;
        options.secret_refs = (!references.is_empty()).then_some(references);
        let mut works = works.into_iter();
        template.workload.manifests = works.next().unwrap_or_default();
        let parts = works.map(|manifests| part(&name, namespace.as_deref(), &owner, &manifests));
        let parts: Vec<_> = parts.collect::<Result<_, _>>()?;
        check_part_names(&name, parts.len())?;
        options.parts =
            (!parts.is_empty()).then(|| parts.iter().map(ResourceExt::name_any).collect());
        if changes.take_over {
            let scope = scope_of_takeover(bundle, template, &options)?;
            (set.annotations_mut()).insert(TAKE_OVER_OF_ANNOTATION.to_owned(), scope);
        }
        set.spec.options = options;
        set.annotations_mut().insert(
            TARGET_NAMESPACE_ANNOTATION.to_owned(),
            bundle.namespace.clone(),
        );
        Ok(Self {
            placements: Vec::from_iter(placement),
            parts,
            secrets,
            set,
        })
    }

    /// Returns the workloads and the data of the set.
    pub fn essentials(&self) -> Essentials {
        let own = &self.set.spec.manifest_work_template.workload.manifests;
        let parts = (self.parts.iter()).filter_map(|it| it.data.0["manifests"].as_array());
        let own = own.iter().filter_map(|it| it.to_value().ok());
        Essentials::of(own.chain(parts.flatten().cloned()))
    }

    /// Keeps the manifests of the `stored` set that differ from the new ones only in empty labels or
    /// annotations. A hub on Kubernetes drops those, so they are no change.
    pub fn keep_stored_forms(&mut self, stored: &ManifestWorkReplicaSet) {
        let plain = |manifest: &Manifest| {
            let mut value: Value = serde_json::from_str(manifest.as_json()).ok()?;
            let is_empty = |it: &Value| it.is_null() || *it == json!({});
            (value.get_mut("metadata")?.as_object_mut()?).retain(|_, it| !is_empty(it));
            Some(value)
        };
        let new = &mut self.set.spec.manifest_work_template.workload.manifests;
        let old = &stored.spec.manifest_work_template.workload.manifests;
        for (new, old) in new.iter_mut().zip(old) {
            if new.as_json() != old.as_json() && plain(new).is_some_and(|it| Some(it) == plain(old))
            {
                new.clone_from(old);
            }
        }
    }

    /// Gives the Secret at a position of [`Self::secrets`] another name. Call it before
    /// [`Self::annotate`].
    pub fn rename_secret(&mut self, index: usize, name: &str) {
        let old = self.secrets[index].metadata.name.replace(name.to_owned());
        for reference in self.set.spec.options.secret_refs.iter_mut().flatten() {
            if Some(&reference.name) == old.as_ref() {
                name.clone_into(&mut reference.name);
            }
        }
    }

    /// Turns the options that `kept` lacks into annotations, for a CRD that prunes them.
    ///
    /// # Errors
    ///
    /// Fails if the options cannot be encoded.
    pub fn annotate(&mut self, kept: &SetOptions) -> Result<(), ApplicationError> {
        let (mut all, kept) = (fields(&self.set.spec.options), fields(kept));
        for (field, value) in all.iter().filter(|(field, _)| !kept.contains_key(*field)) {
            let text = annotation_text(value);
            if field == "parts" || field == "secretRefs" {
                // An annotation does not count as a new generation, so the status of the previous
                // parts would pass for that of these.
                let entry = json!({"resourceIdentifier":
                    {"group": DIGEST_GROUP, "resource": "digests", "name": digest(&text)}});
                let template = &mut self.set.spec.manifest_work_template;
                template.manifest_configs.push(from_value(entry)?);
            }
            self.set
                .annotations_mut()
                .insert(format!("{ANNOTATION_PREFIX}{field}"), text);
        }
        all.retain(|field, _| kept.contains_key(field));
        self.set.spec.options = from_value(all.into())?;
        Ok(())
    }

    /// Prepares the objects for Flux and Argo CD. A rollback needs the parts of earlier versions, so
    /// only the hub may remove them. Client-side apply cannot record objects of this size.
    pub fn prepare_for_git_ops(&mut self) {
        let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
        for part in &mut self.parts {
            let options = [
                ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
                ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
                (ARGO_OPTIONS, "Prune=false,ServerSideApply=true"),
            ];
            part.annotations_mut().extend(options.map(owned));
        }
        let entry = owned((ARGO_OPTIONS, "ServerSideApply=true"));
        self.set.annotations_mut().extend([entry]);
    }
}

/// Gives the options that have a flag their defaults.
fn reset(options: &mut SetOptions) {
    (
        options.protect_data,
        options.substitute,
        options.growing_waves,
    ) = (None, None, None);
    (options.overrides, options.gates) = (None, None);
    (options.depends_on, options.sized_stages) = (None, None);
    let mut defaults = SetOptions::default();
    Choices::SAFE.fill(&mut defaults, None);
    (options.on_failure, options.offline_policy) = (defaults.on_failure, defaults.offline_policy);
}

fn change_options(options: &mut SetOptions, changes: &Changes) -> Result<(), ApplicationError> {
    options.protect_data = changes.protect_data.or(options.protect_data).or(Some(true));
    // A takeover is for the objects of one apply, not for those of a later slip.
    options.take_over = changes.take_over.then_some(true);
    if changes.adopts {
        options
            .adoption_policy
            .get_or_insert(AdoptionPolicy::Always);
    }
    changes.on_failure.apply(&mut options.on_failure);
    options.offline_policy = (changes.offline_policy.clone()).or(options.offline_policy.take());
    options.substitute = (changes.substitute.or(options.substitute)).filter(|it| *it);
    options.growing_waves = match changes.strategy {
        Some(Turns::Of(RolloutType::All)) => Some(false),
        Some(Turns::Growing) => Some(true),
        _ => options.growing_waves.or(Some(true)),
    };
    changes.overrides.apply(&mut options.overrides);
    changes.gates.apply(&mut options.gates);
    changes.depends_on.apply(&mut options.depends_on);
    groups::change_sized(options, changes);
    SizedStages::read(options.sized_stages.as_deref().unwrap_or_default())?;
    Ok(())
}

fn owner(set: &ManifestWorkReplicaSet) -> String {
    owner_label(&set.namespace().unwrap_or_default(), &set.name_any())
}

/// Returns the value of an option as that of its annotation.
pub(super) fn annotation_text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

pub(super) fn fields(options: &SetOptions) -> serde_json::Map<String, Value> {
    from_value(json!(options)).unwrap_or_default()
}

/// Replaces our entries of `manifestConfigs`. The user's come first, and so take precedence.
fn configure(
    template: &mut ManifestWorkSpec,
    bundle: &Bundle,
    earlier_namespace: Option<&str>,
) -> serde_json::Result<()> {
    // Applying the bare namespace would remove the labels that another set has given it.
    let create_only = |name: &str| {
        from_value::<ManifestConfigOption>(json!({"updateStrategy": {"type": "CreateOnly"},
            "resourceIdentifier": {"resource": "namespaces", "name": name}}))
    };
    let watched = ["deployments", "statefulsets", "daemonsets"].map(|resource| {
        from_value(json!({"feedbackRules": [{"type": "WellKnownStatus"}],
            "feedbackScrapeType": "Watch", "resourceIdentifier":
                {"group": "apps", "resource": resource, "namespace": "*", "name": "*"}}))
    });
    let added = bundle
        .adds_namespace
        .then(|| create_only(&bundle.namespace));
    let ours: Vec<_> = watched.into_iter().chain(added).collect::<Result<_, _>>()?;
    let earlier = earlier_namespace.map(create_only).transpose()?;
    template.manifest_configs.retain(|it| {
        !ours.contains(it)
            && earlier.as_ref() != Some(it)
            && it.resource_identifier.group != DIGEST_GROUP
    });
    template.manifest_configs.extend(ours);
    Ok(())
}

fn part(
    set: &str,
    namespace: Option<&str>,
    owner: &str,
    manifests: &[Manifest],
) -> serde_json::Result<ControllerRevision> {
    let content = serde_json::to_string(manifests)?;
    let stem = set.get(..200).unwrap_or(set).trim_end_matches(['.', '-']);
    let name = format!("{stem}-part-{}", digest(&format!("{set}\0{content}")));
    from_value(json!({
        "metadata": {"namespace": namespace, "name": name, "labels": {PART_OF_LABEL: owner}},
        "revision": 0,
        "data": {"manifests": serde_json::from_str::<Value>(&content)?},
    }))
}

/// Returns the set's own placement with the changes, if the set uses it. A changed one has a new
/// name, so that it has no effect until the set refers to it.
fn own_placement(
    set: &ManifestWorkReplicaSet,
    existing: Option<Placement>,
    changes: &Changes,
) -> Result<Option<Placement>, ApplicationError> {
    let (name, owner) = (Objects::placement_name(&set.name_any()), owner(set));
    let is_own = |it: &Placement| Objects::owns(set, it);
    let is_used = |own: &Placement| {
        let mut all = set.spec.placement_refs.iter();
        all.any(|it| it.name == own.name_any())
    };
    let starts_over = changes.is_complete || set.spec.placement_refs.is_empty();
    let selects = changes.has_own_selection() && (starts_over || changes.clusters.is_some());
    if starts_over && !selects && changes.clusters.is_none() {
        return Err(ApplicationError::NoClusters);
    }
    let mut spec = match &existing {
        Some(other) if selects && !is_own(other) => {
            return Err(ApplicationError::ForeignPlacement(name));
        }
        Some(own) if (selects || changes.clusters.is_none()) && is_used(own) && is_own(own) => {
            json!(own.spec)
        }
        // Without the tolerations, OCM's scheduler deselects a cluster that is offline.
        _ if selects => json!({"tolerations": [
            {"key": MANAGED_CLUSTER_TAINT_UNAVAILABLE, "operator": "Exists"},
            {"key": MANAGED_CLUSTER_TAINT_UNREACHABLE, "operator": "Exists"}]}),
        _ if changes.canary == Edit::Keep && changes.stages == Edit::Keep => return Ok(None),
        _ => {
            return Err(ApplicationError::Flags(
                "--canary and --stage need -l or --all-clusters; another placement has its own groups",
            ));
        }
    };
    if changes.is_complete {
        groups::reset(&mut spec);
    }
    if let Some(Clusters::Selector(selector)) = &changes.clusters {
        spec["predicates"] = json!([{"requiredClusterSelector": {"labelSelector": selector}}]);
    }
    groups::change(&mut spec, changes)?;
    let mut new = Placement::new(&name, from_value(spec)?);
    match existing {
        Some(same) if same.spec == new.spec => return Ok(Some(same)),
        // With the generation, a placement that was edited by hand never gets its name again.
        Some(_) => {
            let content =
                digest(&json!([set.uid(), set.metadata.generation, new.spec]).to_string());
            new.metadata.name = Some(placement_label(&format!("{name}-{}", &content[..8])));
        }
        None => {}
    }
    new.metadata.namespace = set.namespace();
    new.labels_mut()
        .insert(PLACEMENT_OF_LABEL.to_owned(), owner);
    Ok(Some(new))
}

/// Gives the strategy and the gates of a set's own placement to its successor. A gate can also call
/// that placement by its first name.
fn rename_placement(
    set: &mut ManifestWorkReplicaSet,
    options: &mut SetOptions,
    old: &str,
    new: &str,
) {
    let first = Objects::placement_name(&set.name_any());
    let references = &mut set.spec.placement_refs;
    let is_free = references.iter().all(|it| it.name != first);
    let gates = options
        .gates
        .iter_mut()
        .flatten()
        .flat_map(|it| &mut it.placement);
    for name in references.iter_mut().map(|it| &mut it.name).chain(gates) {
        if name == old || is_free && *name == first {
            new.clone_into(name);
        }
    }
}

fn references(
    set: &ManifestWorkReplicaSet,
    options: &SetOptions,
    own: Option<&Placement>,
    changes: &Changes,
) -> Result<Vec<LocalPlacementReference>, ApplicationError> {
    let old = Some(&set.spec.placement_refs[..]).filter(|_| !changes.is_complete);
    let old = old.unwrap_or_default();
    let names = match &changes.clusters {
        Some(Clusters::Placements(names)) => names.clone(),
        None if !old.is_empty() => old.iter().map(|it| it.name.clone()).collect(),
        _ => Vec::from_iter(own.map(ResourceExt::name_any)),
    };
    let reference = |name: String| {
        // Moving to another placement must not turn a careful rollout into one at once.
        let before = old.iter().find(|it| it.name == name).or(old.first());
        let before = before.map(|it| it.rollout_strategy.clone());
        let groups = own.filter(|it| it.name_any() == name);
        let groups = groups.map(|it| stage_names(it, options));
        let rollout_strategy = changes.strategy(before.unwrap_or_default(), groups.as_deref())?;
        Strategy::read(&rollout_strategy).map_err(Box::new)?;
        Ok(LocalPlacementReference {
            name,
            rollout_strategy,
        })
    };
    names.into_iter().map(reference).collect()
}

/// Refuses a gate whose group the set's own placement cannot have. The hub would wait for that group.
fn check_groups(
    options: &SetOptions,
    own: &Placement,
    strategy: &RolloutStrategy,
) -> Result<(), ApplicationError> {
    let is_possible = |group: &str| {
        group == "*"
            || group.parse::<u32>().is_ok()
            || group == "rest" && strategy.type_ != RolloutType::ProgressivePerGroup
            || stage_names(own, options).iter().any(|it| it == group)
    };
    let gates = options.gates.iter().flatten();
    let mut strategies = (own.spec.decision_strategy.iter()).flat_map(|it| &it.group_strategy);
    if gates.clone().any(|it| it.after.as_deref() == Some("*"))
        && options.sized_stages.is_none()
        && strategies.all(|it| {
            it.decision_groups.is_empty() && json!(it.clusters_per_decision_group) == "100%"
        })
    {
        return Err(ApplicationError::Flags(
            "a gate can hold nothing back while all clusters are in one group; add --canary or --stage, or remove the gates with --gate=",
        ));
    }
    let mut named = gates.flat_map(|it| it.before.iter().chain(&it.after));
    match named.find(|it| !is_possible(it)) {
        Some(group) => Err(ApplicationError::UnknownGroup(group.clone())),
        None => Ok(()),
    }
}

/// A gate after a group holds nothing back in a rollout that has one wave.
fn check_gates(
    options: &SetOptions,
    references: &[LocalPlacementReference],
) -> Result<(), ApplicationError> {
    let gates = options.gates.as_deref().unwrap_or_default();
    let names: Vec<_> = references.iter().map(|it| &*it.name).collect();
    Gates::read(gates, &names)?;
    let has_waves = |strategy: &RolloutStrategy| {
        let mut progressive = strategy.progressive.iter();
        strategy.type_ == RolloutType::ProgressivePerGroup
            || progressive.any(|it| !it.mandatory_decision_groups.is_empty())
    };
    if gates.iter().any(|it| it.after.is_some())
        && !references.iter().any(|it| has_waves(&it.rollout_strategy))
    {
        return Err(ApplicationError::Flags(
            "a gate after a group needs --canary, --stage or --strategy per-group; --gate= removes the gates",
        ));
    }
    Ok(())
}
