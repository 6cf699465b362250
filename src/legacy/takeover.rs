//! Keeps the released Rust API working: a wrapper for takeovers that takes the released
//! configuration types.

use std::sync::Arc;

use truemirror_config::Connection;
use truemirror_kafka::cluster::Cluster;
use truemirror_takeover::{self as plain, Cut, TakeoverError};

use super::config::tables;

/// Leads partitions of the destination as a broker.
#[derive(Clone, Debug)]
pub struct Takeover(pub(super) plain::Takeover);

impl Takeover {
    /// Prepares takeovers on `cluster`, without opening any connection.
    pub fn new(cluster: Cluster, config: &tables::Takeover, connection: &Connection) -> Self {
        Self(plain::Takeover::new(
            cluster,
            &config.clone().into(),
            connection,
        ))
    }

    /// Checks the prerequisites of a takeover.
    ///
    /// # Errors
    /// The first error, with its remedy.
    pub async fn check(&self) -> Result<(), TakeoverError> {
        self.0.check().await
    }

    /// Gives the partitions of `topics` back to their real brokers.
    ///
    /// # Errors
    /// If the brokers do not get them back in time.
    pub async fn heal(&self, topics: &[Arc<str>]) -> Result<(), TakeoverError> {
        self.0.heal(topics).await
    }

    /// Truncates logs.
    ///
    /// # Errors
    /// The first error. All partitions have their real brokers again, or [`Takeover::heal`] gives
    /// them back.
    pub async fn cut(&self, cuts: &[Cut]) -> Result<(), TakeoverError> {
        self.0.cut(cuts, plain::ALWAYS_PERMITTED).await
    }
}
