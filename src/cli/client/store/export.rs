//! Writes a hub's objects to a file.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};
use std::path::Path;

use futures::AsyncBufReadExt;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{DynamicObject, ListParams};
use kube::{Api, Client, ResourceExt};
use muster_apiserver::{BACKUP_PATH, BackupEntry, BackupWriter, Keyring};
use serde_json::json;

use super::identity::Identity;
use super::kinds::{Ours, kinds, resource, team_labels};
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::print;
use muster_ctl::progress::Metered;
use muster_kubeclient::list_each;

/// Stands for standard input or output.
pub(super) const STDIO: &str = "-";

/// Replaces `path` only once the whole backup is on disk.
pub(super) async fn export(
    hub: &Client,
    is_embedded: bool,
    path: &Path,
    keys: &Keyring,
    identity: Option<Identity>,
) -> Result<(), CommandError> {
    let failed = |source| CommandError::Backup {
        file: path.to_owned(),
        source,
    };
    let is_piped = path == Path::new(STDIO);
    if is_piped && io::stdout().is_terminal() {
        let hint = "standard output is a terminal; redirect it, and give kubectl exec no -t";
        return Err(failed(io::Error::other(hint)));
    } else if !is_piped && path.metadata().is_ok_and(|found| !found.is_file()) {
        return Err(failed(io::Error::other("it is not a regular file")));
    }
    let draft = (!is_piped).then(|| tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path)));
    let draft = draft.transpose().map_err(failed)?;
    let sink: Box<dyn Write> = match &draft {
        Some(draft) => Box::new(draft.as_file()),
        None => Box::new(io::stdout()),
    };
    let sink = Metered::new(sink, "writing the backup", None);
    let mut output = keys.encrypt(sink).map_err(failed)?;
    identity
        .map(|it| it.write(&mut output))
        .transpose()
        .map_err(failed)?;
    if is_embedded {
        download(hub, &mut output, failed).await?;
    } else {
        collect(hub, &mut output, failed).await?;
    }
    output.flush().map_err(failed)?;
    drop(output);
    if let Some(draft) = draft {
        draft.as_file().sync_all().map_err(failed)?;
        draft.persist(path).map_err(|error| failed(error.into()))?;
    }
    Ok(())
}

/// Gets all objects of an embedded hub, at one revision.
async fn download(
    hub: &Client,
    mut output: impl Write,
    failed: impl Fn(io::Error) -> CommandError,
) -> Result<(), CommandError> {
    let mut request = http::Request::new(Vec::new());
    *request.uri_mut() = http::Uri::from_static(BACKUP_PATH);
    let backup = hub.request_stream(request).await;
    let mut backup =
        std::pin::pin!(backup.map_err(failed_to("get a backup from the embedded hub"))?);
    while let chunk @ [_, ..] = backup.fill_buf().await.map_err(&failed)? {
        let written = output.write(chunk).map_err(&failed)?;
        backup.consume_unpin(written);
    }
    Ok(())
}

/// Lists muster's kinds in a Kubernetes cluster, one after the other, and adds their namespaces.
async fn collect(
    hub: &Client,
    output: impl Write,
    failed: impl Fn(io::Error) -> CommandError,
) -> Result<(), CommandError> {
    let mut backup = BackupWriter::new(output).map_err(&failed)?;
    let (mut namespaces, mut written) = (BTreeSet::new(), Ok(()));
    let mut ours = Ours::default();
    for kind in kinds() {
        let add = |object: DynamicObject| {
            if !ours.has(&kind, &object) {
                return;
            }
            let meta = &object.metadata;
            let is_cluster = kind.plural == "managedclusters";
            namespaces.extend(
                if is_cluster {
                    &meta.name
                } else {
                    &meta.namespace
                }
                .clone(),
            );
            let (resource, mut object) = (resource(&kind), json!(object));
            (object["apiVersion"], object["kind"]) = (json!(kind.api_version), json!(kind.kind));
            if written.is_ok() {
                written = backup.add(BackupEntry { resource, object });
            }
        };
        match list_each(
            &Api::all_with(hub.clone(), &kind),
            &ListParams::default(),
            add,
        )
        .await
        {
            // Without its works, a restored hub would remove them from all clusters.
            Err(kube::Error::Api(status))
                if status.code == 404 && kind.plural != "manifestworks" =>
            {
                print::note(format_args!(
                    "skipped {}, which the hub does not serve",
                    kind.plural
                ));
            }
            listed => listed.map_err(failed_to(format!("list {}", kind.plural)))?,
        }
    }
    written.map_err(&failed)?;
    let tied = Api::<Namespace>::all(hub.clone())
        .list_metadata(&ListParams::default())
        .await;
    let tied = tied.map_err(failed_to("list the namespaces of teams"))?;
    for name in namespaces {
        let mut object = json!({
            "apiVersion": "v1", "kind": "Namespace",
            "metadata": {
                "name": name, "labels": {"kubernetes.io/metadata.name": name},
                "uid": muster_cloudevents::work::uid("export", &name, ""),
            },
            "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"},
        });
        if let Some(team) = tied.iter().find(|it| it.name_any() == name) {
            json_patch::merge(
                &mut object["metadata"]["labels"],
                &json!(team_labels(&json!(team.labels()))),
            );
        }
        let resource = "namespaces".to_owned();
        backup
            .add(BackupEntry { resource, object })
            .map_err(&failed)?;
    }
    backup.finish().map(drop).map_err(failed)
}
