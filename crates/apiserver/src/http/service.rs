//! The server as a tower service: parses, authorizes and routes each request.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body::Body;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use muster_watchdog::Task;

use super::response::error_response;
use super::{dispatch, non_resource};
use crate::authz::{self, UserInfo};
use crate::model::api_error::{ApiError, ApiResult};
use crate::resources::registry::Types;
use crate::verbs::call::Call;
use crate::verbs::field_manager;
use crate::verbs::state::ServerState;
use crate::wire::body::ApiBody;
use crate::wire::negotiate;
use crate::wire::path::{self, Target};
use crate::wire::query::Query;

/// The maximum request body size, as in kube-apiserver.
const MAX_BODY_BYTES: usize = 3 * 1024 * 1024;

/// The time allowed for reading a body. It equals kube-apiserver's request timeout.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// The server behind [`kube::Client`]s and connections.
#[derive(Clone)]
pub(crate) struct ApiService {
    pub(crate) server: Arc<ServerState>,
    /// Requests appear in the statistics.
    pub(crate) counted: bool,
    /// The authenticated user.
    pub(crate) user: Arc<UserInfo>,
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
            Ok(match service.handle(request).await {
                Ok(response) => response,
                Err(error) => error_response(&error),
            })
        }))
    }
}

impl ApiService {
    async fn handle<B>(self, request: Request<B>) -> ApiResult<Response<ApiBody>>
    where
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let Self {
            server, counted, ..
        } = self;
        if server.stopping.is_cancelled() {
            return Err(ApiError::shutting_down());
        }
        let (parts, body) = request.into_parts();
        let target = path::parse(parts.uri.path());
        let query = Query::parse(parts.uri.query());
        let user =
            authz::authorize_request(&server.authorizer, &self.user, &parts, &target, &query)?;
        let path = match target {
            Target::Resource(path) => path,
            other => {
                if parts.method != Method::GET && parts.method != Method::HEAD {
                    return Err(ApiError::no_such_path());
                }
                return non_resource::get(&server, &other, &parts.headers);
            }
        };
        let types = server.registry.types();
        let def = types
            .find(&path.group, &path.plural)
            .filter(|d| d.version(&path.version).is_some())
            .filter(|d| d.namespaced || path.namespace.is_none())
            .cloned()
            .ok_or_else(|| no_such_resource(&types, &path.group))?;
        let form = negotiate::accepted(&parts.headers)?;
        let body = collect(body).await?;
        let call = Call {
            server,
            def,
            manager: field_manager::of(&parts.headers, &query),
            query,
            form,
            content_type: negotiate::content_type(&parts.headers).to_owned(),
            path,
            body,
            user,
            counted,
        };
        dispatch::run(&parts.method, call).await
    }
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

async fn collect<B>(body: B) -> ApiResult<Bytes>
where
    B: Body,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let all = Limited::new(body, MAX_BODY_BYTES).collect();
    let Ok(all) = tokio::time::timeout(BODY_TIMEOUT, all).await else {
        return Err(ApiError::timed_out(
            "request did not complete within the allotted timeout",
        ));
    };
    match all {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(e) if e.is::<LengthLimitError>() => Err(ApiError::too_large(MAX_BODY_BYTES)),
        Err(e) => Err(ApiError::bad_request(format!(
            "failed to read the request's body: {e}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use http::StatusCode;
    use http_body::Frame;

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

    #[tokio::test(start_paused = true)]
    async fn a_stalled_body_times_out() {
        let began = tokio::time::Instant::now();
        let refused = collect(Silent).await.unwrap_err();
        assert_eq!(refused.code, StatusCode::GATEWAY_TIMEOUT);
        assert_eq!(began.elapsed(), BODY_TIMEOUT);
    }

    #[tokio::test]
    async fn a_body_that_is_too_long_is_refused() {
        let longest = http_body_util::Full::new(Bytes::from(vec![b' '; MAX_BODY_BYTES]));
        assert_eq!(collect(longest).await.unwrap().len(), MAX_BODY_BYTES);
        let longer = http_body_util::Full::new(Bytes::from(vec![b' '; MAX_BODY_BYTES + 1]));
        let refused = collect(longer).await.unwrap_err();
        assert_eq!(refused.code, StatusCode::PAYLOAD_TOO_LARGE);
    }
}
