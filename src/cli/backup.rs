//! `muster backup` and `muster restore`.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use futures::{AsyncBufRead, AsyncBufReadExt};
use muster_apiserver::BACKUP_PATH;

use super::access::HubArgs;
use super::config_args::ConfigArgs;
use super::error::{CommandError, finish};
use crate::runtime;

#[derive(Debug, Args)]
pub(super) struct BackupArgs {
    /// File to write. It contains every Secret, so only its owner can read it.
    file: PathBuf,
    #[command(flatten)]
    hub: HubArgs,
}

impl BackupArgs {
    pub(super) fn run(self) -> ExitCode {
        finish(runtime::block_on(async {
            let mut request = http::Request::new(Vec::new());
            *request.uri_mut() = http::Uri::from_static(BACKUP_PATH);
            let backup = self
                .hub
                .client()
                .await?
                .request_stream(request)
                .await
                .map_err(|source| CommandError::Api {
                    what: "get a backup from the embedded hub".to_owned(),
                    source,
                })?;
            save(backup, &self.file)
                .await
                .map_err(|source| CommandError::Backup {
                    file: self.file,
                    source,
                })
        }))
    }
}

/// Replaces `path` only once the whole backup is on disk.
async fn save(backup: impl AsyncBufRead, path: &Path) -> std::io::Result<()> {
    if path.metadata().is_ok_and(|found| !found.is_file()) {
        return Err(std::io::Error::other("it is not a regular file"));
    }
    let mut draft = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    let mut backup = std::pin::pin!(backup);
    while let chunk @ [_, ..] = backup.fill_buf().await? {
        let written = draft.write(chunk)?;
        backup.consume_unpin(written);
    }
    draft.as_file().sync_all()?;
    draft.persist(path)?;
    Ok(())
}

#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    /// File that `muster backup` has written.
    file: PathBuf,
    #[command(flatten)]
    config: ConfigArgs,
}

#[cfg(feature = "hub")]
impl RestoreArgs {
    pub(super) fn run(self) -> ExitCode {
        use crate::exit::{FAILED, USAGE_ERROR, fail};

        let dir =
            match crate::settings::Settings::load(&self.config.sources()).map(|s| s.hub.data_dir) {
                Ok(Some(dir)) => dir,
                Ok(None) => return fail(USAGE_ERROR, &"hub.data_dir is not set"),
                Err(error) => return fail(USAGE_ERROR, &error),
            };
        match runtime::restore(&self.file, &dir) {
            Ok(count) => {
                super::output::show(format!("restored {count} objects to {}\n", dir.display()))
            }
            Err(error) => fail(FAILED, &format!("{}: {error}", self.file.display())),
        }
    }
}
