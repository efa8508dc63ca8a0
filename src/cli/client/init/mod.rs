//! `muster init`: writes the files for a new hub or agent. It asks for what the flags leave open.

mod answers;
mod kubernetes;
mod machine;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;

use self::answers::{Answers, Flags, Platform};
use muster_ctl::error::{CommandError, finish};
use muster_ctl::output::print_line;

#[derive(Debug, Args)]
pub(in crate::cli) struct InitArgs {
    #[command(flatten)]
    flags: Flags,
    /// Directory for the files. No existing file is replaced.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
}

impl InitArgs {
    pub(super) fn run(self) -> ExitCode {
        finish(self.init())
    }

    fn init(self) -> Result<(), CommandError> {
        let answers = Answers::complete(self.flags, &mut std::io::stdin().lock())?;
        let plan = match answers.platform {
            Platform::Machine => machine::plan(&answers),
            Platform::Kubernetes => kubernetes::plan(&answers),
        };
        write(&self.dir, &plan.files)?;
        let (count, dir) = (plan.files.len(), self.dir.display());
        print_line(format_args!("Wrote {count} files. Next, in {dir}:\n"))?;
        plan.steps
            .iter()
            .try_for_each(|step| print_line(format_args!("    {step}")))
    }
}

/// Writes nothing if one of the files exists.
fn write(dir: &Path, files: &[(String, String)]) -> Result<(), CommandError> {
    let files: Vec<_> = files
        .iter()
        .map(|(name, text)| (dir.join(name), text))
        .collect();
    if let Some((file, _)) = files.iter().find(|(file, _)| file.exists()) {
        let file = file.display();
        return Err(CommandError::Refused(format!(
            "{file} exists; remove it, or pass another --dir"
        )));
    }
    for (file, text) in files {
        std::fs::create_dir_all(file.parent().unwrap_or(dir))
            .and_then(|()| std::fs::write(&file, text))
            .map_err(|source| CommandError::Write { file, source })?;
    }
    Ok(())
}
