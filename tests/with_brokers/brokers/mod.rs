//! Kafka's protocol, older versions and unusual broker settings.

pub(crate) mod protocol;
mod settings;
mod versions;
