//! Fixtures for the stories in this directory.

use std::path::{Path, PathBuf};

pub(super) fn in_repository(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(file)
}
