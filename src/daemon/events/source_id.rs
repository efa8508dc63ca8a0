//! Chooses a default source ID that is unique per hub and stable across restarts.
//!
//! If a hub takes the ID of another, the other's works are removed from the clusters.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use kube::config::Kubeconfig;
use ring::digest::{Context, SHA256};

use muster_settings::{HubApi, Settings};

/// The prefix of generated IDs, and the whole ID of a legacy hub.
const NAME: &str = "hub";
/// The file in the hub's data directory that stores its ID.
const FILE: &str = "source-id";
/// Empty file that distinguishes a new data directory from one that predates unique ids.
const MARKER: &str = "unique-source-id";
/// The hub's objects. A directory with a store and neither file belongs to a legacy hub.
const STORE: &str = "hub.redb";
/// The prefix of source logins on a broker where sources and agents share a port.
const LOGIN_PREFIX: &str = "source.";

/// A failure to read or write the ID file.
#[derive(Debug, thiserror::Error)]
#[error("mqtt.source is not set, and {} is unusable: {source}", path.display())]
pub struct SourceIdError {
    path: PathBuf,
    source: io::Error,
}

/// Returns the hub's source ID for an external broker.
pub(super) fn resolve(settings: &Settings) -> Result<String, SourceIdError> {
    // Broker ACLs are based on the login.
    let login = settings.mqtt.username.as_deref().and_then(from_login);
    if settings.hub.api == HubApi::Embedded
        && let Some(dir) = &settings.hub.data_dir
    {
        return load_or_create(dir, login);
    }
    if let Some(login) = login {
        return Ok(login.to_owned());
    }
    let inputs = match settings.hub.api {
        HubApi::Embedded => vec![
            fs::read_to_string("/etc/hostname").unwrap_or_default(),
            fs::read_to_string("/etc/machine-id").unwrap_or_default(),
            settings.hub.listen.to_string(),
            path_text(std::env::current_dir().ok()),
        ],
        HubApi::Kubeconfig => vec![
            // Part of the hash: removing it would change the ids of existing hubs.
            String::new(),
            server(settings, || Kubeconfig::read().ok()).unwrap_or_default(),
        ],
    };
    Ok(derive_id(&inputs))
}

/// Returns the ID that [`resolve`] would take from the login, because the hub has stored none.
pub(super) fn new_from_login(settings: &Settings) -> Option<&str> {
    let dir = (settings.hub.data_dir.as_deref()).filter(|_| settings.hub.api == HubApi::Embedded);
    let has_id = dir.is_some_and(|it| it.join(FILE).exists() || is_legacy(it));
    from_login(settings.mqtt.username.as_deref().filter(|_| !has_id)?)
}

fn is_legacy(dir: &Path) -> bool {
    dir.join(STORE).exists() && !dir.join(MARKER).exists()
}

/// Returns the source ID implied by a login: the part after `source.`, or else the whole name.
fn from_login(user: &str) -> Option<&str> {
    let name = user.strip_prefix(LOGIN_PREFIX).unwrap_or(user);
    let is_name = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (!name.is_empty() && name.bytes().all(is_name)).then_some(name)
}

/// Identifies the hub's API server by its address or, in a pod, by its CA. The in-cluster address
/// is the same in every cluster.
fn server(
    settings: &Settings,
    default_kubeconfig: impl FnOnce() -> Option<Kubeconfig>,
) -> Option<String> {
    const CA: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";
    let kubeconfig = match &settings.hub.kubeconfig {
        Some(file) => Some(Kubeconfig::read_from(file).ok()?),
        None => default_kubeconfig(),
    };
    let address = kubeconfig.and_then(|kubeconfig| {
        let context = settings.hub.context.clone().or(kubeconfig.current_context);
        let mut contexts = kubeconfig.contexts.into_iter();
        let context = contexts.find(|named| Some(&named.name) == context.as_ref())?;
        let name = context.context?.cluster;
        let mut clusters = kubeconfig.clusters.into_iter();
        clusters.find(|named| named.name == name)?.cluster?.server
    });
    address.or_else(|| fs::read_to_string(CA).ok())
}

