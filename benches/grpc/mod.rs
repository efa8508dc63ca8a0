//! GRPC: the goals of works over events, over gRPC beside MQTT and beside a bare tonic stream.

mod bare;
mod codec;
mod connections;
mod conversation;
mod port;
mod throughput;

use anyhow::Result;

pub(crate) use self::connections::{HUB, run_hub};
use crate::support::figure::Report;
use crate::support::servers;

pub(crate) fn run() -> Result<()> {
    servers::block_on_for(connections::LIMIT, async {
        let mut report = Report::start();
        codec::measure(&mut report)?;
        Box::pin(throughput::measure(&mut report)).await?;
        Box::pin(conversation::measure(&mut report)).await?;
        Box::pin(connections::measure(&mut report)).await
    })
}
