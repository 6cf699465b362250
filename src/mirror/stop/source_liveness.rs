//! Determines whether the source is dead while mirroring is being stopped for a failover. A stop
//! waits for the last records of a source that is merely slow, but not for a dead one. The timeouts
//! are in `domain::failover::source_liveness`.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use truemirror_domain::failover::source_liveness::{LastSign, Silence, is_known_dead};
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::network::errors::is_connection_refused;

use crate::context::Context;
use crate::keys::Tag;
use crate::offsets::{EndOffsetsError, read_source_ends};
use crate::partition::Partition;
use crate::response::Response;

/// The time limit of a request for the ends of the source's logs. The request is repeated.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The time since any broker of the source responded, or since the mirror began.
fn time_since_response(cx: &Context) -> Duration {
    let since = cx.parts.source_contact.view().since_last_answer;
    since.unwrap_or_else(|| cx.started_at.elapsed())
}

pub(super) fn is_dead(cx: &Context) -> bool {
    let has_failed = cx.parts.source_contact.view().error.is_some();
    is_known_dead(
        has_failed,
        Some(time_since_response(cx)),
        cx.parts.config.fetch.max_wait,
    )
}

/// Called after a request about `partition` has failed. Returns true if the stop should no longer
/// wait for the source.
pub(super) fn is_gone(partition: &Partition, error: EndOffsetsError, cx: &Context) -> bool {
    let silence = Silence {
        refused: error == EndOffsetsError::Refused,
        partition: partition.source().responded_at().elapsed(),
        cluster: Some(time_since_response(cx)),
        long_poll: cx.parts.config.fetch.max_wait,
    };
    silence.ends_wait(last_sign(partition, cx))
}

fn last_sign(partition: &Partition, cx: &Context) -> LastSign {
    let since_last_answer = cx.parts.source_contact.view().since_last_answer;
    let has_answered_process = partition.has_source_responded_during_stop(since_last_answer);
    let model = cx.parts.states.model();
    let has_answered_command = model
        .source_wait(&cx.name, &partition.name().topic)
        .has_answered;

    if has_answered_process || has_answered_command {
        LastSign::DuringStop
    } else if is_dead(cx) {
        LastSign::KnownDead
    } else {
        LastSign::BeforeStop
    }
}

/// Reads the end offsets of the source's logs. If their leader returns none and no broker has
/// responded recently, tries any broker to see whether the cluster is alive.
pub(super) fn read_ends(
    leader: Option<BrokerId>,
    targets: Vec<(Tag, TopicPartition)>,
    cx: &Context,
) -> impl Future<Output = Response> + use<> {
    let cluster = cx.parts.source.clone();
    let contact = Arc::clone(&cx.parts.source_contact);
    let is_silent = time_since_response(cx) > cx.parts.config.fetch.max_wait;

    async move {
        let any_broker = async {
            if is_silent {
                connect_to_any(&cluster, &contact).await
            } else {
                EndOffsetsError::Unresponsive
            }
        };
        let Some(leader) = leader else {
            let error = any_broker.await;
            let errors = targets.into_iter().map(|(tag, _)| (tag, Err(error)));
            return Response::StopEnds(errors.collect());
        };

        let ends = read_source_ends(&cluster, leader, targets, TIMEOUT);
        let (mut ends, of_any_broker) = match select(pin!(ends), pin!(any_broker)).await {
            Either::Left((ends, _)) if ends.iter().any(|(_, ends)| ends.is_ok()) => {
                (ends, EndOffsetsError::Unresponsive)
            }
            Either::Left((ends, any_broker)) => (ends, any_broker.await),
            Either::Right((of_any_broker, ends)) => (ends.await, of_any_broker),
        };

        // One broker is not the cluster: "connection refused" from the leader counts only if it is
        // the same for all brokers.
        for (_, ends) in &mut ends {
            if *ends == Err(EndOffsetsError::Refused) {
                *ends = Err(of_any_broker);
            }
        }
        Response::StopEnds(ends)
    }
}

/// Tries a new connection to any broker, and marks the source as reachable in `contact` if that
/// succeeds. An older connection may hang although its broker is back. Returns the error to report
/// for the end offsets that could not be read.
async fn connect_to_any(cluster: &Cluster, contact: &Contact) -> EndOffsetsError {
    match tokio::time::timeout(TIMEOUT, cluster.any(Lane::Probe)).await {
        Ok(Ok(connection)) => {
            contact.answered();
            connection.close();
            EndOffsetsError::Unresponsive
        }
        Ok(Err(error)) if is_connection_refused(&error) => EndOffsetsError::Refused,
        Ok(Err(_)) | Err(_) => EndOffsetsError::Unresponsive,
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, ErrorKind};

    use futures::future::BoxFuture;
    use truemirror_domain::side::Side;
    use truemirror_kafka::cluster::ClusterOptions;
    use truemirror_kafka::network::connect::{Address, BoxStream, Connect, ConnectError};

    use super::*;

    struct Failing(Arc<io::Error>);

    impl Connect for Failing {
        fn connect<'a>(
            &'a self,
            address: &'a Address,
        ) -> BoxFuture<'a, Result<BoxStream, ConnectError>> {
            Box::pin(async {
                Err(ConnectError::Tcp {
                    address: address.to_string(),
                    source: Arc::clone(&self.0),
                })
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_refused_connection_shortens_the_wait_for_the_source() {
        const TOO_MANY_OPEN_FILES: i32 = 24;
        for (error, wanted) in [
            (
                ErrorKind::ConnectionRefused.into(),
                EndOffsetsError::Refused,
            ),
            (
                ErrorKind::NetworkUnreachable.into(),
                EndOffsetsError::Unresponsive,
            ),
            (
                ErrorKind::HostUnreachable.into(),
                EndOffsetsError::Unresponsive,
            ),
            (
                ErrorKind::AddrNotAvailable.into(),
                EndOffsetsError::Unresponsive,
            ),
            (
                io::Error::from_raw_os_error(TOO_MANY_OPEN_FILES),
                EndOffsetsError::Unresponsive,
            ),
        ] {
            let error = Arc::new(error);
            let options = ClusterOptions::new(Side::Source, vec!["source:9092".into()]);
            let connector = Arc::new(Failing(Arc::clone(&error)));
            let cluster = Cluster::with_connector(options, connector).unwrap();
            let found = connect_to_any(&cluster, &Contact::new("east", Side::Source)).await;
            assert_eq!(found, wanted, "{error}");
        }
    }
}
