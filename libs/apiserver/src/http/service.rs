//! The server as a tower service: parses, authorizes and routes each request.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use http::{HeaderMap, Method, Request, Response, Version, header, request};
use http_body::Body;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use muster_net::packing;
use muster_watchdog::Task;

use super::audit::{AuditLog, Record};
use super::response::error_response;
use super::{dispatch, non_resource};
use crate::authn::{Authenticator, bearer_token};
use crate::authz::attributes::Attributes;
use crate::authz::{self, UserInfo};
use crate::model::api_error::{ApiError, ApiResult};
use crate::model::budget::{Budget, Lease};
use crate::model::standing::Standing;
use crate::model::unreadable;
use crate::model::warnings::Warnings;
use crate::resources::registry::{ResourceDef, Types, api_version};
use crate::store::WriteError;
use crate::verbs::backup::BACKUP_PATH;
use crate::verbs::call::{Call, Recheck};
use crate::verbs::field_manager;
use crate::verbs::sent_spec::Sent;
use crate::verbs::state::ServerState;
use crate::wire::body::ApiBody;
use crate::wire::encoding::Encoding;
use crate::wire::gzip;
use crate::wire::negotiate::{self, Form, Media};
use crate::wire::path::{self, Target};
use crate::wire::query::Query;

/// The maximum request body size, as in kube-apiserver.
const MAX_BODY_BYTES: usize = 3 * 1024 * 1024;

/// The time until the response has to begin, as in kube-apiserver.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the response to a failed request waits for the rest of its body.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The memory of any request.
const REQUEST_BYTES: usize = 8 << 10;
/// The length of a query that this includes: that of a watch without selectors.
const SHORT_QUERY: usize = 100;
/// What an open watch adds to that, with a full queue. The first few of a user count as part of its
/// connection, or a fleet with one watch each would use up the budget.
const WATCH_BYTES: usize = 32 << 10;

/// The server behind [`kube::Client`]s and connections.
#[derive(Clone)]
pub(crate) struct ApiService {
    pub(crate) server: Arc<ServerState>,
    /// Requests appear in the statistics.
    pub(crate) counted: bool,
    /// The authenticated user.
    pub(crate) user: Arc<UserInfo>,
    /// Set if the client is in another process. Its requests have a memory budget and a timeout.
    pub(crate) remote: Option<Remote>,
}

/// Marks a request of the server to itself, which does not have to wait until it is ready.
#[derive(Clone, Copy)]
pub(crate) struct DuringSetup;

/// A client in another process.
#[derive(Clone)]
pub(crate) struct Remote {
    pub(crate) address: IpAddr,
    pub(crate) audit: Option<Arc<AuditLog>>,
    pub(crate) login: Option<Login>,
}

/// What a client has logged in with.
#[derive(Clone)]
pub(crate) enum Login {
    /// A certificate, and the check that it is still valid.
    Certificate(Recheck),
    /// The token in its request, if that has one.
    Token(Arc<Authenticator>),
}

impl Remote {
    /// Starts the audit event of a request, if it gets one.
    pub(crate) fn record(&self, user: &UserInfo, request: &request::Parts) -> Option<Record> {
        Record::begin(self.audit.as_ref()?, self.address, user, request)
    }
}

