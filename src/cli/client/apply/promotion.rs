//! `muster apply --from`: reads what another set has shipped.

use std::collections::BTreeSet;

use clap::Args;
use k8s_openapi::api::core::v1::Secret;
use muster_api::set::ManifestWorkReplicaSet;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::names::{revision_number, set_name};
use muster_ctl::revisions::{StoredRevision, releases, revisions, running, whole_spec};
use muster_ctl::target::Target;
use muster_ctl::value_parsers::ValueError;
use muster_ctl::{fetch, print};
use muster_fleet::application::{Promotion, target_namespace};
use muster_fleet::blueprint::Variations;
use muster_fleet::release::State;
use muster_fleet::replicaset::{Verdict, progress_text, stored_variations};
use muster_yaml::documents::Document;
use serde_json::{Value, json};

use crate::cli::client::orphan::some_of;
use crate::cli::client::proposal::SetFlags;
use crate::cli::client::tree::all_or_errors;

#[derive(Debug, Args)]
pub(super) struct PromotionArgs {
    /// Ship the last complete release of this set, instead of files: NAME or NAMESPACE/NAME.
    #[arg(long, value_name = "SET", value_parser = source, requires = "name", conflicts_with_all = ["files", "output"])]
    from: Option<Source>,
    /// Ship this revision of that set.
    #[arg(long, value_name = "N", value_parser = revision_number, requires = "from")]
    from_revision: Option<u32>,
    /// Also copy the values of its Secrets. Otherwise this set keeps its own.
    #[arg(long, requires = "from")]
    copy_secrets: bool,
}

#[derive(Debug, Clone)]
struct Source {
    namespace: Option<String>,
    name: String,
}

fn source(text: &str) -> Result<Source, ValueError> {
    let (namespace, name) = text.split_once('/').unzip();
    Ok(Source {
        namespace: namespace.map(set_name).transpose()?,
        name: set_name(name.unwrap_or(text))?,
    })
}

/// The input that another set provides.
pub(super) struct Promoted {
    pub(super) documents: Vec<Document>,
    /// Names the revision.
    pub(super) origin: String,
}

impl PromotionArgs {
    /// Reads the revision that `--from` names, and gives `flags` what its manifests need.
    pub(super) async fn read(
        &self,
        target: &Target,
        flags: &mut SetFlags,
    ) -> Result<Option<Promoted>, CommandError> {
        let Some(Source { namespace, name }) = self.from.clone() else {
            return Ok(None);
        };
        let namespace = namespace.as_ref().unwrap_or(&target.access.namespace);
        let source = Target::new(&target.access.client, namespace, &name);
        let set = source.get().await?;
        let found = revisions(&source, &set).await?;
        let (number, (_, object)) = self.choose(&source, &set, &found)?;
        let origin = format!("revision {number} of {source}");
        let mut spec = Box::pin(whole_spec(&source, object, self.copy_secrets)).await?;
        let variations = stored_variations(object).unwrap_or_default();
        let mut secret_data = self.copy_secrets.then(Vec::new);
        if let Some(all) = &mut secret_data {
            for reference in &variations.secret_refs {
                let name =
                    (variations.secret_snapshots.get(&reference.name)).unwrap_or(&reference.name);
                let secret = source.api::<Secret>().get(name).await;
                all.push(json!(
                    secret
                        .map_err(failed_to(format!("read Secret {name}")))?
                        .data
                ));
            }
        }
        let existing = fetch::get(&target.sets(), &target.name).await;
        let existing = existing.map_err(|error| target.failed("read", error))?;
        let old = target_namespace(&set);
        let home = (flags.target_namespace.as_deref())
            .or(existing.as_ref().and_then(target_namespace))
            .or(old);
        let home = home.unwrap_or("default").to_owned();
        let mut keys = Ok(());
        if let Some(existing) = existing.as_ref().filter(|_| !self.copy_secrets) {
            let moved = (old, &*home);
            keys = Box::pin(refuse_missing_keys(
                (&source, &variations),
                (target, existing),
                moved,
            ))
            .await;
        }
        let manifests = match spec["manifestWorkTemplate"]["workload"]["manifests"].take() {
            Value::Array(all) => all,
            _ => Vec::new(),
        };
        let options = existing.map(|it| {
            it.spec
                .options
                .with_annotations(it.metadata.annotations.as_ref())
        });
        let own = options.map(|it| it.is_ok_and(|it| it.substitute == Some(true)));
        if variations.substitute && flags.substitute.is_none() {
            let has_variables = manifests.iter().any(|it| it.to_string().contains("${"))
                || self.copy_secrets
                    && variations
                        .secret_refs
                        .iter()
                        .any(|it| !it.variables.is_empty());
            if own == Some(false) && has_variables {
                return Err(target.refused(format_args!(
                    "{origin} has variables, and this set replaces none; pass --substitute, which then holds for its later applies too"
                )));
            }
            flags.substitute = own.is_none().then_some(true);
        }
        let promotion = Promotion {
            substitutes: flags.substitute.or(own) == Some(true),
            origin: origin.clone(),
            manifests,
            variations: &variations,
            secret_data,
            namespace: old,
        };
        let documents = promotion.documents(&home).map_err(CommandError::usage);
        let documents = all_or_errors(vec![documents, keys.map(|()| Vec::new())])?;
        let documents = documents.into_iter().flatten().collect();
        flags.target_namespace = Some(home);
        Ok(Some(Promoted { documents, origin }))
    }

