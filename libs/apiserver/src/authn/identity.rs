//! The server's keys: its CA, the administrator's token, and the key that signs other tokens.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_net::pem;
use muster_pki::jwt::Signer;
use muster_pki::{Authority, Certificate, Key, PkiError};
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::server::WebPkiClientVerifier;

/// Files in the identity's directory.
const CA_CERTIFICATE: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
const TOKEN: &str = "token";
const SIGNING_KEY: &str = "service-account.key";
/// The key and certificate of the next CA, during a rotation.
const NEXT_CA: &str = "next-ca.pem";
/// The same after the rotation, until the next start has replaced the old CA with it.
const PROMOTED_CA: &str = "promoted-ca.pem";
/// Present while the others are written, so that a killed first start can be repeated.
const UNFINISHED: &str = "unfinished";

/// The identity could not be created or loaded.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file exists but is unusable. It was not modified.
    #[error("failed to read {}: {why}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// A file could not be written.
    #[error("failed to write {}: {why}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        why: String,
    },
    /// Certificate generation failed.
    #[error("failed to generate certificates: {0}")]
    Certificate(String),
}

/// The server's keys, optionally persisted in a directory.
///
/// A CA is replaced in two steps. After [`begin_rotation`](Self::begin_rotation), the next CA signs
/// client certificates while the old one still serves, and both are trusted. After
/// [`finish_rotation`](Self::finish_rotation), only the new one remains. A running server sees
/// neither step until it is restarted.
pub struct Identity {
    ca: Authority,
    next_ca: Option<Authority>,
    pub(crate) token: String,
    pub(crate) signer: Signer,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

fn made(error: impl fmt::Display) -> IdentityError {
    IdentityError::Certificate(error.to_string())
}

fn unusable(path: &Path) -> impl Fn(PkiError) -> IdentityError {
    move |error| IdentityError::Read {
        path: path.to_owned(),
        why: error.to_string(),
    }
}

impl Identity {
    /// Loads the identity from a directory, creating it if needed.
    ///
    /// # Errors
    ///
    /// Fails if a file is unusable or cannot be written.
    pub fn load(dir: Option<&Path>) -> Result<Self, IdentityError> {
        let Some(dir) = dir else {
            return Self::generate(&Key::generate().map_err(made)?);
        };
        // Servers that share a storage share this directory, and may start together.
        if !dir.exists() {
            muster_privatefiles::create_dir_all(dir).map_err(not_written(dir))?;
        }
        let _lock = std::fs::File::open(dir).inspect(|dir| drop(dir.lock()));
        let found = [CA_CERTIFICATE, CA_KEY, TOKEN].map(|name| dir.join(name));
        if dir.join(UNFINISHED).exists() || found.iter().all(|path| !path.exists()) {
            let identity = Self::generate(&signing_key(dir)?)?;
            identity.save(dir)?;
            return Ok(identity);
        }
        if let Some(ca) = read_authority(&dir.join(PROMOTED_CA))? {
            write_authority(dir, &ca)?;
            std::fs::remove_file(dir.join(PROMOTED_CA)).map_err(not_written(dir))?;
        }
        let [certificate, key, token] = found;
        for secret in [dir, &key, &token] {
            // A missing file is reported below.
            if secret.exists() {
                muster_privatefiles::narrow(secret).map_err(|e| IdentityError::Read {
                    path: secret.to_owned(),
                    why: e.to_string(),
                })?;
            }
        }
        let ca_key = Key::parse(&read(&key)?).map_err(unusable(&key))?;
        let ca = Authority::new(read(&certificate)?, ca_key).map_err(unusable(&certificate))?;
        let text = read(&token)?.trim().to_owned();
        if text.is_empty() {
            return Err(IdentityError::Read {
                path: token,
                why: "it is empty".to_owned(),
            });
        }
        if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(IdentityError::Read {
                path: token,
                why: "it must hold one token: a single line of printable ASCII without spaces"
                    .to_owned(),
            });
        }
        Ok(Self {
            ca,
            next_ca: read_authority(&dir.join(NEXT_CA))?,
            token: text,
            signer: Signer::new(&signing_key(dir)?).map_err(made)?,
        })
    }

