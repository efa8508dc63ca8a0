//! Creates the MQTT driver.

use std::sync::Arc;

use muster_cloudevents::bus::{Bus, Mqtt, MqttOptions};

use super::link_error::LinkError;

pub(super) fn mqtt_bus(options: MqttOptions) -> Result<Arc<dyn Bus>, LinkError> {
    Ok(Arc::new(Mqtt::new(options)?))
}
