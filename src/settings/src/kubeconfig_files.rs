//! Locates and reads the kubeconfig of an embedded hub.

use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// The name of the kubeconfig in the data directory.
pub const KUBECONFIG: &str = "kubeconfig";

/// Returns the kubeconfig path of an embedded hub with this data directory.
pub fn kubeconfig_file(data_dir: &Path) -> PathBuf {
    data_dir.join(KUBECONFIG)
}

/// Returns the path of the kubeconfig that can read the works in a hub's own store.
pub fn works_kubeconfig_file(data_dir: &Path) -> PathBuf {
    data_dir.join("works.kubeconfig")
}

/// Returns the directory of the CA and the token of an embedded hub with this data directory.
pub fn identity_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("pki")
}

/// Returns the kubeconfig path of a running in-memory hub, derived from `hub.listen`. Returns
/// `None` for port 0, because other commands cannot know the actual port.
pub fn runtime_kubeconfig(listen: SocketAddr) -> Option<PathBuf> {
    let name = listen.to_string().replace([':', '[', ']'], "-");
    (listen.port() != 0).then(|| runtime_dir().join(format!("hub-{name}.kubeconfig")))
}

/// Returns the user's directory for runtime files.
fn runtime_dir() -> PathBuf {
    match std::env::var_os("XDG_RUNTIME_DIR") {
        Some(dir) if !dir.is_empty() => PathBuf::from(dir).join("muster"),
        _ => {
            let user = rustix::process::getuid();
            std::env::temp_dir().join(format!("muster-{}", user.as_raw()))
        }
    }
}

/// Rejects a directory that another user could write to. A planted kubeconfig could point anywhere
/// and run programs.
pub fn check_private(dir: &Path) -> std::io::Result<()> {
    let meta = std::fs::symlink_metadata(dir)?;
    let private = meta.is_dir()
        && meta.uid() == rustix::process::getuid().as_raw()
        && meta.permissions().mode() & 0o777 == 0o700;
    private.then_some(()).ok_or_else(|| {
        std::io::Error::other(format!(
            "{} must be a directory owned by this user with mode 0700",
            dir.display()
        ))
    })
}

/// Reads the file at [`runtime_kubeconfig`].
///
/// # Errors
///
/// Fails if the file is missing or its directory is not private to the user.
pub fn read_runtime_kubeconfig(file: &Path) -> std::io::Result<Vec<u8>> {
    if let Some(dir) = file.parent() {
        check_private(dir)?;
    }
    std::fs::read(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kubeconfig_name_derives_from_the_listen_address() {
        let file = |listen: &str| runtime_kubeconfig(listen.parse().unwrap());
        assert_eq!(file("127.0.0.1:0"), None);
        let name = |listen| file(listen).unwrap().file_name().unwrap().to_owned();
        assert_eq!(name("127.0.0.1:6443"), "hub-127.0.0.1-6443.kubeconfig");
        assert_eq!(name("[::1]:6443"), "hub----1--6443.kubeconfig");
    }
}
