//! The policy for credential plugins in kubectl's preferences.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::login_error::PluginError;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Preference {
    credential_plugin_policy: String,
    credential_plugin_allowlist: Vec<Allowed>,
}

#[derive(Debug, Deserialize)]
struct Allowed {
    #[serde(alias = "name")]
    command: String,
}

/// Returns the file that a command runs.
fn look_up(command: &str) -> Option<PathBuf> {
    if command.contains('/') {
        return Some(command.into());
    }
    let folders = std::env::var_os("PATH")?;
    let mut files = std::env::split_paths(&folders).map(|it| it.join(command));
    files.find(|it| it.is_file())
}

impl Preference {
    /// An unknown policy allows nothing.
    fn allows(&self, command: &str) -> bool {
        let file = look_up(command);
        let is_it =
            |it: &Allowed| it.command == command || file.is_some() && look_up(&it.command) == file;
        match &*self.credential_plugin_policy {
            "" | "AllowAll" => true,
            "Allowlist" => self.credential_plugin_allowlist.iter().any(is_it),
            _ => false,
        }
    }
}

/// Fails if the user's kuberc forbids a plugin, or cannot be understood.
pub(crate) fn check(command: &str) -> Result<(), PluginError> {
    let named = std::env::var_os("KUBERC").filter(|it| !it.is_empty());
    let default = || Some(std::env::home_dir()?.join(".kube/kuberc"));
    let file = named.map(PathBuf::from).or_else(default);
    match file.filter(|it| it != Path::new("off")) {
        Some(file) if file.exists() => check_in(&file, command),
        _ => Ok(()),
    }
}

fn check_in(file: &Path, command: &str) -> Result<(), PluginError> {
    let name = || file.display().to_string();
    let text = std::fs::read(file).ok();
    let read = text.and_then(|it| serde_saphyr::from_slice_multiple::<Preference>(&it).ok());
    let all = read.ok_or_else(|| PluginError::Preferences(name()))?;
    let is_allowed = all.iter().all(|it| it.allows(command));
    is_allowed
        .then_some(())
        .ok_or_else(|| PluginError::Denied(name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policy_decides_which_plugins_run() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let list = |entry: &str| {
            format!("credentialPluginPolicy: Allowlist\ncredentialPluginAllowlist: [{entry}]")
        };
        for (text, is_allowed) in [
            (String::new(), true),
            ("kind: Preference\naliases: []".to_owned(), true),
            (
                "\u{feff}credentialPluginPolicy: DenyAll\r\n".to_owned(),
                false,
            ),
            ("credentialPluginPolicy: denyall".to_owned(), false),
            ("credentialPluginPolicy: [".to_owned(), false),
            (list("{name: sh}"), true),
            (
                list(&format!(
                    "{{command: {}}}",
                    look_up("sh").unwrap().display()
                )),
                true,
            ),
            (list("{command: /elsewhere/sh}"), false),
        ] {
            std::fs::write(&file, &text).unwrap();
            assert_eq!(check_in(file.path(), "sh").is_ok(), is_allowed, "{text}");
        }
    }
}
