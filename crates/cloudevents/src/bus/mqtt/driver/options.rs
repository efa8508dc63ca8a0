//! All options of the driver.

use std::path::PathBuf;

use crate::bus::mqtt::MqttOptions;

#[derive(Debug, Clone)]
pub(super) struct Options {
    pub(super) base: MqttOptions,
    pub(super) alpn: Vec<String>,
    pub(super) password_file: Option<PathBuf>,
    pub(super) max_sent_bytes: usize,
}

impl std::ops::Deref for Options {
    type Target = MqttOptions;

    fn deref(&self) -> &MqttOptions {
        &self.base
    }
}
