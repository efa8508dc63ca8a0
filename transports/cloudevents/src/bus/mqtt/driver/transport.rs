//! Opens the byte stream to a broker: TCP or TLS, with or without a WebSocket.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use muster_net::client::{Connector, Socket};
use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::http::HeaderValue;
use tokio_tungstenite::tungstenite::protocol::{Message, WebSocketConfig};

use super::reader::Stream;
use crate::bus::mqtt::BrokerAddress;

pub(super) async fn connect(
    address: &BrokerAddress,
    mut tls: Option<Arc<ClientConfig>>,
    alpn: &[String],
) -> io::Result<Box<dyn Stream>> {
    if let Some(tls) = tls.as_mut().filter(|_| !alpn.is_empty()) {
        Arc::make_mut(tls).alpn_protocols = alpn.iter().map(|it| it.clone().into()).collect();
    }
    let connector = Connector::new(tls);
    let socket = connector.connect(&address.host, address.port).await?;
    let Some(path) = &address.websocket else {
        return Ok(Box::new(socket));
    };
    let server = match (address.port, connector.tls.is_some()) {
        (443, true) | (80, false) => address.host.clone(),
        _ => address.to_string(),
    };
    let request = format!("ws://{server}{path}").into_client_request();
    let mut request = request.map_err(io::Error::other)?;
    let protocol = HeaderValue::from_static("mqtt");
    request
        .headers_mut()
        .insert("Sec-WebSocket-Protocol", protocol);
    let config = WebSocketConfig::default().read_buffer_size(16 << 10);
    let opened = tokio_tungstenite::client_async_with_config(request, socket, Some(config));
    let (frames, _) = opened.await.map_err(io::Error::other)?;
    Ok(Box::new(WebSocket {
        frames,
        unread: Bytes::new(),
    }))
}

/// The bytes of the binary frames. A frame may hold any part of any number of packets.
struct WebSocket {
    frames: WebSocketStream<Socket>,
    unread: Bytes,
}

impl AsyncRead for WebSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            match ready!(self.frames.poll_next_unpin(cx)) {
                None | Some(Ok(Message::Close(_))) => return Poll::Ready(Ok(())),
                Some(Ok(Message::Binary(bytes))) => self.unread = bytes,
                Some(Ok(_)) => {}
                Some(Err(error)) => return Poll::Ready(Err(io::Error::other(error))),
            }
        }
        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WebSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // Gateways limit the size of a frame.
        let bytes = &bytes[..bytes.len().min(32 << 10)];
        let sent = ready!(self.frames.poll_ready_unpin(cx)).and_then(|()| {
            let frame = Message::Binary(Bytes::copy_from_slice(bytes));
            self.frames.start_send_unpin(frame)
        });
        Poll::Ready(sent.map(|()| bytes.len()).map_err(io::Error::other))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.frames.poll_flush_unpin(cx).map_err(io::Error::other)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.frames.poll_close_unpin(cx).map_err(io::Error::other)
    }
}