impl<B> tower::Service<Request<B>> for ApiService
where
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    type Response = Response<ApiBody>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let service = self.clone();
        let name = format!("{} {}", request.method(), request.uri().path());
        Box::pin(Task::new("Request", name).watch(async move {
            let (parts, body) = request.into_parts();
            let (warnings, budget) = (Warnings::default(), service.budget());
            let remote = service.remote.as_ref();
            let mut record = remote.and_then(|remote| remote.record(&service.user, &parts));
            let mut body = pin!(body);
            let handled = {
                let handling = pin!(service.handle(
                    &parts,
                    body.as_mut(),
                    &budget,
                    &warnings,
                    record.as_mut()
                ));
                let handling = unreadable::guard(handling);
                if remote.is_some() {
                    tokio::time::timeout(REQUEST_TIMEOUT, handling).await
                } else {
                    Ok(handling.await)
                }
            };
            if remote.is_some() && matches!(handled, Ok(Err(_))) {
                discard(&parts, body).await;
            }
            let mut response = handled
                .unwrap_or_else(|_| {
                    Err(ApiError::timed_out(
                        "request did not complete within the allotted timeout",
                    ))
                })
                .unwrap_or_else(|error| {
                    error_response(&error, negotiate::encoding(&parts.headers))
                });
            warnings.write_to(response.headers_mut());
            if packing_mode(&parts.headers).is_some() || is_compressed(&parts.headers) {
                let gzip = header::HeaderValue::from_static("gzip");
                response.headers_mut().insert(header::ACCEPT_ENCODING, gzip);
            }
            if let Some(record) = record {
                record.finish(&mut response);
            }
            if let ApiBody::Whole(Some(bytes)) = response.body_mut() {
                *bytes = budget.track(std::mem::take(bytes));
            }
            Ok(gzip::compress(response, &parts.headers, &budget))
        }))
    }
}

impl ApiService {
    /// Administrators may use the whole budget. kube-apiserver exempts them from fairness too.
    fn budget(&self) -> Arc<Budget> {
        match self.remote {
            None => self.server.local_budget.clone(),
            Some(_) if self.user.is_master() => self.server.remote_budget.whole.clone(),
            Some(_) => self.server.remote_budget.of(&self.user.username),
        }
    }

    fn check_running(&self, parts: &request::Parts) -> ApiResult<()> {
        if self.server.stopping.is_cancelled() {
            return Err(ApiError::shutting_down());
        }
        if self.server.is_ready() || parts.extensions.get::<DuringSetup>().is_some() {
            return Ok(());
        }
        let failure = self.server.store.failure();
        let why = failure.and_then(|failure| failure.borrow().clone());
        let why = why.unwrap_or_else(|| "the server is starting".to_owned());
        Err(ApiError::unavailable(WriteError::Unavailable(why)))
    }

    /// Lets a remote client see what it has written through another server. As in kube-apiserver,
    /// one that asks for resource version 0 accepts stale objects.
    async fn catch_up(&self, method: &Method, target: &Target, query: &Query) -> ApiResult<()> {
        if self.remote.is_some()
            && (matches!(target, Target::Resource(_))
                || matches!(target, Target::Plain(path) if path.trim_end_matches('/') == BACKUP_PATH))
            && let Some(why) = self.server.withheld.borrow().clone()
        {
            return Err(ApiError::unavailable(WriteError::Unavailable(why)));
        }
        let reads_objects = match target {
            Target::Resource(_) => {
                method != Method::GET || query.get("resourceVersion") != Some("0")
            }
            Target::Plain(path) => path.trim_end_matches('/') == BACKUP_PATH,
            _ => false,
        };
        if self.remote.is_none() || !reads_objects {
            return Ok(());
        }
        let caught_up = self.server.store.catch_up().await;
        caught_up.map_err(ApiError::unavailable)
    }

    /// Returns the check that the server would still let a request in: its login, the right to act as
    /// another user, and the right to what it asks.
    fn recheck(
        &self,
        remote: &Remote,
        parts: &request::Parts,
        user: Arc<UserInfo>,
        asked: Attributes,
    ) -> Recheck {
        let (server, login, own) = (self.server.clone(), remote.login.clone(), self.user.clone());
        let token = bearer_token(&parts.headers).map(Box::<str>::from);
        let impersonating = (user != own).then(|| Box::new(parts.clone()));
        let standing = Standing::default();
        Arc::new(move || {
            let is_logged_in = match (&login, &token) {
                (Some(Login::Certificate(is_valid)), _) => is_valid(),
                (Some(Login::Token(tokens)), Some(token)) => {
                    tokens.user(&server.store, token).as_ref() == Some(&own)
                }
                _ => true,
            };
            let may_act = impersonating.as_ref().is_none_or(|parts| {
                let (target, query) = (
                    path::parse(parts.uri.path()),
                    Query::parse(parts.uri.query()),
                );
                authz::authorize_request(&server.authorizer, &own, parts, &target, &query).is_ok()
            });
            let decide = || server.authorizer.decide(&user, &asked).allowed;
            is_logged_in && may_act && standing.holds(server.authorizer.changes(), decide)
        })
    }

