//! Runs the log comparison that a mirror performs before its first append, for commands that
//! preview what `run` will do. It must reach the same result as the mirror itself.

use std::time::Duration;

use truemirror_domain::append::producer_id;
use truemirror_domain::failback::history::stopped_ends;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::records::compaction::CompactionNotes;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue};

use super::alignment::{Alignment, Request, align};
use super::bounds::read_bounds;
use super::{BothTopics, VerifyOptions};

impl BothTopics<'_> {
    /// Compares both logs of a partition exactly as the process that mirrors it will. `state` is
    /// the partition's stored state. `common` says, for each partition of the topic, which records
    /// both logs share from earlier mirroring.
    pub async fn preview_alignment(
        self,
        key: &MirrorPartition,
        state: &PartitionValue,
        common: &[CommonRecords],
        compaction: &CompactionNotes,
        policy: OnDivergence,
        timeout: Duration,
    ) -> Alignment {
        let partition = &key.partition;
        let options = VerifyOptions {
            request_timeout: timeout,
            ..VerifyOptions::default()
        };
        let end = match self.sides(partition, options).ends(Side::Destination).await {
            Ok(ends) => ends.high_watermark,
            Err(error) => return Alignment::Unavailable(error.to_string()),
        };

        let index = usize::try_from(partition.partition).ok();
        let of_partition = index.and_then(|index| common.get(index).copied());
        let of_partition = of_partition.unwrap_or_default();
        let compacted_below = compaction.compacted_below(partition.partition, of_partition);

        let request = Request {
            sides: self
                .to_align(partition, timeout)
                .once_compacted_below(compacted_below),
            own_producer_ids: (0..=state.producer_generation)
                .map(|generation| producer_id(&key.mirror, partition, generation))
                .collect(),
            destination_log_end_offset: end,
            mirrored_before: of_partition.adopted_end.is_some(),
            common: of_partition,
            stopped_ends: stopped_ends(common, policy),
            is_stopping: false,
            has_bulk_fillers: state.fill_stage.needs_cleaner(),
            unconfirmed: None,
        };

        let bounds = read_bounds(
            self.source,
            self.destination,
            std::slice::from_ref(partition),
            timeout,
        )
        .await;
        align(request, bounds(partition)).await
    }
}
