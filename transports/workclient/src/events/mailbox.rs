//! The bounded channel from worker tasks to their session.

use tokio::sync::{mpsc, oneshot};

/// Room for one message from each of 64 sends, 16 status writes, the receiver and the watch.
const CAPACITY: usize = 128;

/// The session ended, or panicked, before it replied.
#[derive(Debug, thiserror::Error)]
#[error("the bus session did not reply")]
pub(super) struct NoReply;

/// Sends messages to a session, waiting while its queue is full.
#[derive(Debug)]
pub(super) struct Mailbox<M>(mpsc::Sender<M>);

impl<M> Clone for Mailbox<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M> Mailbox<M> {
    pub(super) fn new() -> (Self, mpsc::Receiver<M>) {
        let (sender, receiver) = mpsc::channel(CAPACITY);
        (Self(sender), receiver)
    }

    /// Sends a message. It is dropped if the session has ended.
    pub(super) async fn send(&self, message: M) {
        let _ = self.0.send(message).await;
    }

    /// Sends a message and waits until the session has handled it.
    pub(super) async fn request<T>(
        &self,
        message: impl FnOnce(oneshot::Sender<T>) -> M,
    ) -> Result<T, NoReply> {
        let (reply, response) = oneshot::channel();
        self.send(message(reply)).await;
        response.await.map_err(|_| NoReply)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_request_fails_if_the_session_ends() {
        let (mailbox, receiver) = Mailbox::<oneshot::Sender<()>>::new();
        let mut request = mailbox.request(|reply| reply).boxed();
        assert!((&mut request).now_or_never().is_none());
        drop(receiver);
        assert!(request.await.is_err());
    }
}
