//! Classifies server-side apply conflicts.

use super::takeover::RETIRED_MANAGER;

/// Returns whether an apply by `manager` conflicts only with that manager's own updates. `causes`
/// are the reasons and messages from the details of the server's response.
///
/// Fields written by the `Update` strategy belong to (manager, Update), which the server treats as
/// a different owner from (manager, Apply). A work that switches strategy takes over its own
/// fields.
pub fn conflicts_only_with_own_updates<'a>(
    manager: &str,
    causes: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> bool {
    // Only Update entries are reported with a version: `conflict with "m" using v1 at …`.
    let own = [manager, RETIRED_MANAGER].map(|it| format!("conflict with {it:?} using "));
    let is_own = |message: &str| own.iter().any(|it| message.starts_with(it));
    let mut causes = causes.into_iter().peekable();
    causes.peek().is_some()
        && causes.all(|(reason, message)| reason == "FieldManagerConflict" && is_own(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_conflicts_with_updates_by_the_same_manager_match() {
        let own = "conflict with \"work-agent\" using apps/v1 at 2026-01-01T00:00:00Z";
        for (messages, expected) in [
            (vec![own], true),
            (vec![own, "conflict with \"work-agent\" using v1"], true),
            (vec![own, "conflict with \"kubectl\" using v1"], false),
            (vec!["conflict with \"work-agent\""], false),
            (vec!["conflict with \"work-agent-2\" using v1"], false),
            (
                vec!["conflict with \"work-agent\" with subresource \"scale\" using v1"],
                false,
            ),
            (vec![], false),
        ] {
            let causes = messages
                .iter()
                .map(|message| ("FieldManagerConflict", *message));
            assert_eq!(
                conflicts_only_with_own_updates("work-agent", causes),
                expected,
                "{messages:?}"
            );
        }
        assert!(!conflicts_only_with_own_updates(
            "work-agent",
            [("FieldValueInvalid", own)]
        ));
    }
}
