//! Tests against results recorded from upstream's Go code in `tests/golden`. Its README explains
//! the fields and flags.

#![allow(
    clippy::unwrap_used,
    clippy::unwrap_in_result,
    reason = "all of this is test code; the exemption in clippy.toml covers test functions only"
)]

mod condition_rules;
mod conditions;
mod feedback;
mod names;
#[path = "../../../../tests/golden/records.rs"]
mod records;
