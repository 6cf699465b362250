//! The released takeover, which takes the released configuration.

use std::sync::Arc;

use truemirror_config::Connection;
use truemirror_kafka::cluster::Cluster;
use truemirror_takeover::{self as plain, Cut, TakeoverError};

use super::config::tables;

/// Leads partitions of the destination as a broker.
#[derive(Clone, Debug)]
pub struct Takeover(pub(super) plain::Takeover);

impl Takeover {
    /// Prepares takeovers of `cluster`. Connects to nobody.
    pub fn new(cluster: Cluster, config: &tables::Takeover, connection: &Connection) -> Self {
        Self(plain::Takeover::new(
            cluster,
            &config.clone().into(),
            connection,
        ))
    }

    /// Checks what a takeover needs.
    ///
    /// # Errors
    /// The first error, with its remedy.
    pub async fn check(&self) -> Result<(), TakeoverError> {
        self.0.check().await
    }

    /// Gives the partitions of `topics` back to their real brokers.
    ///
    /// # Errors
    /// If the brokers do not have them back within a while.
    pub async fn heal(&self, topics: &[Arc<str>]) -> Result<(), TakeoverError> {
        self.0.heal(topics).await
    }

    /// Removes the ends of logs.
    ///
    /// # Errors
    /// The first error. All partitions have their real brokers again, or [`Takeover::heal`] gives
    /// them back.
    pub async fn cut(&self, cuts: &[Cut]) -> Result<(), TakeoverError> {
        self.0.cut(cuts, plain::ALWAYS_PERMITTED).await
    }
}
