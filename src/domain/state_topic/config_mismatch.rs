//! A config of a moved topic that does not have the source's value. Must not compare configs.

use std::fmt;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigMismatch {
    pub key: Arc<str>,
    pub intended: Arc<str>,
    /// The effective value right after the switch or failover.
    pub effective: Arc<str>,
    /// For example the broker's error message.
    pub cause: Arc<str>,
    /// Because of this value, the brokers delete records that the source would keep.
    pub deletes_more: bool,
}

impl fmt::Display for ConfigMismatch {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            key,
            intended,
            effective,
            cause,
            ..
        } = self;
        write!(
            formatter,
            "{key}={effective} instead of {intended} ({cause})"
        )
    }
}
