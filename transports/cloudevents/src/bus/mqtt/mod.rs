//! The MQTT 5 driver.
//!
//! Each connection uses a clean start, as in sdk-go. A resync recovers missed messages, so the
//! broker needs no persistence. A message counts as sent once the broker acknowledges it. Received
//! messages are acknowledged after they are handled.

mod address;
mod config;
#[cfg(feature = "mqtt")]
mod driver;
mod options;

pub use address::{AddressError, BrokerAddress};
pub use config::DriverConfig;
#[cfg(feature = "mqtt")]
pub use driver::Mqtt;
pub use options::MqttOptions;
