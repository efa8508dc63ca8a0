//! Brings a sink's buffer up to date: reads uncertain objects and relists areas that fell behind.
//!
//! One read runs at a time. A relist holds one page and feeds it to the buffer as room frees up.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use muster_informers::{Area, Listed};
use muster_watchrules::rule_events::FIRST_RELIST;
use tracing::debug;

use crate::cluster_reader::{Page, Query};
use crate::observation::{Observation, Route};
use crate::request::RequestError;
use crate::sink_buffer::SinkBuffer;

/// An instruction to the owner of a [`CatchUp`].
#[derive(Debug)]
pub(crate) enum Action {
    /// Run the query and pass its result to [`CatchUp::fetched`].
    Fetch {
        id: u64,
        route: Arc<Route>,
        query: Query,
    },
    /// Request a relist after a backoff. Other areas go first.
    RelistLater(Area),
}

#[derive(Debug)]
struct Read {
    id: u64,
    route: Arc<Route>,
    is_list: bool,
    progress: ListState,
}

#[derive(Debug)]
enum ListState {
    Fetching,
    /// Holds the rest of a page, and the query for the next one.
    Applying(VecDeque<Observation>, Option<Query>),
    Failed,
}

/// The direct read in progress. It does no I/O itself.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    current: Option<Read>,
    reads_started: u64,
}

impl CatchUp {
    /// Advances as far as possible. Call it until it returns `None`.
    pub(crate) fn poll(
        &mut self,
        buffer: &mut SinkBuffer,
        routes: &BTreeMap<Area, Arc<Route>>,
    ) -> Option<Action> {
        loop {
            let Some(read) = &mut self.current else {
                self.current = Some(self.next_read(buffer, routes)?);
                continue;
            };
            let (id, route, is_list) = (read.id, Arc::clone(&read.route), read.is_list);
            if !routes
                .get(&route.area)
                .is_some_and(|current| Arc::ptr_eq(current, &route))
            {
                self.abort(buffer);
                continue;
            }
            match &mut read.progress {
                ListState::Fetching => return None,
                ListState::Failed => self.abort(buffer),
                ListState::Applying(page, next) => {
                    while !page.is_empty() {
                        if is_list && !buffer.pending().has_headroom() {
                            return None;
                        }
                        buffer.apply(&route, id, page.pop_front()?);
                    }
                    if let Some(query) = next.take() {
                        read.progress = ListState::Fetching;
                        return Some(Action::Fetch { id, route, query });
                    }
                    self.current = None;
                }
            }
            // A relist that just failed or overflowed would do so again if repeated at once.
            if is_list && buffer.withdraw_relist(&route.area) {
                return Some(Action::RelistLater(route.area.clone()));
            }
        }
    }

    /// Stores the result of [`Action::Fetch`], unless that read was aborted.
    pub(crate) fn fetched(&mut self, id: u64, result: Result<Page, RequestError>) {
        let Some(read) = self.current.as_mut().filter(|read| read.id == id) else {
            return;
        };
        read.progress = match result {
            Ok(page) => ListState::Applying(page.observations.into(), page.next),
            Err(error) => {
                debug!(area = %read.route.area, %error, "failed to read objects, will relist");
                ListState::Failed
            }
        };
    }

    /// Aborts the read in progress and requests a relist in its place.
    pub(crate) fn abort(&mut self, buffer: &mut SinkBuffer) {
        if let Some(read) = self.current.take() {
            buffer.abandon_list(&read.route.area, read.id);
            buffer.request_relist(&read.route.area);
        }
    }

    fn next_read(
        &mut self,
        buffer: &mut SinkBuffer,
        routes: &BTreeMap<Area, Arc<Route>>,
    ) -> Option<Read> {
        let id = FIRST_RELIST + self.reads_started;
        let get = std::iter::from_fn(|| buffer.next_uncertain())
            .find_map(|(area, uncertain)| Some((routes.get(&area)?, Query::Get(uncertain))));
        let is_list = get.is_none();
        let (route, query) = get.or_else(|| {
            let route = routes.get(&buffer.next_relist()?)?;
            buffer.apply(route, id, Observation::ListStarted);
            let first_page = Query::List {
                continue_token: None,
                page_size: muster_kubeclient::PAGE_SIZE,
                listed: Listed::default(),
            };
            Some((route, first_page))
        })?;
        self.reads_started += 1;
        Some(Read {
            id,
            route: Arc::clone(route),
            is_list,
            progress: ListState::Applying(VecDeque::new(), Some(query)),
        })
    }
}
