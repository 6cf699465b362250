//! Opens both logs of a partition, and reads their ends. Must not write, nor search where they
//! part: `verify::surplus` does.

use truemirror_domain::side::Side;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::offsets::OffsetKind::{HighWatermark, LastStable, LogStart};
use truemirror_kafka::offsets::log_ends::LogEnds;
use truemirror_kafka::records::log::Log;

use super::{RescueError, RescueParts};

/// Starts and ends of both logs. Ends are exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ends {
    pub(super) source_start: i64,
    /// The source's last stable offset.
    pub(super) source_end: i64,
    pub(super) destination_start: i64,
    pub(super) destination_stable: i64,
    pub(super) destination_end: i64,
}

impl RescueParts {
    pub(super) fn log(&self, side: Side, partition: &TopicPartition) -> Log {
        let log = match side {
            Side::Source => Log::new(&self.source, partition, self.source_topic_id),
            Side::Destination => Log::new(&self.destination, partition, self.destination_topic_id),
        };
        log.with_timeout(self.request_timeout)
    }

    /// Requests the ends from both leaders.
    pub(super) async fn ends(&self, partition: &TopicPartition) -> Result<Ends, RescueError> {
        let source = &self.source;
        let destination = &self.destination;
        let limit = self.request_timeout;
        let there = LogEnds::new(source, Lane::Compare, limit, [LogStart, LastStable]);
        let kinds = [LogStart, LastStable, HighWatermark];
        let here = LogEnds::new(destination, Lane::Compare, limit, kinds);
        let Ok((there, here)) = tokio::try_join!(there.of(partition), here.of(partition)) else {
            source.request_refresh();
            destination.request_refresh();
            let partition = partition.clone();
            return Err(RescueError::Ends { partition });
        };
        let [source_start, source_end] = there;
        let [destination_start, destination_stable, destination_end] = here;
        Ok(Ends {
            source_start,
            source_end,
            destination_start,
            destination_stable,
            destination_end,
        })
    }
}
