//! The interface that the HTTP and daemon transports implement.

use std::io::Read;

use crate::error::Result;

/// A service of a Git server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    UploadPack,
    ReceivePack,
}

impl Service {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::UploadPack => "git-upload-pack",
            Self::ReceivePack => "git-receive-pack",
        }
    }
}

/// An advertisement, followed by at most one request.
pub(super) trait Conversation {
    /// Returns a reader for the advertisement.
    fn advertisement(&mut self) -> Result<&mut dyn Read>;
    /// Sends the request and returns a reader for the response.
    fn exchange(self: Box<Self>, request: Vec<u8>) -> Result<Box<dyn Read>>;
    /// Ends the exchange without a request.
    fn leave(self: Box<Self>);
}
