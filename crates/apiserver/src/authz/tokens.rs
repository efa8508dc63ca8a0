//! Bearer tokens and their users.

use std::sync::Arc;

use super::user::UserInfo;

/// The tokens that one listener accepts.
pub(crate) struct Tokens(pub(crate) Vec<(String, Arc<UserInfo>)>);

impl Tokens {
    pub(crate) fn user(&self, token: &str) -> Option<Arc<UserInfo>> {
        let found = self
            .0
            .iter()
            .find(|(known, _)| same(token.as_bytes(), known.as_bytes()));
        found.map(|(_, user)| user.clone())
    }
}

/// Compares in constant time.
fn same(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |all, (x, y)| all | (x ^ y)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_tokens_are_the_same() {
        assert!(same(b"abc", b"abc"));
        assert!(!same(b"abc", b"abz"));
        assert!(!same(b"abc", b"ab"));
        assert!(!same(b"", b"a"));
    }
}