fn path_text(path: Option<PathBuf>) -> String {
    path.map_or_else(String::new, |path| path.display().to_string())
}

fn derive_id(inputs: &[String]) -> String {
    let mut hasher = Context::new(&SHA256);
    for input in inputs {
        hasher.update(&input.len().to_le_bytes());
        hasher.update(input.as_bytes());
    }
    let hash = hasher.finish();
    // Ten hexadecimal digits.
    let bytes = hash.as_ref().iter().take(5);
    let number = bytes.fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
    format!("{NAME}-{number:010x}")
}

/// Reads the ID from a data directory. If it has none, stores the login's ID or a new one.
fn load_or_create(dir: &Path, login: Option<&str>) -> Result<String, SourceIdError> {
    let path = dir.join(FILE);
    let failed = |source| SourceIdError {
        path: path.clone(),
        source,
    };
    // Hubs that share a store may share this directory, and start together.
    muster_privatefiles::create_dir_all(dir).map_err(failed)?;
    let _lock = fs::File::open(dir).inspect(|dir| drop(dir.lock()));
    match fs::read_to_string(&path) {
        Ok(text) => {
            let id = text.trim();
            return match from_login(id) {
                Some(id) => Ok(id.to_owned()),
                None => Err(failed(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("{id:?} is not a source id (a-z, 0-9 and -)"),
                ))),
            };
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(failed(error)),
    }
    let id = if is_legacy(dir) {
        NAME.to_owned()
    } else if let Some(login) = login {
        login.to_owned()
    } else {
        format!("{NAME}-{:010x}", rand::random::<u64>() & 0xFF_FFFF_FFFF)
    };
    write(dir, FILE, &id).map_err(failed)?;
    Ok(id)
}

/// Marks a data directory as new unless it has a store. Call this before creating the store.
///
/// The id itself is chosen at the first external broker, because it depends on the login there.
#[cfg(feature = "hub-core")]
pub(in crate::daemon) fn mark_if_new(dir: &Path) -> io::Result<()> {
    if dir.join(STORE).try_exists()? {
        return Ok(());
    }
    write(dir, MARKER, "")
}

