//! Where a database is, and how to log in.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use muster_net::pem;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::error::PostgresError;
use super::hosts;
use super::parameters::{self, Parameters};
use super::tls::{Check, Verifier};
use crate::encryption::Keyring;

/// The values that muster accepts for the parameters that it reads itself.
const ALLOWED: &[(&str, &[&str])] = &[
    (
        "sslmode",
        &[
            "disable",
            "allow",
            "prefer",
            "require",
            "verify-ca",
            "verify-full",
        ],
    ),
    ("ssl", &["true"]),
    ("target_session_attrs", &["any", "read-write", "primary"]),
    ("gssencmode", &["disable", "prefer"]),
    (
        "ssl_min_protocol_version",
        &["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"],
    ),
];

/// A PostgreSQL database, for [`Storage::Postgres`](crate::Storage::Postgres).
///
/// ```
/// let mut database = muster_apiserver::Postgres::new("postgres://muster@db-a,db-b/fleet")?;
/// database.password_file = Some("/run/secrets/db-password".into());
/// assert_eq!(database.to_string(), "database fleet at db-a,db-b");
/// # Ok::<(), muster_apiserver::PostgresError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Postgres {
    config: Box<Config>,
    parameters: Parameters,
    pub(crate) keys: Keyring,
    /// The file with the password. It is read for every connection.
    pub password_file: Option<PathBuf>,
    /// The CAs that verify the server, instead of the system's. It is read for every connection.
    pub ca_file: Option<PathBuf>,
    /// How long the database may take to answer. The default is 10 s.
    pub timeout: Duration,
    /// How long the database keeps replaced versions of objects. A server that is away for longer
    /// loads all objects again. The default is 5 minutes.
    pub history: Duration,
    /// Where a server with many objects keeps their bodies, in a file without a name. The default is
    /// the system's directory for temporary files.
    pub page_dir: PathBuf,
    /// The file with the [identity](crate::ApiServer::identity) of the store that the database must
    /// hold. It is read for every connection, and if it is empty, any store will do. Without the
    /// file, the database must hold the store that the server has loaded, if it has.
    pub identity_file: Option<PathBuf>,
}

impl Postgres {
    /// Parses a connection string of libpq. Of several hosts, the first writable one is used.
    ///
    /// `sslmode` means what it does there, but TLS is required once a CA or a client certificate is
    /// named. Without `sslmode` it is `verify-full`, unless all hosts are on this machine.
    ///
    /// # Errors
    ///
    /// Fails if the string is malformed, names no host, or asks for something unsupported.
    pub fn new(url: &str) -> Result<Self, PostgresError> {
        let (url, mut parameters) = parameters::split(url);
        let config: Config = url
            .parse()
            .map_err(|error| PostgresError::Url(PostgresError::Client(error).to_string()))?;
        if config.get_hosts().is_empty() {
            return Err(PostgresError::Url("it names no host".to_owned()));
        }
        parameters.retain(|_, value| !value.is_empty());
        for (key, allowed) in ALLOWED {
            if parameters
                .get(*key)
                .is_some_and(|it| !allowed.contains(&it.as_str()))
            {
                let why = format!("muster needs {key} to be {}", allowed.join(" or "));
                return Err(PostgresError::Url(why));
            }
        }
        if parameters.contains_key("sslcert") != parameters.contains_key("sslkey") {
            let why = "sslcert and sslkey must be given together";
            return Err(PostgresError::Url(why.to_owned()));
        }
        Ok(Self {
            config: Box::new(config),
            parameters,
            keys: Keyring::default(),
            password_file: None,
            ca_file: None,
            timeout: Duration::from_secs(10),
            history: Duration::from_secs(300),
            page_dir: std::env::temp_dir(),
            identity_file: None,
        })
    }

    /// Checks the files without connecting.
    ///
    /// # Errors
    ///
    /// Fails if the password file or the CA file is unusable.
    pub fn check(&self) -> Result<(), PostgresError> {
        self.login().map(drop)
    }

    pub(crate) fn with_keys(&self, keys: &Keyring) -> Self {
        Self {
            keys: keys.clone(),
            ..self.clone()
        }
    }