    fn generate(signing_key: &Key) -> Result<Self, IdentityError> {
        let secret: [u8; 32] = rand::random();
        Ok(Self {
            ca: Authority::generate().map_err(made)?,
            next_ca: None,
            token: hex::encode(secret),
            signer: Signer::new(signing_key).map_err(made)?,
        })
    }

    fn save(&self, dir: &Path) -> Result<(), IdentityError> {
        let unfinished = dir.join(UNFINISHED);
        write(&unfinished, "")?;
        write(&dir.join(TOKEN), &self.token)?;
        write_authority(dir, &self.ca)?;
        std::fs::remove_file(unfinished)
            .and_then(|()| std::fs::File::open(dir)?.sync_all())
            .map_err(not_written(dir))
    }

    /// Returns the certificate of the next CA in `dir`, if a rotation has begun.
    ///
    /// # Errors
    ///
    /// Fails if its file is unusable.
    pub fn next_ca(dir: &Path) -> Result<Option<Certificate>, IdentityError> {
        Ok(read_authority(&dir.join(NEXT_CA))?.map(|ca| ca.certificate().clone()))
    }

    /// Creates the next CA in `dir`, unless there is one.
    ///
    /// # Errors
    ///
    /// Fails if `dir` holds no identity or cannot be written.
    pub fn begin_rotation(dir: &Path) -> Result<(), IdentityError> {
        read(&dir.join(CA_CERTIFICATE))?;
        if Self::next_ca(dir)?.is_some() {
            return Ok(());
        }
        let next = Authority::generate().map_err(made)?;
        write(&dir.join(NEXT_CA), &(next.key().to_pem() + next.pem()))
    }

    /// Makes the next CA in `dir` the only one.
    ///
    /// # Errors
    ///
    /// Fails if no rotation has begun.
    pub fn finish_rotation(dir: &Path) -> Result<(), IdentityError> {
        std::fs::rename(dir.join(NEXT_CA), dir.join(PROMOTED_CA))
            .and_then(|()| std::fs::File::open(dir)?.sync_all())
            .map_err(not_written(dir))
    }

    /// Returns the trusted CAs as PEM. The last one signs client certificates.
    pub fn ca_bundle(&self) -> String {
        let all = std::iter::once(&self.ca).chain(&self.next_ca);
        all.map(Authority::pem).collect()
    }

    /// Derives a bearer token for [`ServeOptions::tokens`](crate::ServeOptions::tokens). It lasts as
    /// long as the administrator's token, and does not reveal it.
    pub fn derive_token(&self, purpose: &str) -> String {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, self.token.as_bytes());
        hex::encode(ring::hmac::sign(&key, purpose.as_bytes()))
    }

    pub(crate) fn client_issuer(&self) -> &Authority {
        self.next_ca.as_ref().unwrap_or(&self.ca)
    }

    /// Builds a TLS configuration that accepts client certificates of the trusted CAs. Its new server
    /// certificate is valid for `localhost`, the loopback addresses, and these names and addresses.
    ///
    /// # Errors
    ///
    /// Fails if a name is invalid.
    pub fn server_config(&self, names: &[String]) -> Result<ServerConfig, IdentityError> {
        let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
        let (certificate, key) = self
            .ca
            .issue_server([&local, names].concat())
            .map_err(made)?;
        let chain = pem::certificates(certificate.as_bytes()).map_err(made)?;
        let trusted = pem::certificates(self.ca_bundle().as_bytes()).map_err(made)?;
        let roots = Arc::new(pem::roots(trusted).map_err(made)?);
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let clients = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
        ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(made)?
            .with_client_cert_verifier(clients.allow_unauthenticated().build().map_err(made)?)
            .with_single_cert(chain, PrivatePkcs8KeyDer::from(key.to_der()).into())
            .map_err(made)
    }
}

/// Reads the key that signs tokens, or creates it. Earlier releases had none.
fn signing_key(dir: &Path) -> Result<Key, IdentityError> {
    let path = dir.join(SIGNING_KEY);
    if !path.exists() {
        muster_privatefiles::create_dir_all(dir).map_err(not_written(dir))?;
        write(&path, &Key::generate().map_err(made)?.to_pem())?;
    }
    Key::parse(&read(&path)?).map_err(unusable(&path))
}

