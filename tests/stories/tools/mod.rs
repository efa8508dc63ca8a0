//! What users run and read: commands, kubectl, the dashboard and the documents.

pub(crate) mod commands;
pub(crate) mod dashboard;
pub(crate) mod demo;
pub(crate) mod docs;
pub(crate) mod examples;
pub(crate) mod explain_command;
pub(crate) mod kubectl;
pub(crate) mod reading;
pub(crate) mod status_command;
