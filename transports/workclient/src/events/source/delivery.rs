//! What a source knows about an agent's copy of a work.

/// The delivery state of a work's current version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    /// The first list found it with a status of its version. Its agent's next resync request decides
    /// whether it is sent.
    Presumed,
    /// The work was found by a list. Its metadata may have changed unseen, so a status proves
    /// nothing.
    Unknown,
    /// No status of this version has arrived since the work was last sent.
    Unconfirmed,
    /// The agent has sent a status of this version.
    Confirmed,
    /// The labels or annotations changed without a new version. Neither a status nor a resync
    /// request shows whether the agent has them.
    Amended {
        /// The agent's resync requests since then.
        requests: u16,
    },
}

impl Delivery {
    /// Records that the work was sent. Its agent may have lost the copy that it had confirmed.
    pub(super) fn sent(&mut self) {
        if *self == Self::Confirmed {
            *self = Self::Unconfirmed;
        }
    }

    /// Records a status of the current version.
    pub(super) fn confirm(&mut self) {
        if *self == Self::Unconfirmed {
            *self = Self::Confirmed;
        }
    }

    /// Counts a resync request, and returns whether its answer must have the work, unless the
    /// request has its digest.
    ///
    /// A repeat can get lost too, so there is no last one. They back off, because a large answer
    /// causes another request.
    pub(super) const fn count_request(&mut self) -> bool {
        if matches!(self, Self::Presumed) {
            *self = Self::Unknown;
            return true;
        }
        let Self::Amended { requests } = self else {
            return false;
        };
        *requests = requests.wrapping_add(1);
        requests.is_power_of_two()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_of_an_amended_work_back_off() {
        let mut delivery = Delivery::Amended { requests: 0 };
        let repeats: Vec<_> = (1..=20).filter(|_| delivery.count_request()).collect();
        assert_eq!(repeats, [1, 2, 4, 8, 16]);
    }
}
