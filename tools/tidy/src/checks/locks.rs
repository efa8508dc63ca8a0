//! Reports locks in the actor crates. Actors own their state and exchange messages.

use crate::finding::{Finding, Result};
use crate::repo::Repo;
use crate::rust::{collect, is_test_file, targets};

const LOCKS: [&str; 3] = ["Mutex", "RwLock", "Notify"];

/// The ADR that lists the exceptions, each by its path from the repository root.
const ADR_PREFIX: &str = "docs/adr/0019-";

pub(super) fn check(repo: &Repo) -> Result<Vec<Finding>> {
    let adr = repo.files().find(|(path, _)| path.starts_with(ADR_PREFIX));
    let is_exempt = |file: &str| {
        file.starts_with("actors/runtime/src/supervision/")
            || adr.is_some_and(|(_, text)| text.contains(file))
    };
    let mut findings = Vec::new();
    for target in targets(repo)? {
        if !target.root.starts_with("actors/") || is_test_file(&target.root) {
            continue;
        }
        let symbols = collect(repo, &target.root)?;
        for reference in &symbols.references {
            let file = &symbols.scopes[reference.scope].file;
            if let Some(lock) = reference
                .path
                .iter()
                .find(|name| LOCKS.contains(&name.as_str()))
                && !is_exempt(file)
            {
                let message = format!(
                    "{lock} in an actor crate: send a message, or list this file in ADR 0019"
                );
                findings.push(Finding::new(file, reference.line, message));
            }
        }
    }
    Ok(findings)
}
