//! Fixed bearer tokens and their users.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use crate::authz::UserInfo;

/// An invalid line in a token file. The message never contains the token.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {why}")]
pub struct TokenFileError {
    line: usize,
    why: &'static str,
}

/// Parses the format of kube-apiserver's `--token-auth-file`: `token,user,uid,"group1,group2"`.
///
/// # Errors
///
/// Fails if a line has too few fields or repeats a token.
pub fn parse_token_file(text: &str) -> Result<BTreeMap<String, UserInfo>, TokenFileError> {
    let mut tokens = BTreeMap::new();
    for (text, line) in text.lines().map(str::trim).zip(1..) {
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let mut fields = text
            .split(',')
            .map(|field| field.trim().trim_matches('"').to_owned());
        let mut required = || fields.next().filter(|field| !field.is_empty());
        let (Some(token), Some(username), Some(uid)) = (required(), required(), fields.next())
        else {
            return Err(TokenFileError {
                line,
                why: "expected a token, a user name and a UID",
            });
        };
        let groups = fields.filter(|group| !group.is_empty()).collect();
        let user = UserInfo {
            username,
            uid,
            groups,
            ..UserInfo::default()
        };
        if tokens.insert(token, user).is_some() {
            return Err(TokenFileError {
                line,
                why: "the token is listed twice",
            });
        }
    }
    Ok(tokens)
}

/// The tokens that one listener accepts.
#[derive(Default)]
pub(crate) struct Tokens(RwLock<Vec<(String, Arc<UserInfo>)>>);

impl Tokens {
    pub(crate) fn set(&self, admin: &str, listed: BTreeMap<String, UserInfo>) {
        let all = std::iter::once((admin.to_owned(), UserInfo::admin())).chain(listed);
        let all = all.map(|(token, user)| (token, Arc::new(user.authenticated())));
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = all.collect();
    }

    pub(crate) fn user(&self, token: &str) -> Option<Arc<UserInfo>> {
        let all = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let found = all
            .iter()
            .find(|(known, _)| same(token.as_bytes(), known.as_bytes()));
        found.map(|(_, user)| user.clone())
    }
}

/// Compares in constant time.
pub(super) fn same(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |all, (x, y)| all | (x ^ y)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_files_have_the_format_of_kube_apiserver() {
        let tokens = parse_token_file("# users\na,alice,1,\"dev,ops\"\n\nb,bob,\n").unwrap();
        assert_eq!(tokens["a"].groups, ["dev", "ops"]);
        assert_eq!(tokens["b"], UserInfo::new("bob"));
        for (text, error) in [
            ("a,alice", "line 1: expected a token, a user name and a UID"),
            (
                ",alice,1",
                "line 1: expected a token, a user name and a UID",
            ),
            ("a,alice,1\na,bob,2", "line 2: the token is listed twice"),
        ] {
            assert_eq!(parse_token_file(text).unwrap_err().to_string(), error);
        }
    }

    #[test]
    fn only_equal_tokens_are_the_same() {
        assert!(same(b"abc", b"abc"));
        assert!(!same(b"abc", b"abz"));
        assert!(!same(b"abc", b"ab"));
        assert!(!same(b"", b"a"));
    }
}
