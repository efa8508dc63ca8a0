//! Asks the hub's API who a token belongs to and what a user may do, and remembers the answers.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use k8s_openapi::api::authentication::v1::{TokenReview, UserInfo};
use k8s_openapi::api::authorization::v1::{
    NonResourceAttributes, ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use kube::api::PostParams;
use kube::{Api, Client};
use ring::digest::{Context, SHA256};
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::{Instant, timeout};
use tonic::Status;
use tracing::warn;

/// A cluster that has just been accepted gets in after this long.
const DENIAL_TTL: Duration = Duration::from_secs(1);
/// Entries per cache. A connected agent needs up to ten.
const MAX_ENTRIES: usize = 100_000;
/// Reviews in flight, for tokens and for rights each. Anyone can cause the former.
const MAX_CONCURRENT: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns whether a review is granted. It runs for every event, so it must be fast.
pub type IsAllowed = Arc<dyn Fn(&SubjectAccessReviewSpec) -> bool + Send + Sync>;

/// A SHA-256 digest.
pub(super) type Key = [u8; 32];

/// An authenticated user.
#[derive(Debug)]
pub(super) struct User {
    pub(super) info: UserInfo,
    /// Differs between users that may have different rights.
    pub(super) key: Key,
}

impl User {
    pub(super) fn new(info: UserInfo) -> Arc<Self> {
        let key = sha256(&[format!("{info:?}").as_bytes()]);
        Arc::new(Self { info, key })
    }

    pub(super) fn name(&self) -> &str {
        self.info.username.as_deref().unwrap_or_default()
    }
}

/// Something that a user may be allowed to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Right {
    /// A verb on the objects of a cluster, as OCM's server reviews it.
    Cluster {
        verb: &'static str,
        group: &'static str,
        /// With its subresource, if any, after a slash.
        resource: &'static str,
        cluster: String,
    },
    /// `pub` or `sub` on the URL `/sources/<id>`, as Maestro reviews it.
    Source { verb: &'static str, id: String },
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster {
                verb,
                resource,
                cluster,
                ..
            } => {
                write!(f, "{verb} {resource} of cluster {cluster}")
            }
            Self::Source { verb, id } => write!(f, "{verb} /sources/{id}"),
        }
    }
}

impl Right {
    fn key(&self, user: &User) -> Key {
        let (verb, resource, name) = match self {
            Self::Cluster {
                verb,
                resource,
                cluster,
                ..
            } => (verb, *resource, cluster),
            Self::Source { verb, id } => (verb, "", id),
        };
        let question = format!("{verb} {resource} {name}");
        sha256(&[&user.key, question.as_bytes()])
    }

    fn review(&self, User { info, .. }: &User) -> SubjectAccessReview {
        let mut spec = SubjectAccessReviewSpec {
            user: info.username.clone(),
            uid: info.uid.clone(),
            groups: info.groups.clone(),
            extra: info.extra.clone(),
            ..SubjectAccessReviewSpec::default()
        };
        match self {
            Self::Cluster {
                verb,
                group,
                resource,
                cluster,
            } => {
                let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
                spec.resource_attributes = Some(ResourceAttributes {
                    verb: Some((*verb).to_owned()),
                    group: Some((*group).to_owned()),
                    resource: Some(resource.to_owned()),
                    subresource: Some(subresource.to_owned()),
                    namespace: Some(cluster.clone()),
                    name: (resource == "managedclusters").then(|| cluster.clone()),
                    ..ResourceAttributes::default()
                });
            }
            Self::Source { verb, id } => {
                spec.non_resource_attributes = Some(NonResourceAttributes {
                    verb: Some((*verb).to_owned()),
                    path: Some(format!("/sources/{id}")),
                });
            }
        }
        SubjectAccessReview {
            spec,
            ..SubjectAccessReview::default()
        }
    }
}

/// When an answer expires, and the answer. `None` is a denial.
type Answer<T> = OnceCell<(Instant, Option<T>)>;

/// Answers by key. Concurrent callers share one review.
struct Cache<T> {
    answers: Mutex<HashMap<Key, Arc<Answer<T>>>>,
    reviewing: Semaphore,
    ttl: Duration,
}

impl<T: Clone> Cache<T> {
    fn new(ttl: Duration) -> Self {
        Self {
            answers: Mutex::default(),
            reviewing: Semaphore::new(MAX_CONCURRENT),
            ttl,
        }
    }