    async fn handle<B>(
        &self,
        parts: &request::Parts,
        body: B,
        budget: &Arc<Budget>,
        warnings: &Warnings,
        mut record: Option<&mut Record>,
    ) -> ApiResult<Response<ApiBody>>
    where
        B: Body + Send,
        B::Data: Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let server = &self.server;
        self.check_running(parts)?;
        let target = path::parse(parts.uri.path());
        let query = Query::parse(parts.uri.query());
        let user = authz::authorize_request(&server.authorizer, &self.user, parts, &target, &query);
        if let Some(record) = &mut record {
            record.authorized(user.as_deref().ok());
        }
        let user = user?;
        self.catch_up(&parts.method, &target, &query).await?;
        let is_watch = matches!(&target, Target::Resource(path) if path.is_watch(&query));
        let still_allowed = self.remote.as_ref().filter(|_| is_watch).map(|remote| {
            let asked = Attributes::of(&parts.method, parts.uri.path(), &target, &query);
            self.recheck(remote, parts, user.clone(), asked)
        });
        let path = match target {
            Target::Resource(path) => path,
            other => {
                if parts.method != Method::GET && parts.method != Method::HEAD {
                    return Err(ApiError::no_such_path());
                }
                return Box::pin(non_resource::get(
                    server,
                    &user,
                    budget,
                    &other,
                    &parts.headers,
                ))
                .await;
            }
        };
        let types = server.registry.types();
        let def = types
            .find(&path.group, &path.plural)
            .filter(|d| d.version(&path.version).is_some())
            .filter(|d| d.namespaced || path.namespace.is_none())
            .cloned()
            .ok_or_else(|| no_such_resource(&types, &path.group))?;
        let media = media(&parts.headers, &def, &path, is_watch)?;
        let has_many = budget.used() >= WATCH_BYTES;
        // Parsed selectors are much larger than their text.
        let query_bytes = parts.uri.query().map_or(0, str::len);
        let mut memory =
            budget.reserve(REQUEST_BYTES + 100 * query_bytes.saturating_sub(SHORT_QUERY))?;
        if is_watch && has_many {
            memory.grow(WATCH_BYTES)?;
        }
        let mut body = collect(body, &mut memory).await?;
        if is_compressed(&parts.headers) {
            body = expand(&body, &mut memory)?;
        }
        if let Some(record) = record {
            record.received(&body);
        }
        let call = Call {
            server: server.clone(),
            def,
            api_version: api_version(&path.group, &path.version),
            warnings: warnings.clone(),
            budget: budget.clone(),
            memory: memory.into(),
            manager: field_manager::of(&parts.headers, &query),
            query,
            media,
            content_type: negotiate::content_type(&parts.headers).to_owned(),
            path,
            body,
            user,
            counted: self.counted,
            still_allowed,
            remote: self.remote.is_some(),
            packing: packing_mode(&parts.headers).filter(|_| self.remote.is_some()),
            reads_outlines: parts.headers.contains_key(packing::OUTLINE_HEADER),
            sent: Sent::Unknown,
            on_worker: true.into(),
        };
        dispatch::run(parts, call).await
    }
}

fn packing_mode(headers: &HeaderMap) -> Option<packing::Mode> {
    packing::Mode::of(headers.get(packing::HEADER)?.as_bytes())
}

fn is_compressed(headers: &HeaderMap) -> bool {
    (headers.get(header::CONTENT_ENCODING)).is_some_and(|it| it == "gzip")
}

fn expand(body: &[u8], memory: &mut Lease) -> ApiResult<Bytes> {
    let text = packing::gunzip(body, MAX_BODY_BYTES).map_err(|error| {
        ApiError::bad_request(format!("the request's body is not gzip: {error}"))
    })?;
    if text.len() > MAX_BODY_BYTES {
        return Err(ApiError::too_large(MAX_BODY_BYTES));
    }
    memory.grow(text.len())?;
    Ok(text.into())
}