    /// Reads the files.
    pub(super) fn login(&self) -> Result<(Config, MakeRustlsConnect), PostgresError> {
        let mut config = Config::clone(&self.config);
        if let Some(path) = &self.password_file {
            let password = muster_privatefiles::read_text(path).map_err(unusable(path))?;
            // Editors add a trailing newline.
            config.password(password.trim_end_matches(['\r', '\n']));
        }
        let (mode, check) = self.tls_mode()?;
        config.ssl_mode(mode);
        let (mut roots, mut pinned) = (rustls::RootCertStore::empty(), Vec::new());
        if let Some(path) = self.ca() {
            pinned = read(path, pem::certificates)?;
            roots = pem::roots(pinned.clone()).map_err(unusable(path))?;
        } else if mode != SslMode::Disable && check != Check::Nothing {
            roots = pem::system_roots();
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = Verifier {
            check,
            roots,
            pinned,
            algorithms: provider.signature_verification_algorithms,
        };
        let versions = match self.parameter("ssl_min_protocol_version") {
            Some("TLSv1.3") => &[&rustls::version::TLS13],
            _ => rustls::DEFAULT_VERSIONS,
        };
        let builder = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut tls = match self.parameter("sslcert").zip(self.parameter("sslkey")) {
            Some((chain, key)) => builder.with_client_auth_cert(
                read(Path::new(chain), pem::certificates)?,
                read(Path::new(key), pem::private_key)?,
            )?,
            None => builder.with_no_client_auth(),
        };
        // For sslnegotiation=direct.
        tls.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok((config, MakeRustlsConnect::new(tls)))
    }

    /// Returns whether connections to another machine may be open to an impostor.
    pub fn is_unverified(&self) -> bool {
        let is_checked = |(mode, check)| mode != SslMode::Disable && check != Check::Nothing;
        !self.tls_mode().is_ok_and(is_checked) && !self.config.get_hosts().iter().all(is_local)
    }

    fn parameter(&self, key: &str) -> Option<&str> {
        self.parameters.get(key).map(String::as_str)
    }

    fn ca(&self) -> Option<&Path> {
        let named = self.parameter("sslrootcert").filter(|it| *it != "system");
        self.ca_file.as_deref().or(named.map(Path::new))
    }

    fn tls_mode(&self) -> Result<(SslMode, Check), PostgresError> {
        let hosts = self.config.get_hosts();
        let wants_tls = self.ca_file.is_some()
            || ["sslrootcert", "sslcert"]
                .iter()
                .any(|key| self.parameters.contains_key(*key));
        let mode = self.parameter("sslmode");
        Ok(match mode.or(self.parameter("ssl").and(Some("require"))) {
            Some("disable") => (SslMode::Disable, Check::Nothing),
            _ if hosts.iter().all(|it| matches!(it, Host::Unix(_))) => {
                (SslMode::Disable, Check::Nothing)
            }
            None if !wants_tls && hosts.iter().all(is_local) => (SslMode::Disable, Check::Nothing),
            None | Some("verify-full") => (SslMode::Require, Check::CaAndName),
            Some("verify-ca") if self.ca().is_some() => (SslMode::Require, Check::Ca),
            Some("verify-ca") => {
                let why = "sslmode=verify-ca needs a CA file, such as sslrootcert";
                return Err(PostgresError::Url(why.to_owned()));
            }
            _ if self.ca_file.is_some() || self.parameter("sslrootcert") == Some("system") => {
                (SslMode::Require, Check::CaAndName)
            }
            _ if self.ca().is_some() => (SslMode::Require, Check::Ca),
            Some("allow" | "prefer") if !wants_tls => (SslMode::Prefer, Check::Nothing),
            Some(_) => (SslMode::Require, Check::Nothing),
        })
    }
}

fn read<T>(path: &Path, parse: fn(&[u8]) -> Result<T, pem::PemError>) -> Result<T, PostgresError> {
    parse(&std::fs::read(path).map_err(unusable(path))?).map_err(unusable(path))
}

/// Names the database and its hosts.
impl fmt::Display for Postgres {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = self.config.get_hosts().iter().map(hosts::name);
        let name = self.config.get_dbname().or(self.config.get_user());
        let hosts = hosts.collect::<Vec<_>>().join(",");
        write!(f, "database {} at {hosts}", name.unwrap_or("of this user"))
    }
}

fn is_local(host: &Host) -> bool {
    match host {
        Host::Tcp(name) => {
            name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        }
        Host::Unix(_) => true,
    }
}

fn unusable<E: fmt::Display>(path: &Path) -> impl Fn(E) -> PostgresError {
    move |error| PostgresError::File {
        path: path.to_owned(),
        why: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_is_required_beyond_this_machine() {
        for (url, mode) in [
            ("postgres://db/x", SslMode::Require),
            ("postgres://localhost,db/x", SslMode::Require),
            ("postgres://db/x?sslmode=prefer", SslMode::Prefer),
            ("host=db sslmode=prefer sslrootcert=ca", SslMode::Require),
            ("host=localhost sslrootcert=ca", SslMode::Require),
            ("postgres://db/x?sslmode=disable", SslMode::Disable),
            ("postgres://127.0.0.1,[::1]/x", SslMode::Disable),
            ("postgres:///x?host=/run/postgresql", SslMode::Disable),
            (
                "postgres://localhost/x?sslmode=verify-full",
                SslMode::Require,
            ),
        ] {
            assert_eq!(
                Postgres::new(url).unwrap().tls_mode().unwrap().0,
                mode,
                "{url}"
            );
        }
    }

    #[test]
    fn errors_name_the_cause_and_no_password() {
        let error = |url| Postgres::new(url).unwrap_err().to_string();
        assert!(error("postgres:///x").contains("names no host"));
        let text = error("postgres://me:s3cret@db/x?sslmode=maybe");
        assert!(
            text.contains("sslmode") && !text.contains("s3cret"),
            "{text}"
        );
        let mut database = Postgres::new("postgres://me:s3cret@db/x").unwrap();
        assert!(!format!("{database} {database:?}").contains("s3cret"));
        database.ca_file = Some("/dev/null".into());
        let text = database.check().unwrap_err().to_string();
        assert_eq!(text, "failed to read /dev/null: it has no certificate");
    }
}
