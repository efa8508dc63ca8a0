//! The directory that holds one agent's credentials. Its layout is that of OCM's
//! `hub-kubeconfig-secret`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::ByteString;
use kube::config::NamedCluster;
use muster_pki::{Certificate, Key};
use muster_registration::{names, token};
use serde_json::json;

const KUBECONFIG: &str = "kubeconfig";
const CA: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";
/// The key of a request that has not been signed yet. It survives a restart, so that the agent
/// keeps waiting for the same request.
const PENDING_KEY: &str = "pending.key";
const AGENT_NAME: &str = "agent-name";
/// The position of the bootstrap kubeconfig to use, once the agent has left the first.
const HUB_INDEX: &str = "hub-index";
const CLUSTER_NAME: &str = "cluster-name";
/// All files. A copy in this order is consistent even while a certificate is being saved.
const FILES: [&str; 8] = [
    HUB_INDEX,
    AGENT_NAME,
    CLUSTER_NAME,
    PENDING_KEY,
    KEY,
    CERTIFICATE,
    CA,
    KUBECONFIG,
];
const AGENT_NAME_CHARS: usize = 5;

/// A file of the credentials cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct StoreError {
    path: PathBuf,
    source: std::io::Error,
}

fn at<T>(path: &Path, result: std::io::Result<T>) -> Result<T, StoreError> {
    result.map_err(|source| StoreError {
        path: path.to_owned(),
        source,
    })
}

/// The credentials of one cluster. All files are private, and are replaced atomically.
#[derive(Debug, Clone)]
pub struct CredentialStore {
    dir: PathBuf,
    cluster: String,
}

impl CredentialStore {
    /// Uses the cluster's subdirectory of `root`, which need not exist yet.
    pub fn new(root: &Path, cluster: &str) -> Self {
        Self {
            dir: root.join(cluster),
            cluster: cluster.to_owned(),
        }
    }