/// Like kube-apiserver, responds in plain text for CRD groups and unknown groups.
fn no_such_resource(types: &Types, group: &str) -> ApiError {
    if types
        .all
        .iter()
        .any(|d| d.group == group && d.builtin.is_some())
    {
        ApiError::no_such_path()
    } else {
        ApiError::no_such_page()
    }
}

/// Picks the media type of the response. Custom resources and tables have no protobuf form.
fn media(
    headers: &HeaderMap,
    def: &ResourceDef,
    path: &path::ResourcePath,
    watch: bool,
) -> ApiResult<Media> {
    let offered = |media: Media| match (media.form, media.encoding) {
        (Form::AggregatedDiscovery, _) | (Form::Table, Encoding::Protobuf) => false,
        (Form::Object, Encoding::Protobuf) => def.builtin.is_some(),
        (Form::Receipt, _) => path.name.is_some() && !watch,
        (_, encoding) => !(watch && encoding == Encoding::Yaml),
    };
    negotiate::accepted(headers, offered).ok_or_else(|| {
        ApiError::not_acceptable(&Encoding::ALL.map(Encoding::media_type).join(", "))
    })
}

/// Drops the unread body of a failed request. Otherwise an HTTP/1 connection closes while the client
/// is still writing, and it sees a broken pipe instead of the response.
async fn discard<B>(parts: &request::Parts, body: B)
where
    B: Body,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    // HTTP/2 ends only the stream, and a client that expects `100 Continue` has sent nothing yet.
    if parts.version < Version::HTTP_2 && !parts.headers.contains_key(header::EXPECT) {
        let no_memory = &mut Budget::new(0).charge(0);
        // The request has failed already, whatever its body is like.
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, collect(body, no_memory)).await;
    }
}

