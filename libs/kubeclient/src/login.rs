//! Keeps the credentials of a client current.

use std::time::Duration;

use jiff::Timestamp;
use kube::Config;
use tokio::time::Instant;
use tracing::warn;

use crate::credentials::Credentials;
use crate::kubeconfig::reread;
use crate::login_error::LoginError;
use crate::plugin::{self, Issued};
use crate::pool::{Pool, Protocol, pool};

/// How often a busy client reads its files.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The least time between two attempts after a failure or a 401.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// A plugin runs again this long before its credential expires, or halfway there if that is later.
const RENEW_BEFORE: Duration = Duration::from_secs(60);

/// What a request has found out about its pool.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Trouble {
    /// The server rejects the credentials.
    Rejected,
    /// A connection is dead, and its idle siblings probably are too.
    Silent,
}

pub(crate) struct Login {
    config: Config,
    protocol: Protocol,
    /// The plugin's last answer, and when to ask again.
    issued: Option<(Issued, Timestamp)>,
    /// What the pool was made with.
    source: Option<(Credentials, Option<Vec<Vec<u8>>>)>,
    pool: Result<Pool, LoginError>,
    /// The time of the last attempt, and how long it holds.
    checked: Option<(Instant, Duration)>,
    is_rejected: bool,
}

impl Login {
    pub(crate) fn new(config: Config, protocol: Protocol) -> Self {
        Self {
            config,
            protocol,
            issued: None,
            source: None,
            pool: Err(LoginError::Unread),
            checked: None,
            is_rejected: false,
        }
    }

    /// Reads the files, to find mistakes at once. Runs no plugin.
    pub(crate) fn check(&mut self) -> Result<(), LoginError> {
        let user = &self.config.auth_info;
        if Credentials::needs_plugin(user) || user.auth_provider.is_some() {
            return Ok(());
        }
        self.load(&Issued::default())?;
        self.checked = Some((Instant::now(), CHECK_INTERVAL));
        Ok(())
    }

    pub(crate) fn pool(&self) -> Result<Pool, LoginError> {
        self.pool.clone()
    }

    pub(crate) fn report(&mut self, trouble: Trouble) {
        match trouble {
            Trouble::Rejected => self.is_rejected = true,
            Trouble::Silent => self.source = None,
        }
        if let Some((_, holds)) = &mut self.checked {
            *holds = RETRY_INTERVAL.min(*holds);
        }
    }

    pub(crate) fn is_due(&self) -> bool {
        self.checked.is_none_or(|(at, holds)| at.elapsed() >= holds)
    }

    /// Reads the files, and runs the plugin if that is due. After a failure, such as half of a new
    /// pair of files, the credentials stay unless the server has rejected them.
    pub(crate) async fn refresh(&mut self) {
        let renewed = self.renew().await;
        let renewal = self.issued.as_ref().map(|(_, at)| until(*at));
        let mut holds = CHECK_INTERVAL.min(renewal.unwrap_or(Duration::MAX));
        match renewed {
            Ok(()) => self.is_rejected = false,
            Err(why) if self.is_rejected || self.pool.is_err() => {
                (self.pool, self.source) = (Err(why), None);
                holds = RETRY_INTERVAL;
            }
            Err(why) => {
                let server = self.config.cluster_url.host();
                warn!(
                    server, %why, "failed to renew credentials, keeping the old ones"
                );
                holds = CHECK_INTERVAL;
            }
        }
        self.checked = Some((Instant::now(), holds.max(RETRY_INTERVAL / 4)));
    }

    async fn renew(&mut self) -> Result<(), LoginError> {
        if self.checked.is_some() {
            reread(&mut self.config);
        }
        let user = &self.config.auth_info;
        let plugin = user.exec.as_ref();
        let issued = match (plugin, &self.issued) {
            _ if !Credentials::needs_plugin(user) => None,
            (_, Some((_, at))) if !self.is_rejected && !until(*at).is_zero() => self.issued.clone(),
            (Some(plugin), _) => Some(with_renewal(plugin::run(plugin).await?)),
            (None, _) => None,
        };
        self.load(&issued.clone().map(|(it, _)| it).unwrap_or_default())?;
        self.issued = issued;
        Ok(())
    }

    /// Makes a new pool if the credentials have changed. Open watches keep their connections.
    fn load(&mut self, issued: &Issued) -> Result<(), LoginError> {
        let credentials = Credentials::read(&self.config.auth_info, issued)?;
        let source = (credentials, self.config.root_cert.clone());
        if self.source.as_ref() != Some(&source) {
            let pool = pool(&self.config, &source.0, self.protocol)
                .map_err(|error| LoginError::Setup(error.to_string()))?;
            (self.pool, self.source) = (Ok(pool), Some(source));
        }
        Ok(())
    }
}

fn with_renewal(issued: Issued) -> (Issued, Timestamp) {
    let at = issued.expiration_timestamp.map(|expiry| {
        let early = RENEW_BEFORE.min(until(expiry) / 2);
        expiry.checked_sub(early).unwrap_or(expiry)
    });
    (issued, at.unwrap_or(Timestamp::MAX))
}

fn until(time: Timestamp) -> Duration {
    Duration::try_from(time.duration_since(Timestamp::now())).unwrap_or_default()
}
