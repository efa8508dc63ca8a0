//! Notices a proxy that holds the events of a watch back until the response ends, as nginx does by
//! default. Watches are then kept brief, because the end of each empties the proxy's buffer.

use std::time::Duration;

use tokio::time::Instant;

use crate::collection::GRACE;
use crate::deadline::WATCH_OPENING;

/// The timeout of a brief watch. kube-apiserver sends a bookmark only if it is well above 2 s.
const BRIEF_SECONDS: u32 = 4;
/// How long watches stay brief after a sign that an outage would also give.
const SUSPECTED: Duration = Duration::from_secs(60);
/// How long they stay brief after a sure sign. Each try of a long one can delay a change.
const CONFIRMED: Duration = Duration::from_secs(3_600);
/// A long watch behind such a proxy stalls within this time.
const TRIAL: Duration = Duration::from_secs(70);

/// What the watches of one collection have shown about the way to the server.
pub(crate) struct Buffering {
    /// Whether watches may become brief at all.
    is_enabled: bool,
    brief_until: Option<Instant>,
    /// When the latest watch was requested.
    asked: Instant,
    /// Its timeout.
    timeout: Duration,
    is_brief: bool,
    /// How long after the request its first and its last change arrived.
    changes: Option<(Duration, Duration)>,
}

impl Buffering {
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self {
            is_enabled,
            brief_until: None,
            asked: Instant::now(),
            timeout: Duration::ZERO,
            is_brief: false,
            changes: None,
        }
    }

    /// Starts a watch, and returns its timeout in seconds.
    pub(crate) fn begin(&mut self, usual_seconds: u32) -> u32 {
        let now = Instant::now();
        self.is_brief = self.is_enabled && self.brief_until.is_some_and(|it| now < it);
        let seconds = if self.is_brief {
            BRIEF_SECONDS
        } else {
            usual_seconds
        };
        self.timeout = Duration::from_secs(seconds.into());
        (self.asked, self.changes) = (now, None);
        seconds
    }

    /// Returns whether the latest watch is a brief one.
    pub(crate) const fn is_brief(&self) -> bool {
        self.is_brief
    }

    /// Takes note of the head of the response. Returns since when the watch counts as open.
    pub(crate) fn opened(&mut self) -> Instant {
        if !self.is_brief {
            return Instant::now();
        }
        if self.asked.elapsed() >= self.timeout {
            self.stay_brief(SUSPECTED);
        }
        self.asked
    }

    /// Takes note of a request that has failed.
    pub(crate) fn failed_to_open(&mut self) {
        if self.asked.elapsed() >= WATCH_OPENING {
            self.stalled();
        }
    }

    /// Takes note of a watch that has sent nothing although it had to.
    pub(crate) fn stalled(&mut self) {
        let was_trial = !self.is_brief && self.brief_until.is_some_and(|it| it.elapsed() < TRIAL);
        self.stay_brief(if was_trial { CONFIRMED } else { SUSPECTED });
    }

    /// Takes note of a change. Bookmarks do not count, because a server may send one at the very end.
    pub(crate) fn changed(&mut self) {
        let now = self.asked.elapsed();
        self.changes = Some((self.changes.map_or(now, |it| it.0), now));
    }

    /// Takes note of the end of the response. Only one that its timeout has ended shows anything.
    pub(crate) fn ended(&mut self) {
        let is_on_time = (self.timeout..self.timeout + GRACE).contains(&self.asked.elapsed());
        match self.changes.filter(|_| is_on_time) {
            Some((first, _)) if first >= self.timeout => self.stay_brief(CONFIRMED),
            Some((_, last)) if last < self.timeout => self.brief_until = None,
            _ => {}
        }
    }

    fn stay_brief(&mut self, time: Duration) {
        self.brief_until = self.brief_until.max(Some(Instant::now() + time));
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Plays a watch that has one change, so many seconds before its end.
    async fn watch(buffering: &mut Buffering, early: u32) {
        let seconds = buffering.begin(50);
        advance(Duration::from_secs((seconds - early).into())).await;
        buffering.changed();
        advance(Duration::from_secs(early.into())).await;
        buffering.ended();
    }

    #[tokio::test(start_paused = true)]
    async fn watches_are_brief_while_changes_arrive_only_at_their_end() {
        let mut buffering = Buffering::new(true);
        for (early, next) in [(1, 50), (0, BRIEF_SECONDS), (0, BRIEF_SECONDS), (1, 50)] {
            watch(&mut buffering, early).await;
            assert_eq!(buffering.begin(50), next);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_silent_watch_counts_for_a_minute_and_a_second_one_for_an_hour() {
        let mut buffering = Buffering::new(true);
        for seconds in [60, 3_600] {
            assert_eq!(buffering.begin(50), 50);
            advance(Duration::from_secs(55)).await;
            buffering.stalled();
            advance(Duration::from_secs(seconds - 1)).await;
            assert_eq!(buffering.begin(50), BRIEF_SECONDS);
            advance(Duration::from_secs(1)).await;
        }
        assert_eq!(buffering.begin(50), 50);
    }
}