    fn choose<'a>(
        &self,
        source: &Target,
        set: &ManifestWorkReplicaSet,
        found: &'a [StoredRevision],
    ) -> Result<(u32, &'a StoredRevision), CommandError> {
        let all = releases(set, found);
        let (release, stored) = match self.from_revision {
            Some(number) => (all.iter().find(|it| it.0.number == number))
                .ok_or_else(|| CommandError::NotFound(format!("revision {number} of {source}")))?,
            None => (all.iter().rfind(|it| it.0.state == State::Complete)).ok_or_else(|| {
                source.refused("no release of it is complete; name a revision with --from-revision")
            })?,
        };
        let number = release.number;
        if release.state == State::Failed {
            return Err(source.refused(format_args!("revision {number} has failed")));
        }
        // The counts are about the release that the clusters run.
        let summary = set.status.as_ref().map(|it| it.summary).unwrap_or_default();
        let is_running = running(set).is_some_and(|it| it.1 == release.revision);
        let has_failed_alone = set.status.as_ref().and_then(Verdict::read);
        let has_failed_alone = matches!(has_failed_alone, Some(Verdict::Failing { .. }));
        if is_running && (summary.degraded > 0 || has_failed_alone) {
            let text = progress_text(set);
            return Err(source.refused(format_args!("revision {number} is failing there: {text}")));
        }
        if self.from_revision.is_none() && stored.0.template != Some(source.revision(set)?) {
            print::note(format_args!(
                "the newest release of {source} is not complete, so this ships its revision {number}"
            ));
        }
        Ok((number, stored))
    }
}

/// Fails if a Secret keeps its own values, and lacks a key that the source's has. `moved` has the target
/// namespaces of both sets.
async fn refuse_missing_keys(
    (source, variations): (&Target, &Variations),
    (target, set): (&Target, &ManifestWorkReplicaSet),
    (old, new): (Option<&str>, &str),
) -> Result<(), CommandError> {
    let keys = async |owner: &Target, name: &str| {
        let found = owner.api::<Secret>().get(name).await;
        let found = fetch::optional(found, &format!("Secret {name}"), &mut Vec::new())?;
        Ok::<_, CommandError>(found.map(|it| it.data.unwrap_or_default().into_keys()))
    };
    let options = (set.spec.options.clone()).with_annotations(set.metadata.annotations.as_ref());
    let own = options
        .ok()
        .and_then(|it| it.secret_refs)
        .unwrap_or_default();
    for reference in &variations.secret_refs {
        let mut wanted = reference.target.clone();
        if wanted.namespace.as_deref() == old {
            wanted.namespace = Some(new.to_owned());
        }
        let stored = (variations.secret_snapshots.get(&reference.name)).unwrap_or(&reference.name);
        let mut holders = own.iter().filter(|it| it.target == wanted).peekable();
        if holders.peek().is_none() {
            continue;
        }
        let Some(mut missing) = keys(source, stored).await?.map(BTreeSet::from_iter) else {
            print::note(format_args!(
                "the keys of Secret {} are not compared, because you cannot read those of {source}",
                wanted.name
            ));
            continue;
        };
        for holder in holders {
            for key in keys(target, &holder.name).await?.into_iter().flatten() {
                missing.remove(&key);
            }
        }
        if !missing.is_empty() {
            return Err(target.refused(format_args!(
                "its Secret {} lacks the keys {}, which {source} has; give it values for those \
                 first, or copy all values with --copy-secrets",
                wanted.name,
                some_of(&missing)
            )));
        }
    }
    Ok(())
}
