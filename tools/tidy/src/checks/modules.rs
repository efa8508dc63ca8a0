//! Reports a module file that sits next to the directory of its submodules.

use crate::finding::{Finding, Result};
use crate::repo::Repo;
use crate::rust::targets;

pub(super) fn check(repo: &Repo) -> Result<Vec<Finding>> {
    let targets = targets(repo)?;
    let mut findings = Vec::new();
    for (path, _) in repo.files_of_type("rs") {
        for (end, _) in path.match_indices('/') {
            let dir = &path[..end];
            let file = format!("{dir}.rs");
            if repo.exists(&file) && !targets.iter().any(|target| target.root == file) {
                findings.push(Finding::new(
                    &file,
                    1,
                    format!("has submodules: move it to {dir}/mod.rs"),
                ));
            }
        }
    }
    Ok(findings)
}