/// Reads a file that holds a key and then its certificate, if it exists.
fn read_authority(path: &Path) -> Result<Option<Authority>, IdentityError> {
    if !path.exists() {
        return Ok(None);
    }
    let text = read(path)?;
    let (key, certificate) = text.split_at(text.find("-----BEGIN CERTIFICATE").unwrap_or(0));
    let authority = Key::parse(key).and_then(|key| Authority::new(certificate.to_owned(), key));
    authority.map(Some).map_err(unusable(path))
}

fn write_authority(dir: &Path, ca: &Authority) -> Result<(), IdentityError> {
    write(&dir.join(CA_KEY), &ca.key().to_pem())?;
    write(&dir.join(CA_CERTIFICATE), ca.pem())
}

fn read(path: &Path) -> Result<String, IdentityError> {
    std::fs::read_to_string(path).map_err(|e| IdentityError::Read {
        path: path.to_owned(),
        why: e.to_string(),
    })
}

fn write(path: &Path, text: &str) -> Result<(), IdentityError> {
    muster_privatefiles::replace(path, text.as_bytes()).map_err(not_written(path))
}

fn not_written(path: &Path) -> impl Fn(std::io::Error) -> IdentityError {
    move |error| IdentityError::Write {
        path: path.to_owned(),
        why: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_kept_in_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let first = Identity::load(Some(dir.path())).unwrap();
        let second = Identity::load(Some(dir.path())).unwrap();
        assert_eq!(
            (first.ca_bundle(), &first.token, first.signer.jwks()),
            (second.ca_bundle(), &second.token, second.signer.jwks())
        );
        assert_ne!(Identity::load(None).unwrap().token, first.token);
    }

    #[test]
    fn a_rotation_trusts_both_cas_and_then_the_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let load = || Identity::load(Some(dir.path())).unwrap();
        assert!(Identity::begin_rotation(dir.path()).is_err());
        let old = load().ca_bundle();
        assert!(Identity::finish_rotation(dir.path()).is_err());
        Identity::begin_rotation(dir.path()).unwrap();
        let new = load().client_issuer().pem().to_owned();
        Identity::begin_rotation(dir.path()).unwrap();
        assert_eq!(load().ca_bundle(), old + &new);
        Identity::finish_rotation(dir.path()).unwrap();
        // A start that was killed after it had replaced the key.
        std::fs::write(dir.path().join(CA_KEY), Key::generate().unwrap().to_pem()).unwrap();
        assert_eq!([load().ca_bundle(), load().ca_bundle()], [new.clone(), new]);
    }

    #[test]
    fn damaged_files_are_named_and_left_alone() {
        for (name, text) in [
            (CA_CERTIFICATE, "x"),
            (CA_KEY, "x"),
            (TOKEN, "\n"),
            (SIGNING_KEY, "x"),
            (NEXT_CA, "x"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            Identity::load(Some(dir.path())).unwrap();
            std::fs::write(dir.path().join(name), text).unwrap();
            let error = Identity::load(Some(dir.path())).err().unwrap().to_string();
            assert!(error.contains(name), "{error}");
            assert_eq!(
                std::fs::read_to_string(dir.path().join(name)).unwrap(),
                text
            );
        }
        let dir = tempfile::tempdir().unwrap();
        Identity::load(Some(dir.path())).unwrap();
        std::fs::remove_file(dir.path().join(CA_KEY)).unwrap();
        assert!(Identity::load(Some(dir.path())).is_err());
    }

    #[cfg(unix)]
    #[test]
    fn secrets_are_readable_by_their_owner_only() {
        use std::os::unix::fs::PermissionsExt;
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("pki");
        let modes = || {
            let of = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
            [of(&dir), of(&dir.join(CA_KEY)), of(&dir.join(TOKEN))]
        };
        Identity::load(Some(&dir)).unwrap();
        assert_eq!(modes(), [0o700, 0o600, 0o600]);
        // An older release or a file copy may have left these modes.
        for (path, mode) in [
            (&dir, 0o755),
            (&dir.join(CA_KEY), 0o644),
            (&dir.join(TOKEN), 0o640),
        ] {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
        }
        Identity::load(Some(&dir)).unwrap();
        assert_eq!(modes(), [0o700, 0o600, 0o600]);
    }
}
