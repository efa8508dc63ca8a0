//! All options of the driver.

use std::path::PathBuf;

use crate::bus::mqtt::{DriverConfig, MqttOptions};

#[derive(Debug, Clone)]
pub(super) struct Options {
    pub(super) base: MqttOptions,
    pub(super) alpn: Vec<String>,
    pub(super) password_file: Option<PathBuf>,
    pub(super) driver_file: Option<PathBuf>,
    pub(super) max_sent_bytes: usize,
}

impl Options {
    /// Returns these options with the credentials that the driver file has now, if they differ. A
    /// file that is invalid or names another server has none.
    pub(super) fn with_new_login(&self) -> Option<Self> {
        let text = std::fs::read_to_string(self.driver_file.as_ref()?).ok()?;
        let (file, old) = (DriverConfig::read(&text).ok()?.options(""), &self.base);
        let is_same_server = file.broker == old.broker && file.tls.is_some() == old.tls.is_some();
        let is_new =
            (&file.username, &file.password, &file.tls) != (&old.username, &old.password, &old.tls);
        (is_same_server && is_new).then(|| Self {
            base: MqttOptions {
                username: file.username,
                password: file.password,
                tls: file.tls,
                ..old.clone()
            },
            ..self.clone()
        })
    }
}

impl std::ops::Deref for Options {
    type Target = MqttOptions;

    fn deref(&self) -> &MqttOptions {
        &self.base
    }
}
