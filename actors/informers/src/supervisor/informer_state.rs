//! The lifecycle of an informer, as its supervisor tracks it.
//!
//! ```text
//! Current ──► Outdated ──► Closing        in each: Listing ──► Open ◄──► Broken
//!    └───────────────────────▲
//! ```

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// It stays for as long as the plan contains its watch.
    Current(Connection),
    /// It must be replaced, and keeps running until its replacement has synced or needs the slot.
    Outdated(Connection),
    /// It was asked to stop, but still holds its slot.
    Closing(Connection),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Connection {
    /// The first list is not complete.
    Listing,
    Open,
    /// It has synced, but its latest request failed.
    Broken,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Synced,
    Failed,
    Recovered,
    Replace,
    Close,
}

impl State {
    pub(super) const fn step(self, event: Event) -> Self {
        let connection = match (self.connection(), event) {
            (_, Event::Synced) | (Connection::Broken, Event::Recovered) => Connection::Open,
            (Connection::Open, Event::Failed) => Connection::Broken,
            (unchanged, _) => unchanged,
        };
        match (self, event) {
            (Self::Closing(_), _) | (_, Event::Close) => Self::Closing(connection),
            (Self::Outdated(_), _) | (_, Event::Replace) => Self::Outdated(connection),
            (Self::Current(_), _) => Self::Current(connection),
        }
    }

    pub(super) const fn connection(self) -> Connection {
        let (Self::Current(connection) | Self::Outdated(connection) | Self::Closing(connection)) =
            self;
        connection
    }

    pub(super) const fn has_synced(self) -> bool {
        !matches!(self.connection(), Connection::Listing)
    }

    pub(super) const fn is_current(self) -> bool {
        matches!(self, Self::Current(_))
    }

    pub(super) const fn is_closing(self) -> bool {
        matches!(self, Self::Closing(_))
    }
}

#[cfg(test)]
mod tests {
    use super::{Connection::*, Event::*, State::*};

    #[test]
    fn transition_table() {
        // The results when starting from Current, Outdated, Closing and from Listing, Open, Broken.
        let table = [
            (Synced, [Current, Outdated, Closing], [Open, Open, Open]),
            (
                Failed,
                [Current, Outdated, Closing],
                [Listing, Broken, Broken],
            ),
            (
                Recovered,
                [Current, Outdated, Closing],
                [Listing, Open, Open],
            ),
            (
                Replace,
                [Outdated, Outdated, Closing],
                [Listing, Open, Broken],
            ),
            (Close, [Closing, Closing, Closing], [Listing, Open, Broken]),
        ];
        for (event, states, connections) in table {
            for (from, to) in [Current, Outdated, Closing].into_iter().zip(states) {
                let next = [Listing, Open, Broken].map(|connection| from(connection).step(event));
                assert_eq!(next, connections.map(to), "{event:?}");
            }
        }
    }
}
