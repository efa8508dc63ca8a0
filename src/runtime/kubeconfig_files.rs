//! Locates and reads the kubeconfig of an embedded hub.

use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// File in the data directory with access to the embedded hub.
pub(super) const KUBECONFIG: &str = "kubeconfig";

/// Where an embedded hub with this data directory leaves its kubeconfig.
pub fn kubeconfig_file(data_dir: &Path) -> PathBuf {
    data_dir.join(KUBECONFIG)
}

/// Where an embedded hub that keeps nothing on disk leaves its kubeconfig while it runs, by its
/// `hub.listen`; `None` where that says no port, so that no other command can know it.
pub fn runtime_kubeconfig(listen: SocketAddr) -> Option<PathBuf> {
    let name = listen.to_string().replace([':', '[', ']'], "-");
    (listen.port() != 0).then(|| runtime_dir().join(format!("hub-{name}.kubeconfig")))
}

/// The user's folder for what lives as long as a process.
fn runtime_dir() -> PathBuf {
    match std::env::var_os("XDG_RUNTIME_DIR") {
        Some(dir) if !dir.is_empty() => PathBuf::from(dir).join("muster"),
        _ => {
            let user = rustix::process::getuid();
            std::env::temp_dir().join(format!("muster-{}", user.as_raw()))
        }
    }
}

/// Refuses a folder that somebody else could write to: its kubeconfig might lead anywhere, and run
/// programs.
pub(super) fn check_private(dir: &Path) -> std::io::Result<()> {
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

/// The kubeconfig of [`runtime_kubeconfig`], for others to read.
///
/// # Errors
///
/// It is not there, or its folder is not the user's alone.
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
    fn a_hub_is_known_by_its_address() {
        let file = |listen: &str| runtime_kubeconfig(listen.parse().unwrap());
        assert_eq!(file("127.0.0.1:0"), None);
        let name = |listen| file(listen).unwrap().file_name().unwrap().to_owned();
        assert_eq!(name("127.0.0.1:6443"), "hub-127.0.0.1-6443.kubeconfig");
        assert_eq!(name("[::1]:6443"), "hub----1--6443.kubeconfig");
    }
}
