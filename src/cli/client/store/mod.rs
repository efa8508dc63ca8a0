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
mod logins;
#[cfg(feature = "hub")]
mod recreate;
#[cfg(feature = "hub")]
mod replaced;
#[cfg(feature = "hub")]
mod survey;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};

use self::export::STDIO;
use self::identity::Identity;
use crate::daemon::{self, keys, policies};
use muster_ctl::access::HubArgs;
use muster_ctl::config_args::ConfigArgs;
use muster_ctl::error::{CommandError, failed_to, finish};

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
    /// File to write, or - for standard output. Only its owner can read it.
    file: PathBuf,
    /// Encrypt it with the first key in this file, or on standard input with -. Defaults to
    /// encryption.key_file of the hub's settings.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Write it without a key, with its Secrets in the clear, and without the hub's CA.
    #[arg(long, conflicts_with_all = ["key_file", "with_ca"])]
    plain: bool,
    /// Include the CA of an embedded hub, so that no cluster joins again after the loss of
    /// hub.data_dir. This needs the hub's settings and files.
    #[arg(
        long, default_value_t = true, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", action = clap::ArgAction::Set, value_name = "true|false"
    )]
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
            let keys = match self.key_file.as_deref().or(of_hub).filter(|_| !self.plain) {
                Some(file) if file == Path::new(STDIO) => keys::parse(std::io::stdin().lock()),
                file => keys::read(file),
            };
            let keys = keys.map_err(CommandError::usage)?;
            // Only an encrypting writer starts with a header.
            let mut header = Vec::new();
            if !self.plain && (keys.encrypt(&mut header).map(drop).is_err() || header.is_empty()) {
                return Err(CommandError::usage(
                    "a backup has Secrets, and needs --key-file, such as the output of openssl rand \
                     -base64 32; --plain writes it in the clear",
                ));
            }
            let hub = self.hub.client().await?;
            let is_embedded = policies::is_embedded(&hub)
                .await
                .map_err(failed_to("reach the hub"))?;
            let identity = match settings.map(|it| it.hub.data_dir) {
                _ if self.plain || !self.with_ca => None,
                Some(Some(dir)) if is_embedded || daemon::identity_dir(&dir).exists() => {
                    let failed =
                        |error| format!("failed to read the CA in {}: {error}", dir.display());
                    Some(
                        Identity::read(&dir)
                            .map_err(|error| CommandError::Refused(failed(error)))?,
                    )
                }
                None if is_embedded => {
                    return Err(CommandError::usage(
                        "a backup needs the hub's CA, so run this beside the hub with its --config; with \
                         --with-ca=false, every cluster must join again after the loss of hub.data_dir",
                    ));
                }
                _ => None,
            };
            Box::pin(export::export(
                &hub,
                is_embedded,
                &self.file,
                &keys,
                identity,
            ))
            .await
        }))
    }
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
