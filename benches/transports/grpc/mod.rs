//! Works over gRPC, beside MQTT.

mod connections;
mod conversation;
mod port;

use anyhow::Result;

pub(crate) use self::connections::{HUB, run_hub};
use crate::support::figure::Report;
use crate::support::servers;

pub(crate) fn run() -> Result<()> {
    servers::block_on_for(connections::LIMIT, async {
        let mut report = Report::start();
        Box::pin(conversation::measure(&mut report)).await?;
        Box::pin(connections::measure(&mut report)).await
    })
}
