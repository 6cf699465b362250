//! Kafka's protocol, older versions and unusual broker settings.

pub(crate) mod protocol;
mod returning_leader;
mod settings;
mod versions;
