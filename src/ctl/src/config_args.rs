//! The flags `--config` and `--set`.

use std::path::PathBuf;

use clap::Args;

use crate::value_parsers::key_value;
use muster_settings::Sources;

/// Flags that supply settings.
#[derive(Debug, Clone, Args)]
pub struct ConfigArgs {
    /// Settings file in TOML (env: `MUSTER_CONFIG`).
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Override a setting from the file or environment (example: `feedback.poll_interval=30s`).
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = key_value)]
    set: Vec<(String, String)>,
}

impl ConfigArgs {
    /// Returns whether `--config` or `--set` was passed.
    pub fn is_given(&self) -> bool {
        self.config.is_some() || !self.set.is_empty()
    }

    pub fn sources(&self) -> Sources {
        let sources = Sources::from_process(self.config.clone());
        self.set.iter().fold(sources, |sources, (key, value)| {
            sources.with_flag(key, value)
        })
    }
}
