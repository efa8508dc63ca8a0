//! The checkout that the tests and benches were built from.

use std::path::Path;

/// The repository's root.
pub(crate) fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = package
        .ancestors()
        .find(|it| it.join("Cargo.lock").exists());
    root.unwrap_or(package)
}
