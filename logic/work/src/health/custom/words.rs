//! What the name of a state, a condition or a reason means.

/// The most characters of a name that are read.
const MAX_CHARS: usize = 128;
/// A name with more words is a sentence, of which only the first word counts.
const MAX_WORDS: usize = 6;

const GOALS: &str = "accepted admitted applied approved available complete completed compliant \
    configured connected deployed established healthy initialized installed programmed \
    provisioned reachable ready reconciled resolved succeeded success successful synced \
    synchronized valid validated verified";
const STEADY_STATES: &str = "active bound done finished green ok online running";
const CHANGES: &str = "activating applying bootstrapping building cloning configuring creating \
    deleting deploying downloading draining finalising finalizing importing incomplete init \
    initialising initializing inprogress installing issuing joining launching migrating modifying \
    new pending preparing processing progressing promoting provisioning queued rebalancing \
    rebooting reconciling recovering reloading replacing resizing restarting restoring resuming \
    retrying rolling scaling starting stopping submitted syncing terminating unknown updating \
    upgrading waiting warn warning yellow";
const FAULTS: &str = "abnormal aborted backoff blocked broken canceled cancelled conflict \
    conflicted corrupt corrupted crash crashed crashing critical dead degraded denied \
    disconnected err error errored errors exceeded expired fail failed failing failure failures \
    fatal faulted forbidden insufficient invalid lost misconfigured mismatch missing notready \
    offline red refused rejected stalled stuck timedout timeout unauthorized unavailable \
    unhealthy unreachable unready unrecoverable unschedulable unsuccessful";
const NEGATIONS: &str = "no non not partially without";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    /// What an object must reach, such as `Ready` or `NoErrors`.
    Goal,
    /// A good state that an object need not be in, such as `Running`.
    Steady,
    /// Short of the goal, such as `ScalingUp` or `Unknown`.
    Change,
    /// Something is wrong, such as `SyncFailed` or `NotReady`.
    Fault,
}

impl Meaning {
    /// Reads a name in camel case, snake case or plain words.
    pub(super) fn of(name: &str) -> Option<Self> {
        let phrase = phrase(name);
        // `WaitingForReady` is about waiting.
        let is_subject = |word: &&str| !matches!(*word, "for" | "to");
        let mut words: Vec<_> = phrase.split_whitespace().collect();
        if words.len() > MAX_WORDS {
            words.truncate(1);
        }
        // A part of a goal is a fault, and so is a part of a fault.
        if words.first() == Some(&"partially") {
            let is_outcome =
                |it| matches!(Self::of_word(it, false), Some(Self::Goal | Self::Fault));
            return words.into_iter().any(is_outcome).then_some(Self::Fault);
        }
        let mut is_negated = false;
        let mut meanings = Vec::new();
        for word in words.into_iter().take_while(is_subject) {
            meanings.push(Self::of_word(word, is_negated));
            is_negated |= lists(NEGATIONS, word);
        }
        // The last word has the outcome, as in `ProvisioningSucceeded`.
        if meanings.last() == Some(&Some(Self::Goal)) {
            return Some(Self::Goal);
        }
        [Self::Fault, Self::Change, Self::Goal, Self::Steady]
            .into_iter()
            .find(|it| meanings.contains(&Some(*it)))
    }

    fn of_word(word: &str, is_negated: bool) -> Option<Self> {
        if lists(GOALS, word) {
            Some(if is_negated { Self::Fault } else { Self::Goal })
        } else if lists(FAULTS, word) || word.strip_prefix("un").is_some_and(|it| lists(GOALS, it))
        {
            Some(if is_negated { Self::Goal } else { Self::Fault })
        } else if is_negated {
            None
        } else if lists(CHANGES, word) {
            Some(Self::Change)
        } else {
            lists(STEADY_STATES, word).then_some(Self::Steady)
        }
    }
}

/// Returns whether a list of words that are separated by spaces has this one, in any case.
pub(super) fn lists(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it.eq_ignore_ascii_case(word))
}

/// Returns the words of a name in lowercase, with one word for each idiom.
fn phrase(name: &str) -> String {
    let mut phrase = String::new();
    let mut previous = ' ';
    let mut letters = name.chars().take(MAX_CHARS).peekable();
    while let Some(letter) = letters.next() {
        let starts_word = letter.is_ascii_uppercase()
            && (previous.is_ascii_lowercase()
                || letters.peek().is_some_and(char::is_ascii_lowercase));
        if starts_word && previous.is_ascii_alphabetic() {
            phrase.push(' ');
        }
        previous = if letter.is_ascii_alphabetic() {
            letter
        } else {
            ' '
        };
        phrase.push(previous.to_ascii_lowercase());
    }
    phrase
        .replace("up to date", "synced")
        .replace("out of sync", "not synced")
        .replace("not found", "missing")
        .replace("in progress", "progressing")
        .replace("timed out", "timeout")
}
