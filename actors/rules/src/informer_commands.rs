//! The rule supervisor's commands to the informers.

use actix::{Message, Recipient};
use muster_informers::{RestartInformers, RestartScope, SetAreas};
use muster_runtime::supervision::{Refused, tell};

/// Holds the newest command of each type until the watch supervisor's mailbox accepts it.
pub(crate) struct InformerCommands {
    areas: Command<SetAreas>,
    restart: Command<RestartInformers>,
}

impl InformerCommands {
    pub(crate) const fn new(
        areas: Recipient<SetAreas>,
        restart: Recipient<RestartInformers>,
    ) -> Self {
        Self {
            areas: Command {
                recipient: areas,
                unsent: None,
            },
            restart: Command {
                recipient: restart,
                unsent: None,
            },
        }
    }

    pub(crate) fn set_areas(&mut self, areas: SetAreas) {
        self.areas.unsent = Some(areas);
    }

    pub(crate) const fn restart(&mut self) {
        self.restart.unsent = Some(RestartInformers {
            scope: RestartScope::Areas,
        });
    }

    /// Sends the areas, then the restart. Returns `false` if a full mailbox calls for a retry.
    pub(crate) fn flush(&mut self) -> bool {
        self.areas.flush() && self.restart.flush()
    }
}

struct Command<M: Message<Result = ()> + Send> {
    recipient: Recipient<M>,
    unsent: Option<M>,
}

impl<M: Message<Result = ()> + Send + 'static> Command<M> {
    fn flush(&mut self) -> bool {
        if let Some(command) = self.unsent.take()
            && let Err(Refused::Full(command)) = tell(&self.recipient, command)
        {
            self.unsent = Some(command);
        }
        self.unsent.is_none()
    }
}
