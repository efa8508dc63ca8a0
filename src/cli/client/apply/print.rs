//! `muster apply -o`: the objects of new sets, for Flux or Argo CD.

use std::path::{Path, PathBuf};

use clap::Args;
use kube::core::ObjectMeta;
use muster_api::set::SetOptions;
use muster_contract::secrets::mask;
use muster_ctl::error::CommandError;
use muster_ctl::input;
use muster_ctl::output::{Format, objects_text, print_line, print_objects};
use muster_fleet::application::{EarlierValues, conceal_part};
use muster_yaml::documents::Document;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::client::proposal::{Proposal, SetFlags};
use crate::cli::client::tree::Tree;

#[derive(Debug, Args)]
pub(super) struct PrintArgs {
    /// Print the objects of a new set, for Flux or Argo CD. Needs no hub.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Format>,
    /// With -o, write a file for each set into this directory. If anything fails, the old files stay.
    #[arg(long, value_name = "DIR", requires = "output")]
    output_dir: Option<PathBuf>,
    /// With -o, print muster's fields as annotations, for a hub that has OCM's CRDs.
    #[arg(long, requires = "output")]
    as_annotations: bool,
    /// With -o, print the values of Secrets. Otherwise manifests with such values are refused.
    #[arg(long, requires = "output")]
    show_secrets: bool,
}

/// The namespace and the name of a set.
type Id<'a> = (&'a str, &'a str);

impl PrintArgs {
    pub(super) const fn is_asked(&self) -> bool {
        self.output.is_some()
    }

    pub(super) fn set(
        &self,
        id: Id<'_>,
        documents: Vec<Document>,
        flags: &SetFlags,
    ) -> Result<(), CommandError> {
        self.put(vec![(
            self.file_name(id),
            self.objects(id, documents, flags)?,
        )])
    }

    /// `home` is the namespace of the sets that name none.
    pub(super) fn tree(&self, tree: &Tree, home: &str, prunes: bool) -> Result<(), CommandError> {
        let written = self.output_dir.as_deref().map(written_sets).transpose()?;
        let written = written.unwrap_or_default();
        let (founders, mut sets) = (tree.founders(home, &written), Vec::new());
        for (application, documents) in tree.render(home, &<_>::default())? {
            let (id, flags) = (application.id(home), application.flags(home, &founders));
            let objects = self.objects(id, documents, &flags);
            sets.push((
                self.file_name(id),
                objects.map_err(|it| application.failed(&it))?,
            ));
        }
        let mut gone = Vec::new();
        if prunes {
            let needs_dir = || CommandError::usage("--prune with -o needs --output-dir");
            let dir = self.output_dir.as_deref().ok_or_else(needs_dir)?;
            let stale = tree.stale(home, &written)?;
            stale.refuse_majority()?;
            for set in &stale.sets {
                let file = dir.join(self.file_name((&set.namespace, &set.name)));
                gone.extend(["yaml", "json"].map(|it| file.with_extension(it)));
            }
        }
        self.put(sets)?;
        for file in gone.into_iter().filter(|it| it.exists()) {
            print_line(format_args!("{} deleted", file.display()))?;
            std::fs::remove_file(&file).map_err(|source| CommandError::Write { file, source })?;
        }
        Ok(())
    }

    fn file_name(&self, (namespace, name): Id<'_>) -> String {
        let is_json = matches!(self.output, Some(Format::Json));
        format!(
            "{namespace}.{name}.{}",
            if is_json { "json" } else { "yaml" }
        )
    }

    /// Prints the objects of the sets, or replaces the file of each.
    fn put(&self, sets: Vec<(String, Vec<Value>)>) -> Result<(), CommandError> {
        let format = self.output.unwrap_or(Format::Yaml);
        let Some(dir) = &self.output_dir else {
            return print_objects(sets.into_iter().flat_map(|it| it.1).collect(), format);
        };
        let text = |(name, objects)| Ok((dir.join(name), objects_text(objects, format)? + "\n"));
        let files: Result<Vec<_>, CommandError> = sets.into_iter().map(text).collect();
        for (file, text) in files? {
            let written = std::fs::create_dir_all(dir)
                .and_then(|()| muster_privatefiles::replace(&file, text.as_bytes()));
            written.map_err(|source| CommandError::Write { file, source })?;
        }
        Ok(())
    }

    fn objects(
        &self,
        id: Id<'_>,
        documents: Vec<Document>,
        flags: &SetFlags,
    ) -> Result<Vec<Value>, CommandError> {
        let mut earlier = EarlierValues::default();
        earlier.are_doubtful = true;
        let mut objects = Proposal::new(id, None, None, documents, flags, None, &earlier)?.objects;
        objects.prepare_for_git_ops();
        if self.as_annotations {
            let annotated = objects.annotate(&SetOptions::default());
            annotated.map_err(CommandError::usage)?;
        }
        let concealed = objects.parts.iter_mut().filter_map(conceal_part);
        objects.secrets.extend(concealed);
        let placements = objects.placements.iter().map(|it| json!(it));
        let parts = objects.parts.iter().map(|it| json!(it));
        let secrets = objects.secrets.iter().map(|it| json!(it));
        let all: Vec<_> = placements
            .chain(parts)
            .chain(secrets)
            .chain([json!(objects.set)])
            .collect();
        if !self.show_secrets && all.iter().any(|it| mask(&mut it.clone())) {
            return Err(CommandError::usage(
                "the output would have the values of Secrets; refer to Secrets on the hub with \
                 muster.dev/data-from, or pass --show-secrets and encrypt the output",
            ));
        }
        Ok(all)
    }
}

/// Returns the sets in the files of a directory. A file that cannot be read has none, and so it stays.
fn written_sets(dir: &Path) -> Result<Vec<ObjectMeta>, CommandError> {
    if !dir.exists() {
        return Ok(Vec::new());
    }
    let failed = |source| CommandError::Write {
        file: dir.to_owned(),
        source,
    };
    let files = std::fs::read_dir(dir)
        .map_err(failed)?
        .flatten()
        .map(|it| it.path());
    let documents = files
        .filter(|it| it.is_file())
        .flat_map(|it| input::read(&[it], false));
    let sets = documents
        .flatten()
        .filter(|it| it.kind() == "ManifestWorkReplicaSet");
    Ok(sets
        .flat_map(|it| ObjectMeta::deserialize(&it.object["metadata"]))
        .collect())
}
