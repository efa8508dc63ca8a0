//! `muster store`, and its short forms `muster backup` and `muster restore`.

mod epoch;
mod export;
mod identity;
#[cfg(feature = "hub")]
mod import;
#[cfg(feature = "hub")]
mod input;
mod kinds;
#[cfg(feature = "hub")]
mod recreate;
#[cfg(feature = "hub")]
mod survey;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};

use self::export::STDIO;
use self::identity::Identity;
use crate::daemon::{self, keys};
use muster_ctl::access::HubArgs;
use muster_ctl::config_args::ConfigArgs;
use muster_ctl::error::{CommandError, finish};
use muster_ctl::print;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum StoreCommand {
    /// Save the objects of a running hub to a file, with their statuses.
    Export(ExportArgs),
    /// Load such a file into the store that the settings name. The hub must be stopped, except with --replace.
    Import(ImportArgs),
    /// Let the hub go on with an empty or another store. The objects of the works that it lacks stay.
    Confirm(ConfirmArgs),
    /// Mark all works as restored, after a restore of etcd or PostgreSQL and before any other change.
    NewEpoch(epoch::NewEpochArgs),
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ExportArgs {
    /// File to write, or - for standard output. It can contain Secrets, so only its owner can read it.
    file: PathBuf,
    /// Encrypt it with the first key in this file, or on standard input with -. Defaults to
    /// encryption.key_file of the hub's settings.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Include the hub's CA, so that no cluster joins again after the loss of hub.data_dir. This
    /// needs a key, and the hub's settings.
    #[arg(long)]
    with_ca: bool,
    #[command(flatten)]
    hub: HubArgs,
}

impl ExportArgs {
    pub(super) fn run(self) -> ExitCode {
        finish(daemon::block_on(async {
            let settings = self.hub.settings()?;
            let of_hub = settings
                .as_ref()
                .and_then(|it| it.encryption.key_file.as_deref());
            let keys = match self.key_file.as_deref().or(of_hub) {
                Some(file) if file == Path::new(STDIO) => keys::parse(std::io::stdin().lock()),
                file => keys::read(file),
            };
            let keys = keys.map_err(CommandError::usage)?;
            let dir = settings.and_then(|it| it.hub.data_dir);
            let identity = self
                .with_ca
                .then(|| identity(dir.as_deref(), &keys))
                .transpose()?;
            let hub = self.hub.client().await?;
            let is_embedded = Box::pin(export::export(&hub, &self.file, &keys, identity)).await?;
            if is_embedded && !self.with_ca {
                print::note(
                    "the backup lacks the hub's CA, so after the loss of hub.data_dir every cluster \
                     must join again; --with-ca includes it",
                );
            }
            Ok(())
        }))
    }
}

fn identity(
    dir: Option<&Path>,
    keys: &muster_apiserver::Keyring,
) -> Result<Identity, CommandError> {
    let dir = dir.ok_or_else(|| {
        CommandError::usage(
            "--with-ca needs the settings of a hub that has hub.data_dir, and its files",
        )
    })?;
    // Only an encrypting writer starts with a header.
    let mut header = Vec::new();
    if keys.encrypt(&mut header).map(drop).is_err() || header.is_empty() {
        return Err(CommandError::usage(
            "--with-ca needs --key-file, such as the output of openssl rand -base64 32",
        ));
    }
    let failed = |error| format!("failed to read the CA in {}: {error}", dir.display());
    Identity::read(dir).map_err(|error| CommandError::Refused(failed(error)))
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ImportArgs {
    /// File that `muster store export` has written, or - for standard input.
    file: PathBuf,
    /// Decrypt it with the keys in this file. With -, they are on standard input, before a backup
    /// that is there too. Defaults to encryption.key_file.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Replace the database file of the hub, which may be running. It then exits, and has the backup
    /// at its next start.
    #[arg(long)]
    replace: bool,
    /// Restore it although it is the backup of another hub, or although OCM's agents would follow it back.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    config: ConfigArgs,
}

#[cfg(feature = "hub")]
impl ImportArgs {
    pub(super) fn run(self) -> ExitCode {
        use muster_ctl::exit::{USAGE_ERROR, fail};
        use muster_settings::{HubApi, Settings};

        let settings = match Settings::load(&self.config.sources()) {
            Ok(settings) => settings,
            Err(error) => return fail(USAGE_ERROR, &error),
        };
        if settings.hub.api == HubApi::Embedded && settings.hub.data_dir.is_none() {
            return fail(USAGE_ERROR, &"hub.data_dir is not set");
        }
        let import = import::import(
            &self.file,
            self.key_file.as_deref(),
            import::Mode {
                replaces: self.replace,
                is_forced: self.force,
            },
            &settings,
        );
        match daemon::block_on(Box::pin(import)) {
            Ok(report) => muster_ctl::output::show(report),
            Err(source) => finish(Err(CommandError::Import {
                file: self.file,
                source,
            })),
        }
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ConfirmArgs {
    #[command(flatten)]
    config: ConfigArgs,
}

#[cfg(feature = "hub")]
impl ConfirmArgs {
    pub(super) fn run(self) -> ExitCode {
        use muster_ctl::exit::{USAGE_ERROR, fail};

        let dir = match muster_settings::Settings::load(&self.config.sources()) {
            Ok(settings) => settings.hub.data_dir,
            Err(error) => return fail(USAGE_ERROR, &error),
        };
        let Some(dir) = dir else {
            return fail(USAGE_ERROR, &"hub.data_dir is not set");
        };
        match daemon::confirm_store(&dir) {
            Ok(()) => muster_ctl::output::show(
                "the hub will use the store that it finds; muster kept lists the objects of the works \
                 that it lacks\n",
            ),
            Err(error) => {
                let dir = dir.display();
                fail(
                    USAGE_ERROR,
                    &format_args!("hub.data_dir: failed to write to {dir}: {error}"),
                )
            }
        }
    }
}