/// Reads a body. One that exceeds the budget is read and dropped, or the client might see a broken
/// connection instead of the response.
async fn collect<B>(body: B, memory: &mut Lease) -> ApiResult<Bytes>
where
    B: Body,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let mut body = std::pin::pin!(Limited::new(body, MAX_BODY_BYTES));
    let mut collected = Ok(Vec::new());
    while let Some(frame) = body.frame().await {
        match frame.map(http_body::Frame::into_data) {
            Ok(Ok(data)) => {
                collected = collected.and_then(|mut all| {
                    memory.grow(data.remaining()).map(|()| {
                        all.put(data);
                        all
                    })
                });
            }
            Ok(Err(_trailers)) => {}
            Err(e) if e.is::<LengthLimitError>() => {
                return Err(ApiError::too_large(MAX_BODY_BYTES));
            }
            Err(e) => {
                return Err(ApiError::bad_request(format!(
                    "failed to read the request's body: {e}"
                )));
            }
        }
    }
    collected.map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use http::StatusCode;
    use http_body::Frame;
    use http_body_util::StreamBody;

    use super::*;

    /// A body that never arrives.
    struct Silent;

    impl Body for Silent {
        type Data = Bytes;
        type Error = std::io::Error;

        fn poll_frame(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, std::io::Error>>> {
            Poll::Pending
        }
    }

    async fn remote_service() -> ApiService {
        ApiService {
            remote: Some(Remote {
                address: [127, 0, 0, 1].into(),
                audit: None,
                login: None,
            }),
            server: crate::ApiServer::builder().build().await.unwrap().inner,
            counted: false,
            user: Arc::new(UserInfo::admin()),
        }
    }

    #[tokio::test]
    async fn the_body_of_a_refused_request_is_read_up_to_the_size_limit() {
        let mut service = remote_service().await;
        for (sent, unread) in [(3, 0), (10, 6)] {
            let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
            let mebibyte = || Ok::<_, Infallible>(Frame::data(Bytes::from(vec![0; 1 << 20])));
            (0..sent).for_each(|_| sender.send(mebibyte()).unwrap());
            drop(sender);
            let (remaining, seen) = tokio::sync::watch::channel(sent);
            let frames = futures::stream::poll_fn(move |cx| {
                let frame = receiver.poll_recv(cx);
                remaining.send_replace(receiver.len());
                frame
            });
            let request = Request::post("/api/v1/nothings").body(StreamBody::new(frames));
            let response = tower::Service::call(&mut service, request.unwrap()).await;
            assert_eq!(response.unwrap().status(), StatusCode::NOT_FOUND);
            assert_eq!(*seen.borrow(), unread);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_waits_briefly_for_a_body_that_is_on_its_way() {
        let mut service = remote_service().await;
        let post = || Request::post("/api/v1/nothings");
        let expecting = post().header(header::EXPECT, "100-continue");
        for (request, wait) in [
            (post(), DISCARD_TIMEOUT),
            (post().version(Version::HTTP_2), Duration::ZERO),
            (expecting, Duration::ZERO),
        ] {
            let began = tokio::time::Instant::now();
            let response = tower::Service::call(&mut service, request.body(Silent).unwrap()).await;
            assert_eq!(response.unwrap().status(), StatusCode::NOT_FOUND);
            assert_eq!(began.elapsed(), wait);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_body_times_out() {
        let began = tokio::time::Instant::now();
        let mut service = remote_service().await;
        let request = Request::post("/api/v1/namespaces").body(Silent).unwrap();
        let response = tower::Service::call(&mut service, request).await.unwrap();
        assert_eq!(response.status(), StatusCode::GATEWAY_TIMEOUT);
        assert_eq!(began.elapsed(), REQUEST_TIMEOUT);
    }

    #[tokio::test]
    async fn a_body_that_is_too_long_is_refused() {
        let memory = &mut Budget::new(usize::MAX).charge(0);
        let longest = http_body_util::Full::new(Bytes::from(vec![b' '; MAX_BODY_BYTES]));
        assert_eq!(
            collect(longest, memory).await.unwrap().len(),
            MAX_BODY_BYTES
        );
        let longer = http_body_util::Full::new(Bytes::from(vec![b' '; MAX_BODY_BYTES + 1]));
        let refused = collect(longer, memory).await.unwrap_err();
        assert_eq!(refused.code, StatusCode::PAYLOAD_TOO_LARGE);
    }

    #[cfg(feature = "file-store")]
    #[tokio::test]
    async fn an_unreadable_page_file_fails_requests_until_it_recovers() {
        use std::os::unix::fs::FileExt as _;

        use k8s_openapi::api::core::v1::ConfigMap;
        use kube::api::{ListParams, PostParams};

        let dir = tempfile::tempdir().unwrap();
        let storage = crate::Storage::Redb(dir.path().join("state.redb"));
        let server = crate::ApiServer::builder()
            .storage(storage)
            .build()
            .await
            .unwrap();
        let maps = kube::Api::<ConfigMap>::default_namespaced(server.client());
        let create = async |name: String| {
            let mut map = ConfigMap::default();
            map.metadata.name = Some(name);
            map.data = Some([("a".to_owned(), "x".repeat(1_000_000))].into());
            maps.create(&PostParams::default(), &map).await.unwrap();
        };
        for number in 0..12 {
            create(format!("map-{number}")).await;
        }
        let (file, failure) = (
            server.inner.store.page_file(),
            server.page_file_failure().unwrap(),
        );
        let mut saved = vec![0; usize::try_from(file.metadata().unwrap().len()).unwrap()];
        file.read_exact_at(&mut saved, 0).unwrap();
        file.set_len(0).unwrap();

        let Err(kube::Error::Api(status)) = maps.get("map-10").await else {
            unreachable!("the body is gone");
        };
        assert_eq!(status.code, 503, "{status}");
        assert!(maps.list(&ListParams::default()).await.is_err());
        assert!(failure.borrow().is_some());
        maps.get("map-0").await.unwrap();

        file.write_all_at(&saved, 0).unwrap();
        maps.get("map-10").await.unwrap();
        assert!(failure.borrow().is_none());
        create("later".to_owned()).await;
    }
}
