//! Reports a module file that sits next to the directory of its submodules.

use crate::finding::Finding;
use crate::repo::{Repo, file_name, parent};

pub(super) fn check(repo: &Repo) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, _) in repo.files_of_type("rs") {
        for (end, _) in path.match_indices('/') {
            let dir = &path[..end];
            let file = format!("{dir}.rs");
            // Cargo takes the files in `tests` for crates.
            if repo.exists(&file) && file_name(parent(&file)) != "tests" {
                findings.push(Finding::new(
                    &file,
                    1,
                    format!("has submodules: move it to {dir}/mod.rs"),
                ));
            }
        }
    }
    findings
}
