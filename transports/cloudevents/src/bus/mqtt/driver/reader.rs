//! Reads the packets of one broker connection.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::BytesMut;
use mqtt5_protocol::packet::Packet;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadHalf};
use tokio::time::{Instant, timeout_at};

use super::session_end::SessionEnd;
use super::wire;

/// The size of a read follows the traffic, so that an idle connection holds little memory and a
/// busy one makes few system calls.
const READ_BYTES: RangeInclusive<usize> = 512..=64 * 1024;

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(super) struct Reader {
    io: ReadHalf<Box<dyn Stream>>,
    buffer: BytesMut,
    /// The room for the next read.
    read_bytes: usize,
    max_bytes: usize,
    /// Maximum time without incoming data. Zero disables the timeout.
    pub(super) idle_timeout: Duration,
    /// Time of the last read.
    last_read: Instant,
}

impl Reader {
    /// Creates a reader without an idle timeout, for packets of at most `max_bytes`.
    pub(super) fn new(io: ReadHalf<Box<dyn Stream>>, max_bytes: usize) -> Self {
        Self {
            io,
            buffer: BytesMut::new(),
            read_bytes: *READ_BYTES.start(),
            max_bytes,
            idle_timeout: Duration::ZERO,
            last_read: Instant::now(),
        }
    }

    /// Reads the next packet. Cancel safe: partial data stays in the buffer.
    pub(super) async fn next(&mut self) -> Result<Packet, SessionEnd> {
        loop {
            if let Some(packet) = wire::take(&mut self.buffer, self.max_bytes)? {
                return Ok(packet);
            }
            if self.buffer.is_empty() && self.read_bytes == *READ_BYTES.start() {
                // Releases what a large packet or a burst has left.
                self.buffer = BytesMut::new();
            }
            self.buffer.reserve(self.read_bytes);
            let read = self.io.read_buf(&mut self.buffer);
            let read = if self.idle_timeout.is_zero() {
                read.await
            } else {
                let silent = |_| SessionEnd::Silent(self.idle_timeout);
                timeout_at(self.last_read + self.idle_timeout, read)
                    .await
                    .map_err(silent)?
            };
            let read = read?;
            if read == 0 {
                return Err(SessionEnd::UnexpectedEof);
            }
            self.read_bytes = (2 * read).clamp(*READ_BYTES.start(), *READ_BYTES.end());
            self.last_read = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn the_read_buffer_grows_with_a_burst_and_is_released_after_it() {
        const PINGS: usize = 100_000;
        const PING_RESPONSE: [u8; 2] = [0xD0, 0];
        let (client, mut broker) = tokio::io::duplex(1 << 20);
        let stream: Box<dyn Stream> = Box::new(client);
        let mut reader = Reader::new(tokio::io::split(stream).0, usize::MAX);
        broker
            .write_all(&PING_RESPONSE.repeat(PINGS))
            .await
            .unwrap();
        let mut largest = 0;
        for _ in 0..PINGS {
            assert!(matches!(reader.next().await, Ok(Packet::PingResp)));
            largest = largest.max(reader.buffer.capacity());
        }
        assert!(largest > READ_BYTES.end() / 2, "{largest}");
        for _ in 0..2 {
            broker.write_all(&PING_RESPONSE).await.unwrap();
            assert!(matches!(reader.next().await, Ok(Packet::PingResp)));
        }
        assert!(reader.buffer.capacity() <= *READ_BYTES.start());
    }
}
