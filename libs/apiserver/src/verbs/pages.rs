//! Paginated lists. All pages come from the same snapshot.
//!
//! kube-apiserver reads later pages from etcd at the first page's revision. Here the rest of the
//! list is cached, at one pointer per object, until newer lists evict it. Its token then yields
//! 410, like a compacted revision.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::model::api_error::{ApiError, ApiResult};
use crate::store::Snapshot;

/// The maximum number of paginated lists in progress.
const OPEN_LISTS: usize = 64;

/// The lists in progress.
#[derive(Debug, Default)]
pub(crate) struct Pages(Mutex<VecDeque<(u64, Arc<Snapshot>)>>);

impl Pages {
    /// Keeps a list, and returns the token for its page that starts at `offset`.
    pub(crate) fn token(&self, snapshot: &Arc<Snapshot>, offset: usize) -> String {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = open
            .iter()
            .position(|(_, kept)| Arc::ptr_eq(kept, snapshot));
        let id = known
            .and_then(|at| open.remove(at))
            .map_or_else(rand::random, |(id, _)| id);
        if open.len() == OPEN_LISTS {
            open.pop_front();
        }
        open.push_back((id, snapshot.clone()));
        URL_SAFE_NO_PAD.encode(format!("{id}:{offset}"))
    }

    /// Resolves a continue token to its list and offset.
    pub(crate) fn resume(&self, token: &str) -> ApiResult<(Arc<Snapshot>, usize)> {
        let invalid = || {
            ApiError::bad_request(
                "invalid continue token: continue key is not valid: illegal base64 data",
            )
        };
        let text = URL_SAFE_NO_PAD.decode(token).map_err(|_| invalid())?;
        let text = String::from_utf8(text).map_err(|_| invalid())?;
        let (id, offset) = text.split_once(':').ok_or_else(invalid)?;
        let id: u64 = id.parse().map_err(|_| invalid())?;
        let offset: usize = offset.parse().map_err(|_| invalid())?;
        let open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let found = open
            .iter()
            .find(|(kept, snapshot)| *kept == id && snapshot.get(0).is_some());
        let (_, snapshot) = found.cloned().ok_or_else(|| {
            ApiError::expired(
                "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter.",
            )
        })?;
        if offset > snapshot.len {
            return Err(invalid());
        }
        Ok((snapshot, offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::StatusCode;

    #[test]
    fn tokens_resume_their_list_and_expire() {
        let pages = Pages::default();
        let object = Arc::new(crate::store::Stored::new(serde_json::json!({}), &[]));
        let budget = crate::model::budget::Budget::new(0);
        let list = || Arc::new(Snapshot::new(7, vec![object.clone()], &budget));
        let snapshot = list();
        let token = pages.token(&snapshot, 0);
        assert_eq!(pages.resume(&token).unwrap().0.revision, 7);
        assert_eq!(pages.resume("%").unwrap_err().code, StatusCode::BAD_REQUEST);
        let beyond = pages.token(&snapshot, 2);
        assert_eq!(
            pages.resume(&beyond).unwrap_err().code,
            StatusCode::BAD_REQUEST
        );
        for _ in 0..OPEN_LISTS {
            pages.token(&list(), 0);
        }
        assert_eq!(pages.resume(&token).unwrap_err().code, StatusCode::GONE);
    }
}
