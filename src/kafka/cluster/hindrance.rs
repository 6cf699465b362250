//! Tells a cluster that lives, but gives us no responses, from a silent one. Asks a broker for a
//! sign of life while a quota mutes a connection. Must not decide what follows for a stop.

use std::time::Duration;

use kafka_protocol::messages::MetadataRequest;
use tokio::time::{Instant, sleep};

use super::{Cluster, ClusterError, ClusterState, Lane};
use crate::network::errors::is_login_failure;
use crate::network::pool::{Key, PoolLane};

/// The pause between two questions while a connection is muted. It is shorter than the silence
/// after which a stop doubts its source.
const PULSE_INTERVAL: Duration = Duration::from_millis(500);

/// Why a cluster that lives has not answered a request in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Hindrance {
    /// A broker has named its versions, but the login has not succeeded.
    #[error("no login at {broker}: {cause}")]
    Login {
        /// The address of the broker.
        broker: String,
        /// The error of the login, or for whom it waits.
        cause: String,
    },
    /// A broker has muted the connection for Metadata.
    #[error("a quota holds up truemirror's requests: raise the quota of its user or client id")]
    Throttled,
}

impl ClusterError {
    /// True if a broker has answered, and only the login has failed.
    #[doc(hidden)]
    pub fn is_login_failure(&self) -> bool {
        matches!(self, Self::Connect { source, .. } if is_login_failure(source))
    }
}

impl Cluster {
    /// Why a refresh that began at `asked_at` has not ended, if a broker lives.
    #[doc(hidden)]
    pub fn hindrance(&self, asked_at: Instant) -> Option<Hindrance> {
        let options = &self.inner.options;

        // The refresh can wait for the login of an earlier caller, which asks for its ticket or
        // token for at most `connect_timeout`.
        if let Some(held_up) = options.secured.held_up_login()
            && asked_at <= held_up.answered_at + options.connect_timeout
        {
            return Some(Hindrance::Login {
                broker: held_up.broker,
                cause: held_up.cause,
            });
        }

        let is_for_metadata = |key: &Key| key.lane() == Lane::Control.into();
        let muted = self.inner.pool.muted();
        muted
            .iter()
            .any(is_for_metadata)
            .then_some(Hindrance::Throttled)
    }
}

impl ClusterState {
    /// A muted connection says nothing, sometimes for minutes, whether its broker lives or not.
    /// Brokers mute single connections, so a question on another one shows the truth. Never ends.
    pub(super) async fn take_pulse_while_muted(&self) {
        let is_of_caller = |key: &Key| key.lane() != PoolLane::Pulse;
        loop {
            self.pool.until_throttled().await;
            sleep(PULSE_INTERVAL).await;

            while self.pool.muted().iter().any(is_of_caller) {
                if self.has_pulse().await {
                    self.sign_of_life.note(Instant::now());
                }
                sleep(PULSE_INTERVAL).await;
            }
        }
    }

    async fn has_pulse(&self) -> bool {
        let Ok(connection) = self.any(PoolLane::Pulse).await else {
            return false;
        };

        let brokers_only = MetadataRequest::default().with_topics(Some(Vec::new()));
        let limit = self.options.request_timeout;
        let (_, response) = self.ask_any(connection, &brokers_only, limit).await;
        response.is_ok()
    }
}