    /// Returns the name of the cluster.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Returns the path of the kubeconfig for the hub.
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join(KUBECONFIG)
    }

    /// Returns the paths of the hub's CA, the certificate and its key.
    pub fn tls_files(&self) -> [PathBuf; 3] {
        [CA, CERTIFICATE, KEY].map(|name| self.dir.join(name))
    }

    fn read(&self, name: &str) -> Result<Option<String>, StoreError> {
        let path = self.dir.join(name);
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => at(&path, read).map(|bytes| Some(String::from_utf8_lossy(&bytes).into_owned())),
        }
    }

    fn write(&self, name: &str, contents: &[u8]) -> Result<(), StoreError> {
        at(&self.dir, muster_privatefiles::create_dir_all(&self.dir))?;
        let path = self.dir.join(name);
        at(&path, muster_privatefiles::replace(&path, contents))
    }

    fn key(&self, name: &str) -> Result<Option<Key>, StoreError> {
        Ok(self.read(name)?.and_then(|pem| Key::parse(&pem).ok()))
    }

    /// Returns the certificate, if there is one for this cluster.
    ///
    /// # Errors
    ///
    /// Fails if its file cannot be read.
    pub fn certificate(&self) -> Result<Option<Certificate>, StoreError> {
        let certificate = self
            .read(CERTIFICATE)?
            .and_then(|pem| Certificate::parse(pem.as_bytes()).ok());
        Ok(certificate
            .filter(|it| names::cluster_of(&it.subject.common_name) == Some(&self.cluster)))
    }

    /// Returns the contents of the files that exist.
    pub(super) fn export(&self) -> Result<BTreeMap<String, ByteString>, StoreError> {
        let mut files = BTreeMap::new();
        for name in FILES {
            files.extend(
                self.read(name)?
                    .map(|text| (name.to_owned(), ByteString(text.into()))),
            );
        }
        Ok(files)
    }

    /// Writes the files of an export. Ignores other names.
    pub(super) fn import(&self, files: &BTreeMap<String, ByteString>) -> Result<(), StoreError> {
        let mut known = FILES.iter().filter_map(|name| files.get_key_value(*name));
        known.try_for_each(|(name, contents)| self.write(name, &contents.0))
    }

    /// Completes a [`Self::save_certificate`] that was interrupted.
    pub(super) fn recover(&self) -> Result<(), StoreError> {
        let (Some(certificate), Some(key)) = (self.certificate()?, self.key(PENDING_KEY)?) else {
            return Ok(());
        };
        if certificate.is_for(&key) {
            self.write(KEY, key.to_pem().as_bytes())?;
            self.discard_pending_key()?;
        }
        Ok(())
    }

    /// Stores the certificate for the pending key.
    pub(super) fn save_certificate(&self, pem: &[u8]) -> Result<(), StoreError> {
        self.write(CERTIFICATE, pem)?;
        self.recover()
    }

    /// Returns the position of the bootstrap kubeconfig to use.
    pub(super) fn hub_index(&self) -> Result<usize, StoreError> {
        Ok(self
            .read(HUB_INDEX)?
            .and_then(|text| text.parse().ok())
            .unwrap_or_default())
    }

    pub(super) fn save_hub_index(&self, index: usize) -> Result<(), StoreError> {
        self.write(HUB_INDEX, index.to_string().as_bytes())
    }

    /// Returns the agent's name, which is chosen on first use.
    pub(super) fn agent_name(&self) -> Result<String, StoreError> {
        let stored = self.read(AGENT_NAME)?.map(|name| name.trim().to_owned());
        if let Some(name) = stored.filter(|name| !name.is_empty() && !name.contains(':')) {
            return Ok(name);
        }
        let name = token::random_name(AGENT_NAME_CHARS);
        self.write(CLUSTER_NAME, self.cluster.as_bytes())?;
        self.write(AGENT_NAME, name.as_bytes()).map(|()| name)
    }

    /// Returns the key for the next certificate, which is generated on first use.
    pub(super) fn pending_key(&self) -> Result<Key, StoreError> {
        if let Some(key) = self.key(PENDING_KEY)? {
            return Ok(key);
        }
        let key = at(&self.dir, Key::generate().map_err(std::io::Error::other))?;
        self.write(PENDING_KEY, key.to_pem().as_bytes())
            .map(|()| key)
    }

    pub(super) fn discard_pending_key(&self) -> Result<(), StoreError> {
        let path = self.dir.join(PENDING_KEY);
        at(&path, std::fs::remove_file(&path))
    }

    /// Replaces the trusted CAs, and returns whether they have changed.
    pub(super) fn save_ca(&self, pem: &[u8]) -> Result<bool, StoreError> {
        let is_same = self
            .read(CA)?
            .is_some_and(|stored| stored.as_bytes() == pem);
        if !is_same {
            self.write(CA, pem)?;
        }
        Ok(!is_same)
    }

    /// Writes the kubeconfig for the hub that a bootstrap kubeconfig names.
    pub(super) fn save_hub(&self, mut hub: NamedCluster) -> Result<(), StoreError> {
        let entry = hub.cluster.get_or_insert_default();
        let ca = match (
            entry.certificate_authority_data.take(),
            entry.certificate_authority.take(),
        ) {
            (Some(data), _) => Some(at(
                &self.dir.join(CA),
                STANDARD.decode(data).map_err(std::io::Error::other),
            )?),
            (None, Some(file)) => Some(at(Path::new(&file), std::fs::read(&file))?),
            (None, None) => None,
        };
        if let Some(ca) = ca {
            self.save_ca(&ca)?;
            entry.certificate_authority = Some(CA.to_owned());
        }
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "default-context",
            "contexts": [{"name": "default-context", "context": {"cluster": hub.name, "user": "default-auth"}}],
            "users": [{"name": "default-auth", "user": {"client-certificate": CERTIFICATE, "client-key": KEY}}],
            "clusters": [hub],
        });
        self.write(KUBECONFIG, format!("{kubeconfig:#}\n").as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use muster_pki::{Authority, SigningRequest};

    use super::*;

    fn issue(cluster: &str, key: &Key) -> String {
        let request = SigningRequest::create(&names::agent_subject(cluster, "a"), key).unwrap();
        let request = SigningRequest::parse(request.as_bytes()).unwrap();
        Authority::generate()
            .unwrap()
            .issue(&request, Timestamp::UNIX_EPOCH..Timestamp::now())
            .unwrap()
    }

    #[test]
    fn a_crash_between_certificate_and_key_loses_neither() {
        let root = tempfile::tempdir().unwrap();
        let store = CredentialStore::new(root.path(), "c1");
        let key = store.pending_key().unwrap();
        assert_eq!(
            store.pending_key().unwrap().fingerprint(),
            key.fingerprint()
        );
        store
            .write(CERTIFICATE, issue("c1", &key).as_bytes())
            .unwrap();
        store.recover().unwrap();
        assert!(
            store
                .certificate()
                .unwrap()
                .unwrap()
                .is_for(&store.key(KEY).unwrap().unwrap())
        );
        assert_ne!(
            store.pending_key().unwrap().fingerprint(),
            key.fingerprint()
        );
    }

    #[test]
    fn the_certificate_of_another_cluster_is_ignored() {
        let root = tempfile::tempdir().unwrap();
        let store = CredentialStore::new(root.path(), "c1");
        store
            .write(
                CERTIFICATE,
                issue("c2", &Key::generate().unwrap()).as_bytes(),
            )
            .unwrap();
        assert!(store.certificate().unwrap().is_none());
    }

    #[test]
    fn errors_name_the_file() {
        let root = tempfile::NamedTempFile::new().unwrap();
        let error = CredentialStore::new(root.path(), "c1")
            .agent_name()
            .unwrap_err();
        assert!(error.to_string().contains("c1/agent-name: "), "{error}");
    }
}
