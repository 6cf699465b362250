//! Opens a partition's log on both clusters and reads their start and end offsets. A rescue uses
//! them to find the records that only the destination has, and to save those before the
//! destination's topic is truncated or deleted.

use truemirror_domain::side::Side;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::offsets::OffsetKind::{HighWatermark, LastStable, LogStart};
use truemirror_kafka::offsets::log_ends::LogEnds;
use truemirror_kafka::records::log::Log;

use super::{Rescue, RescueError, RescueParts};

/// The starts and ends of both logs of a partition. Ends are exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogBounds {
    pub(super) source_start: i64,
    /// The source's last stable offset.
    pub(super) source_end: i64,
    pub(super) destination_start: i64,
    /// The destination's last stable offset.
    pub(super) destination_stable: i64,
    /// The destination's high watermark.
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
}

impl Rescue {
    /// Asks the partition's leaders on both clusters for their start and end offsets.
    pub(super) async fn read_bounds(
        &self,
        partition: &TopicPartition,
    ) -> Result<LogBounds, RescueError> {
        let parts = &self.parts;
        let timeout = parts.request_timeout;
        let source = LogEnds::new(
            &parts.source,
            Lane::Compare,
            timeout,
            [LogStart, LastStable],
        );
        let kinds = [LogStart, LastStable, HighWatermark];
        let destination = LogEnds::new(&parts.destination, Lane::Compare, timeout, kinds);

        // The destination is asked first. Otherwise a record that is mirrored between the two
        // requests would lie beyond the source's end offset, and seem to be missing there.
        let at_destination = destination.of(partition).await;
        let at_source = if self.has_original {
            source.of(partition).await
        } else {
            Ok([0, 0])
        };
        let (Ok(at_source), Ok(at_destination)) = (at_source, at_destination) else {
            parts.source.request_refresh();
            parts.destination.request_refresh();
            let partition = partition.clone();
            return Err(RescueError::Ends { partition });
        };

        let [source_start, source_end] = at_source;
        let [destination_start, destination_stable, destination_end] = at_destination;
        Ok(LogBounds {
            source_start,
            source_end,
            destination_start,
            destination_stable,
            destination_end,
        })
    }
}
