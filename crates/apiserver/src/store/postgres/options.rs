//! Where a database is, and how to log in.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use muster_net::pem;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, TargetSessionAttrs};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::error::PostgresError;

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
    /// Parses a URL in the syntax of libpq. Of several hosts, the first writable one is used.
    ///
    /// TLS always verifies the server's certificate and name. Without `sslmode`, it is required
    /// unless all hosts are on this machine.
    ///
    /// # Errors
    ///
    /// Fails if the URL is malformed or names no host.
    pub fn new(url: &str) -> Result<Self, PostgresError> {
        let url = url.replace("sslmode=verify-full", "sslmode=require");
        let mut config: Config = url
            .parse()
            .map_err(|error| PostgresError::Url(PostgresError::Client(error).to_string()))?;
        if config.get_hosts().is_empty() {
            return Err(PostgresError::Url("it names no host".to_owned()));
        }
        if !url.contains("sslmode=") {
            config.ssl_mode(if config.get_hosts().iter().all(is_local) {
                SslMode::Disable
            } else {
                SslMode::Require
            });
        }
        if config.get_application_name().is_none() {
            config.application_name("muster");
        }
        // A standby may lag behind what clients have seen.
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        Ok(Self {
            config: Box::new(config),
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

    /// Reads the files.
    pub(super) fn login(&self) -> Result<(Config, MakeRustlsConnect), PostgresError> {
        let mut config = Config::clone(&self.config);
        if let Some(path) = &self.password_file {
            let password = std::fs::read_to_string(path).map_err(unusable(path))?;
            // Editors add a trailing newline.
            config.password(password.trim_end_matches(['\r', '\n']));
        }
        if config.get_connect_timeout().is_none() {
            // A host that drops packets must leave time for the others.
            let hosts = u32::try_from(config.get_hosts().len()).unwrap_or(u32::MAX);
            config.connect_timeout(self.timeout / hosts.saturating_add(1));
        }
        let roots = match &self.ca_file {
            Some(path) => {
                let data = std::fs::read(path).map_err(unusable(path))?;
                let certificates = pem::certificates(&data).map_err(unusable(path))?;
                pem::roots(certificates).map_err(unusable(path))?
            }
            None if config.get_ssl_mode() == SslMode::Disable => rustls::RootCertStore::empty(),
            None => pem::system_roots(),
        };
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok((config, MakeRustlsConnect::new(tls)))
    }
}

/// Names the database and its hosts.
impl fmt::Display for Postgres {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = self.config.get_hosts().iter().map(|host| match host {
            Host::Tcp(name) => name.clone(),
            Host::Unix(dir) => dir.display().to_string(),
        });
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
            ("postgres://db/x?sslmode=disable", SslMode::Disable),
            ("postgres://127.0.0.1,[::1]/x", SslMode::Disable),
            ("postgres:///x?host=/run/postgresql", SslMode::Disable),
            (
                "postgres://localhost/x?sslmode=verify-full",
                SslMode::Require,
            ),
        ] {
            assert_eq!(
                Postgres::new(url).unwrap().config.get_ssl_mode(),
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
