//! Makes the clients of Kubernetes API servers. See ADR 0036.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, Either, StreamBody};
use hyper::body::Incoming;
use kube::client::Body;
use kube::client::retry::RetryPolicy;
use kube::{Client, Config};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tower::retry::RetryLayer;
use tower::{BoxError, ServiceBuilder, ServiceExt};

use crate::login::{Login, Trouble};
use crate::multiplexer::OpenStream;
use crate::pool::Protocol;

/// How long a server may be silent, except in a watch. kube-apiserver ends a request after a minute.
const MAX_SILENCE: Duration = Duration::from_secs(70);

/// Returns a client that uses the proxies of the process, follows changes to its credentials, and
/// gives up on a silent server.
///
/// # Errors
///
/// Fails if a file, the CA or `proxy-url` is unusable. A plugin first runs for the first request.
pub fn client(config: Config) -> kube::Result<Client> {
    checked(config, Protocol::Http1)
}

/// Like [`client`], but all requests and watches share one HTTP/2 connection, which pings keep
/// alive. With a server that has only HTTP/1.1, it is the same as [`client`].
///
/// # Errors
///
/// Fails like [`client`].
pub fn multiplexed_client(config: Config) -> kube::Result<Client> {
    checked(config, Protocol::Http2)
}

fn checked(config: Config, protocol: Protocol) -> kube::Result<Client> {
    let mut login = Login::new(config.clone(), protocol);
    login
        .check()
        .map_err(|error| kube::Error::Service(error.into()))?;
    Ok(build(config, login))
}

/// Like [`client`], but unusable credentials only fail its requests, until they are repaired.
pub fn unchecked_client(config: Config) -> Client {
    let login = Login::new(config.clone(), Protocol::Http1);
    build(config, login)
}

fn build(config: Config, login: Login) -> Client {
    let login = Arc::new(Mutex::new(login));
    let retry = config.default_retry.then(RetryPolicy::server_retry);
    let service = ServiceBuilder::new()
        .option_layer(retry.map(RetryLayer::new))
        .service_fn(move |request| Box::pin(send(Arc::clone(&login), request)));
    Client::new(service, config.default_namespace)
}

async fn send(
    login: Arc<Mutex<Login>>,
    request: Request<Body>,
) -> Result<Response<impl http_body::Body<Data = Bytes, Error = BoxError> + Send>, BoxError> {
    let mut current = Arc::clone(&login).lock_owned().await;
    if current.is_due() {
        // In a task of its own, so that an impatient caller does not end a slow plugin.
        let refresh = async move {
            current.refresh().await;
            current
        };
        current = tokio::spawn(refresh).await?;
    }
    let pool = current.pool()?;
    drop(current);
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    let content_type = request.headers().get(CONTENT_TYPE);
    // The gRPC driver shares the connection, and has time limits of its own.
    let may_be_silent = parameters.any(|it| it == "watch=true")
        || content_type.is_some_and(|it| it == "application/grpc");
    let Ok(response) = timeout(MAX_SILENCE, pool.oneshot(request)).await else {
        login.lock().await.report(Trouble::Silent);
        return Err(silent());
    };
    let mut response = response?;
    if response.status() == StatusCode::UNAUTHORIZED {
        login.lock().await.report(Trouble::Rejected);
    }
    let stream = response.extensions_mut().remove::<OpenStream>();
    Ok(response.map(|body| {
        let body = if may_be_silent {
            Either::Left(body)
        } else {
            Either::Right(StreamBody::new(without_silence(body).boxed()))
        };
        body.map_frame(move |frame| {
            // The stream counts as open for as long as its body exists.
            let _ = stream.as_ref();
            frame
        })
    }))
}

fn without_silence(body: Incoming) -> impl Stream<Item = Result<Frame<Bytes>, BoxError>> {
    stream::try_unfold(body, async |mut body| {
        let frame = timeout(MAX_SILENCE, body.frame()).await;
        let frame = frame.map_err(|_| silent())?.transpose()?;
        Ok(frame.map(|frame| (frame, body)))
    })
}

fn silent() -> BoxError {
    format!("the server sent nothing for {MAX_SILENCE:?}").into()
}

#[cfg(test)]
mod tests;