/// Writes a private file atomically: half an id would be a different id.
fn write(dir: &Path, name: &str, text: &str) -> io::Result<()> {
    muster_privatefiles::create_dir_all(dir)?;
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(dir.join(name))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::daemon::context::Context;
    use crate::daemon::events::Links;
    use crate::daemon::hub::Hub;
    use muster_settings::Sources;

    fn settings(set: &[(&str, &str)]) -> Settings {
        let with = |sources: Sources, (key, value): &(&str, &str)| sources.with_flag(*key, *value);
        Settings::load(&set.iter().fold(Sources::default(), with)).unwrap()
    }

    #[test]
    fn hubs_with_default_settings_get_unique_ids() {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let ids = dirs.each_ref().map(|dir| {
            let set = settings(&[("hub.data_dir", dir.path().to_str().unwrap())]);
            let id = resolve(&set).unwrap();
            assert_eq!(resolve(&set).unwrap(), id, "after a restart");
            assert_eq!(from_login(&id), Some(&*id));
            id
        });
        assert_ne!(ids[0], ids[1]);
        let ports = ["127.0.0.1:7001", "127.0.0.1:7002"];
        let ids = ports.map(|listen| resolve(&settings(&[("hub.listen", listen)])).unwrap());
        assert_ne!(ids[0], ids[1]);
        assert_eq!(
            resolve(&settings(&[("hub.listen", ports[0])])).unwrap(),
            ids[0]
        );
    }

    #[test]
    fn hubs_on_different_clusters_get_unique_ids() {
        let dir = tempfile::tempdir().unwrap();
        let ids = ["https://one:6443", "https://two:6443"].map(|server| {
            let file = dir.path().join("config");
            let text = format!(
                "apiVersion: v1\nkind: Config\ncurrent-context: c\ncontexts:\n- name: c\n  context: {{cluster: k, user: u}}\nclusters:\n- name: k\n  cluster: {{server: \"{server}\"}}\nusers: []\n"
            );
            fs::write(&file, text).unwrap();
            let file = file.to_str().unwrap();
            resolve(&settings(&[("hub.api", "kubeconfig"), ("hub.kubeconfig", file)])).unwrap()
        });
        assert_ne!(ids[0], ids[1]);
        assert!(ids[0].starts_with("hub-") && ids[0].len() == 14, "{ids:?}");
    }

    #[test]
    fn a_login_maps_to_the_id_that_broker_acls_expect() {
        for (user, id) in [
            ("hub1", Some("hub1")),
            ("source.hub1", Some("hub1")),
            ("Hub One", None),
        ] {
            assert_eq!(from_login(user), id, "{user}");
        }
        let dir = tempfile::tempdir().unwrap();
        let dir = ("hub.data_dir", dir.path().to_str().unwrap());
        for set in [
            &[("mqtt.username", "hub1")][..],
            &[("mqtt.username", "hub1"), dir],
        ] {
            assert_eq!(resolve(&settings(set)).unwrap(), "hub1");
        }
    }

    #[test]
    fn a_legacy_hub_keeps_its_id() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(STORE), "").unwrap();
        mark_if_new(dir.path()).unwrap();
        let set = settings(&[
            ("hub.data_dir", dir.path().to_str().unwrap()),
            ("mqtt.username", "operator"),
        ]);
        assert_eq!(resolve(&set).unwrap(), "hub");
        fs::write(dir.path().join(FILE), "a/b\n").unwrap();
        let error = resolve(&set).unwrap_err().to_string();
        assert!(error.contains("\"a/b\" is not a source id"), "{error}");
    }

    #[test]
    fn the_default_kubeconfig_identifies_the_hub_if_none_is_set() {
        let text = "current-context: c\n\
                    contexts: [{name: c, context: {cluster: k, user: u}}]\n\
                    clusters: [{name: k, cluster: {server: 'https://one:6443'}}]\n";
        let kubeconfig = Kubeconfig::from_yaml(text).unwrap();
        let address = server(&settings(&[]), || Some(kubeconfig));
        assert_eq!(address.as_deref(), Some("https://one:6443"));
    }

    #[test]
    fn the_id_does_not_depend_on_the_context_name() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "current-context: old\n\
                    contexts:\n\
                    - {name: old, context: {cluster: k, user: u}}\n\
                    - {name: new, context: {cluster: k, user: u}}\n\
                    clusters: [{name: k, cluster: {server: 'https://one:6443'}}]\n";
        fs::write(file.path(), text).unwrap();
        let api = ("hub.api", "kubeconfig");
        let kubeconfig = ("hub.kubeconfig", file.path().to_str().unwrap());
        let id = resolve(&settings(&[api, kubeconfig])).unwrap();
        for context in ["old", "new"] {
            let set = settings(&[api, kubeconfig, ("hub.context", context)]);
            assert_eq!(resolve(&set).unwrap(), id, "{context}");
        }
    }

    #[test]
    fn the_data_directory_and_its_new_parents_are_private() {
        use std::os::unix::fs::PermissionsExt as _;

        let root = tempfile::tempdir().unwrap();
        let parent = root.path().join("muster");
        let dir = parent.join("hub");
        load_or_create(&dir, None).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&parent), mode(&dir)), (0o700, 0o700));
    }

    #[tokio::test]
    async fn a_new_hub_that_first_ran_without_a_broker_is_not_legacy() {
        for (login, prefix) in [(None, "hub-"), (Some("east"), "east")] {
            let dir = tempfile::tempdir().unwrap();
            let data_dir = ("hub.data_dir", dir.path().to_str().unwrap());
            let alone = settings(&[data_dir, ("hub.listen", "127.0.0.1:0")]);
            let hub = Hub::start(&alone, None, &Context::new()).await.unwrap();
            hub.stop().await;
            let id = load_or_create(dir.path(), login).unwrap();
            assert!(id.starts_with(prefix), "{id}");

            let own_broker = settings(&[
                data_dir,
                ("transport.driver", "mqtt"),
                ("broker.listen", "127.0.0.1:0"),
            ]);
            let links = Links::start(&own_broker).await.unwrap();
            assert_eq!(links.config.source(), "hub");
            links.stop().await;
        }
    }
}
