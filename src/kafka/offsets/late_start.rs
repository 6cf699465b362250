//! Looks up the offsets of `mirror.topics.start`. Must not record them.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{StreamExt, stream};
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::types::TopicPartition;

use crate::cluster::{Cluster, Metadata};
use crate::offsets::OffsetKind;
use crate::offsets::log_ends::topic_ends;
use crate::offsets::times::look_up;

const TOPICS_AT_ONCE: usize = 16;

/// The first offset to copy of each partition. Leaves out a topic whose leaders do not respond.
#[truemirror_host::boxed]
pub async fn first_offsets(
    source: &Cluster,
    metadata: &Metadata,
    topics: &[Arc<str>],
    start: Start,
) -> BTreeMap<Arc<str>, OffsetsByPartition> {
    // The ends come first, so that a record behind them is copied even if the look-up has not seen
    // it.
    let ends = topic_ends(source, metadata, topics, OffsetKind::LastStable).await;
    let Start::Time(time) = start else {
        return ends;
    };

    let mut look_ups = Vec::new();
    for (topic, mut offsets) in ends {
        look_ups.push(async move {
            for (index, offset) in &mut offsets {
                let partition = TopicPartition::of(&topic, *index);
                let timeout = source.options().request_timeout;
                let first_record = look_up(source, &partition, time, timeout).await.ok()?;
                *offset = first_record.map_or(*offset, |record| record.offset.min(*offset));
            }
            Some((topic, offsets))
        });
    }

    let starts: Vec<_> = stream::iter(look_ups)
        .buffered(TOPICS_AT_ONCE)
        .collect()
        .await;
    starts.into_iter().flatten().collect()
}
