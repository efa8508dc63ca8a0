//! Compresses the data of large events, if both ends have the header of [`muster_net::packing`].

use muster_net::packing::{self, Damaged, Mode, Unpacker};
use tonic::metadata::{MetadataMap, MetadataValue};

use crate::proto::{Attribute, CloudEvent, Value};

/// The attribute of an event whose data is packed. It has no value.
const PACKED: &str = "muster-packed";

/// Says that this end reads packed events.
pub(crate) fn announce(headers: &mut MetadataMap) {
    let value = MetadataValue::from_static(Mode::Differences.value());
    headers.insert(packing::HEADER, value);
}

/// Returns whether the other end reads packed events.
pub(crate) fn is_announced(headers: &MetadataMap) -> bool {
    let value = headers.get(packing::HEADER);
    value.and_then(|it| Mode::of(it.as_bytes())) == Some(Mode::Differences)
}

fn pack_with(event: &mut CloudEvent, pack: impl FnOnce(&[u8]) -> Vec<u8>) {
    if event.binary_data.len() >= packing::MIN_BYTES {
        event.binary_data = pack(&event.binary_data).into();
        let (key, value) = (PACKED.to_owned(), None);
        event.attributes.push(Attribute { key, value });
    }
}

fn unpack_with(
    event: &mut CloudEvent,
    unpack: impl FnOnce(&[u8]) -> Result<Vec<u8>, Damaged>,
) -> Result<(), Damaged> {
    if event.attributes.pop_if(|it| it.key == PACKED).is_some() {
        event.binary_data = unpack(&event.binary_data)?.into();
    }
    Ok(())
}

fn resource_id(event: &CloudEvent) -> String {
    match event.attribute("ce-resourceid") {
        Some(Value::Text(id)) => id.clone(),
        _ => String::new(),
    }
}

fn is_deletion(event: &CloudEvent) -> bool {
    event.attribute("ce-deletiontimestamp").is_some()
}

/// Packs an agent's event.
pub(crate) fn pack_status(event: &mut CloudEvent) {
    pack_with(event, packing::pack_alone);
}

/// Unpacks an event of a subscription, up to `limit` bytes.
pub(crate) fn unpack_spec(
    event: &mut CloudEvent,
    unpacker: &mut Unpacker,
    limit: usize,
) -> Result<(), Damaged> {
    let id = resource_id(event);
    unpack_with(event, |it| unpacker.unpack(&id, it, limit))?;
    if is_deletion(event) {
        unpacker.forget(&id);
    }
    Ok(())
}

#[cfg(feature = "server")]
pub(crate) mod hub {
    use std::collections::HashMap;
    use std::sync::Arc;

    use muster_net::packing::{self, Damaged, Digest, Packer};

    use super::{is_deletion, pack_with, resource_id, unpack_with};
    use crate::proto::CloudEvent;

    /// The works whose last spec a subscription remembers. Further ones travel whole.
    const MAX_SENT: usize = 1024;

    /// Packs the events of one subscription. It keeps only digests, and the next one begins with none.
    pub(crate) struct Specs {
        packer: Arc<Packer>,
        sent: HashMap<String, Digest>,
    }

    impl Specs {
        pub(crate) fn new(packer: Arc<Packer>) -> Self {
            let sent = HashMap::new();
            Self { packer, sent }
        }

        pub(crate) fn pack(&mut self, event: &mut CloudEvent) {
            let id = resource_id(event);
            let mut sent = self.sent.remove(&id);
            pack_with(event, |it| self.packer.pack_spec(it, &mut sent));
            let is_kept = !id.is_empty() && !is_deletion(event) && self.sent.len() < MAX_SENT;
            self.sent
                .extend(sent.filter(|_| is_kept).map(|it| (id, it)));
        }
    }

    /// Unpacks an agent's event, up to `limit` bytes.
    pub(crate) fn unpack_status(event: &mut CloudEvent, limit: usize) -> Result<(), Damaged> {
        unpack_with(event, |it| packing::unpack_alone(it, limit))
    }
}
