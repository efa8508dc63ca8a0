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
use crate::store::Stored;

/// The maximum number of paginated lists in progress.
const OPEN_LISTS: usize = 64;

/// The snapshot behind a paginated list.
#[derive(Debug)]
pub(crate) struct Snapshot {
    id: u64,
    pub(crate) revision: u64,
    pub(crate) objects: Vec<Arc<Stored>>,
}

/// The lists in progress.
#[derive(Debug, Default)]
pub(crate) struct Pages(Mutex<VecDeque<Arc<Snapshot>>>);

impl Pages {
    /// Caches a list and assigns it an ID.
    pub(crate) fn keep(&self, revision: u64, objects: Vec<Arc<Stored>>) -> Arc<Snapshot> {
        let snapshot = Arc::new(Snapshot {
            id: rand::random(),
            revision,
            objects,
        });
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if open.len() == OPEN_LISTS {
            open.pop_front();
        }
        open.push_back(snapshot.clone());
        snapshot
    }

    /// The token for the page that starts at `offset`.
    pub(crate) fn token(snapshot: &Snapshot, offset: usize) -> String {
        URL_SAFE_NO_PAD.encode(format!("{}:{offset}", snapshot.id))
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
        let snapshot = open.iter().find(|s| s.id == id).cloned().ok_or_else(|| {
            ApiError::expired(
                "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter.",
            )
        })?;
        if offset > snapshot.objects.len() {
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
        let snapshot = pages.keep(7, Vec::new());
        let token = Pages::token(&snapshot, 0);
        assert_eq!(pages.resume(&token).unwrap().0.revision, 7);
        assert_eq!(pages.resume("%").unwrap_err().code, StatusCode::BAD_REQUEST);
        let beyond = Pages::token(&snapshot, 1);
        assert_eq!(
            pages.resume(&beyond).unwrap_err().code,
            StatusCode::BAD_REQUEST
        );
        for _ in 0..OPEN_LISTS {
            pages.keep(8, Vec::new());
        }
        assert_eq!(pages.resume(&token).unwrap_err().code, StatusCode::GONE);
    }
}
