//! The errors that keep the daemon from starting or from shutting down cleanly, and the shutdown
//! deadline.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::JoinError;
use truemirror_domain::side::Side;
use truemirror_kafka::membership::GroupError;
use truemirror_kafka::network::connect::BadAddress;
use truemirror_security::FileError;
use truemirror_sync::topics::TopicsError;

/// How long a shutdown may take. Container runtimes kill a process 10 s after the stop signal. The
/// mirrors and the writers of the state topic wait 2.5 s for in-flight appends, and the HTTP
/// endpoint, which stops last, waits 2 s.
pub(crate) const STOP_DEADLINE: Duration = Duration::from_secs(5);

/// Why the daemon could not start or did not shut down cleanly.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    /// The port of the HTTP endpoint is not available.
    #[error("cannot listen on {addr} (http.bind)")]
    Bind {
        /// The configured address.
        addr: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The port of the listener, which receives commands, is not available.
    #[error("cannot listen on {addr} (listener.bind)")]
    BindListener {
        /// The configured address.
        addr: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// A certificate, users or token file of a port cannot be used.
    #[error("cannot use the TLS or credential files of a port: {0}")]
    Files(FileError),
    /// The signal handlers, which a graceful shutdown needs, cannot be installed.
    #[error("cannot handle signals")]
    Signals(#[source] io::Error),
    /// A metric exists twice or has a bad name.
    #[error("cannot set up the metrics")]
    Metrics(#[from] prometheus::Error),
    /// A bootstrap server is not an address.
    #[error("mirror {mirror}: a bootstrap server of the {side} is not host:port")]
    Address {
        /// The mirror.
        mirror: String,
        /// The cluster.
        side: Side,
        /// The cause.
        source: BadAddress,
    },
    /// The configuration of a mirror is wrong.
    #[error("mirror {mirror} cannot run")]
    Topics {
        /// The mirror.
        mirror: String,
        /// The cause.
        source: TopicsError,
    },
    /// The process could not join the consumer group in which the truemirror processes share their
    /// work.
    #[error(
        "cannot join the consumer group of the truemirror processes (group.id, group.member_id)"
    )]
    Group(#[source] GroupError),
    /// A task panicked.
    #[error("an internal task panicked; see the log for the location")]
    Part(#[from] JoinError),
    /// A task ended although no shutdown was requested.
    #[error("an internal task ended unexpectedly")]
    EndedEarly,
    /// Not all tasks ended in time.
    #[error(
        "{parts} internal tasks were still running {} seconds after the stop signal",
        STOP_DEADLINE.as_secs()
    )]
    StopDeadline {
        /// Number of tasks.
        parts: usize,
    },
}

impl AppError {
    /// True if the operator must correct the configuration.
    pub fn is_bad_config(&self) -> bool {
        matches!(
            self,
            Self::Address { .. }
                | Self::Files(_)
                | Self::Topics {
                    source: TopicsError::SameCluster { .. },
                    ..
                }
        )
    }
}
