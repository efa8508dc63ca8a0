//! Keeps Secrets out of sinks that do not encrypt them.

/// The group and resource of Secrets.
pub(super) const SECRETS: (&str, &str) = ("", "secrets");

/// The reason why a sink without encryption refuses Secrets.
pub(super) const PLAIN_SECRETS: &str = "it would write a Secret unencrypted, which the settings of the sink do \
     not allow (plain_secrets)";

/// Returns the types that a sink without encryption refuses.
pub(super) fn refused_in_plain(
    plain_secrets: bool,
) -> Vec<((&'static str, &'static str), &'static str)> {
    let refused = (!plain_secrets).then_some((SECRETS, PLAIN_SECRETS));
    refused.into_iter().collect()
}
