//! Turns the section `[auth]` into options of the embedded API server.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use muster_apiserver::{
    AuditLog, AuditPolicy, Handler, Oidc, ServeOptions, UserInfo, parse_token_file,
};
use muster_pki::jwt::KeySet;
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_settings::Settings;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::audit_file;
use crate::daemon::HubError;
use crate::daemon::context::Context;
use crate::daemon::file_changes::wait_for_change;
use crate::provider::Provider;

const KEYS_INTERVAL: Duration = Duration::from_secs(60);
/// Anyone can send a token with an unknown key, which asks for a fetch.
const MIN_KEYS_INTERVAL: Duration = Duration::from_secs(2);

/// The contents of the files that the section names.
#[derive(Default)]
pub(in crate::daemon) struct AuthFiles {
    tokens: BTreeMap<String, UserInfo>,
    providers: Vec<(Provider, KeySet)>,
    policy: AuditPolicy,
}

fn unusable<E>(key: &'static str, path: &Path) -> impl FnOnce(E) -> HubError
where
    E: Error + Send + Sync + 'static,
{
    let path = path.to_owned();
    move |source| HubError::Auth {
        key,
        path,
        source: Box::new(source),
    }
}

fn parse<T, E>(
    key: &'static str,
    path: &Path,
    parser: fn(&str) -> Result<T, E>,
) -> Result<T, HubError>
where
    E: Error + Send + Sync + 'static,
{
    parser(&muster_privatefiles::read_text(path).map_err(unusable(key, path))?)
        .map_err(unusable(key, path))
}

/// Reads and validates the files.
pub(in crate::daemon) fn read_auth_files(settings: &Settings) -> Result<AuthFiles, HubError> {
    let auth = &settings.auth;
    let mut files = AuthFiles {
        policy: super::queries::audit_policy(),
        ..AuthFiles::default()
    };
    if let Some(path) = &auth.token_file {
        files.tokens = parse("auth.token_file", path, parse_token_file)?;
    }
    for issuer in settings.all_issuers() {
        let is_listed = settings.issuers.contains(&issuer);
        let (key, provider) = (
            if is_listed {
                "issuers"
            } else {
                "auth.oidc_jwks"
            },
            Provider(issuer),
        );
        let keys = provider
            .local_keys()
            .map_err(unusable(key, Path::new(&provider.0.url)))?;
        files.providers.push((provider, keys.unwrap_or_default()));
    }
    if let Some(path) = &auth.audit_policy_file {
        files.policy = parse("auth.audit_policy_file", path, AuditPolicy::parse)?;
    }
    Ok(files)
}

/// Keeps a listener's tokens those of a file, and the hub's `own`.
pub(super) async fn follow_tokens(
    path: PathBuf,
    own: BTreeMap<String, UserInfo>,
    listener: Handler,
) {
    loop {
        let changed = wait_for_change(&[path.display().to_string()]);
        match parse("auth.token_file", &path, parse_token_file) {
            Ok(listed) => listener.set_tokens(listed.into_iter().chain(own.clone()).collect()),
            Err(error) => warn!(%error, "failed to read the tokens, keeping the previous ones"),
        }
        changed.await;
    }
}

/// Reloads a provider's keys until the future is dropped. After a failure, the old ones stay.
async fn follow_keys(provider: Provider, keys: watch::Sender<KeySet>, wanted: Arc<Notify>) {
    let mut backoff = Backoff::new(BackoffPolicy::REQUEST);
    loop {
        match Box::pin(provider.keys()).await {
            Ok(new) => {
                keys.send_replace(new);
                backoff.succeeded();
                sleep(MIN_KEYS_INTERVAL).await;
                let _ = timeout(KEYS_INTERVAL, wanted.notified()).await;
            }
            Err(error) => {
                warn!(issuer = provider.0.url, %error, "failed to load an issuer's keys, retrying");
                sleep(backoff.failed()).await;
            }
        }
    }
}

/// Returns the options, and starts the tasks behind them.
pub(super) fn serve_options(
    settings: &Settings,
    context: &Context,
) -> Result<ServeOptions, HubError> {
    let auth = &settings.auth;
    let AuthFiles {
        tokens,
        providers,
        policy,
    } = read_auth_files(settings)?;
    let mut options = ServeOptions {
        tokens,
        certificate_lifetime: Some(auth.certificate_lifetime),
        ..ServeOptions::default()
    };
    for (provider, keys) in providers {
        let ((sender, keys), issuer) = (watch::channel(keys), provider.0.clone());
        let wants_keys = Arc::<Notify>::default();
        context.spawn(follow_keys(provider, sender, Arc::clone(&wants_keys)));
        options.issuers.push(Oidc {
            issuer: issuer.url,
            audiences: issuer
                .audiences
                .into_iter()
                .chain(issuer.client_id)
                .collect(),
            username_claim: issuer.username_claim,
            groups_claim: issuer.groups_claim,
            prefix: issuer.prefix,
            required_claims: issuer.required_claims,
            keys,
            wants_keys,
        });
    }
    if let Some(path) = &auth.audit_log {
        let write = audit_file::start(path).map_err(unusable("auth.audit_log", path))?;
        options.audit = Some(AuditLog { policy, write });
    }
    Ok(options)
}