    fn entry(&self, key: Key) -> Arc<Answer<T>> {
        let now = Instant::now();
        let is_current = |answer: &Arc<Answer<T>>| match answer.get() {
            Some((expires, _)) => now < *expires,
            None => Arc::strong_count(answer) > 1,
        };
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(answer) = answers.get(&key).filter(|answer| is_current(answer)) {
            return Arc::clone(answer);
        }
        if answers.len() == answers.capacity() {
            answers.retain(|_, answer| is_current(answer));
            if answers.len() > MAX_ENTRIES {
                answers.clear();
            }
            // Leaves enough room that sweeps are rare.
            let room = answers.len();
            answers.reserve(room);
        }
        let answer = Arc::<Answer<T>>::default();
        answers.insert(key, Arc::clone(&answer));
        answer
    }

    async fn get<F>(&self, key: Key, review: impl FnOnce() -> F) -> Result<Option<T>, Status>
    where
        F: Future<Output = kube::Result<Option<T>>>,
    {
        let entry = self.entry(key);
        if let Some((_, answer)) = entry.get() {
            return Ok(answer.clone());
        }
        let ask = entry.get_or_try_init(async || {
            let _permit = self.reviewing.acquire().await;
            let answer = review().await?;
            let ttl = answer
                .as_ref()
                .map_or(DENIAL_TTL.min(self.ttl), |_| self.ttl);
            Ok::<_, kube::Error>((Instant::now() + ttl, answer))
        });
        let error = match Box::pin(timeout(TIMEOUT, ask)).await {
            Ok(Ok((_, answer))) => return Ok(answer.clone()),
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        warn!(error, "failed to review a gRPC client");
        Err(Status::unavailable("failed to review the credentials"))
    }
}

/// The reviews of one server.
pub(super) struct Reviews {
    hub: Client,
    tokens: Cache<Arc<User>>,
    rights: Cache<()>,
    is_allowed: Option<IsAllowed>,
}

impl Reviews {
    pub(super) fn new(hub: Client, ttl: Duration, is_allowed: Option<IsAllowed>) -> Self {
        Self {
            hub,
            tokens: Cache::new(ttl),
            rights: Cache::new(ttl),
            is_allowed,
        }
    }

    /// Returns the user of a token, or `None` if it is invalid.
    pub(super) async fn user(&self, token: &str) -> Result<Option<Arc<User>>, Status> {
        let review = async || {
            let mut review = TokenReview::default();
            token.clone_into(&mut review.spec.token);
            let reviews = Api::all(self.hub.clone());
            let status = reviews
                .create(&PostParams::default(), &review)
                .await?
                .status;
            let status = status.filter(|status| status.authenticated == Some(true));
            Ok(status.and_then(|status| status.user).map(User::new))
        };
        self.tokens.get(sha256(&[token.as_ref()]), review).await
    }

    pub(super) async fn allows(&self, user: &User, right: &Right) -> Result<bool, Status> {
        if let Some(is_allowed) = &self.is_allowed {
            return Ok(is_allowed(&right.review(user).spec));
        }
        let review = async || {
            let (reviews, review) = (Api::all(self.hub.clone()), right.review(user));
            let status = reviews
                .create(&PostParams::default(), &review)
                .await?
                .status;
            Ok(status.filter(|status| status.allowed).map(drop))
        };
        Ok(self.rights.get(right.key(user), review).await?.is_some())
    }
}

fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let (mut digest, mut hash) = (Context::new(&SHA256), [0; 32]);
    for part in parts {
        digest.update(part);
    }
    hash.copy_from_slice(digest.finish().as_ref());
    hash
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    const TTL: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn grants_are_remembered_longer_than_denials() {
        let (cache, asked) = (Cache::new(TTL), AtomicU32::new(0));
        let get = async |key: u8, answer: Option<()>| {
            let review = async || {
                asked.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                Ok(answer)
            };
            cache.get([key; 32], review).await.unwrap()
        };
        tokio::join!(get(1, Some(())), get(1, Some(())), get(2, None));
        assert_eq!(asked.load(Ordering::Relaxed), 2);
        tokio::time::advance(DENIAL_TTL).await;
        assert_eq!(
            (get(1, None).await, get(2, Some(())).await),
            (Some(()), Some(()))
        );
        tokio::time::advance(TTL).await;
        assert_eq!(get(1, None).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_review_that_hangs_is_neither_a_grant_nor_remembered() {
        let cache = Cache::<()>::new(TTL);
        let status = cache.get([0; 32], std::future::pending).await.unwrap_err();
        assert_eq!(status.code(), tonic::Code::Unavailable);
        assert!(
            cache
                .get([0; 32], async || Ok(Some(())))
                .await
                .unwrap()
                .is_some()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn expired_answers_are_forgotten() {
        let cache = Cache::<()>::new(TTL);
        for number in 0..10_000_u32 {
            let key = sha256(&[&number.to_le_bytes()]);
            cache.get(key, async || Ok(None)).await.unwrap();
            tokio::time::advance(DENIAL_TTL / 10).await;
        }
        assert!(cache.answers.lock().unwrap().len() < 100);
    }
}
