//! Makes the comparison with which a mirror begins, for commands that say what `run` will do. Must not decide in another way than the mirror.

use std::time::Duration;

use truemirror_domain::append::producer_id;
use truemirror_domain::failback::history::stopped_ends;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::records::align::Shared;
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue};

use super::alignment::{Alignment, Request, align};
use super::{BothTopics, VerifyOptions, read_ends};

impl BothTopics<'_> {
    /// Compares a partition as its owner will. `state` is its recorded state, and `shared` has the history of all partitions of the topic.
    pub async fn foresee(
        self,
        key: &MirrorPartition,
        state: &PartitionValue,
        shared: &[Shared],
        policy: OnDivergence,
        timeout: Duration,
    ) -> Alignment {
        let partition = &key.partition;
        let options = VerifyOptions {
            request_timeout: timeout,
            ..VerifyOptions::default()
        };
        let mut ends = read_ends(self.destination, std::slice::from_ref(partition), &options).await;
        let end = match ends.remove(partition) {
            Some(Ok(ends)) => ends.high_watermark,
            Some(Err(reason)) => return Alignment::Unavailable(format!("destination: {reason}")),
            None => return Alignment::Unavailable("the destination does not answer".to_owned()),
        };
        let place = usize::try_from(partition.partition).ok();
        let own = place.and_then(|place| shared.get(place).copied());
        let own = own.unwrap_or_default();
        let request = Request {
            source: self.source.clone(),
            destination: self.destination.clone(),
            partition: partition.clone(),
            source_topic_id: self.source_id,
            destination_topic_id: self.destination_id,
            ours: (0..=state.producer_generation)
                .map(|generation| producer_id(&key.mirror, partition, generation))
                .collect(),
            destination_log_end_offset: end,
            mirrored_before: own.adopted_below.is_some(),
            shared: own,
            stopped_ends: stopped_ends(shared, policy),
            stops: false,
            has_bulk_fillers: state.fill_stage.needs_cleaner(),
            timeout,
        };
        Box::pin(align(request)).await
    }
}
