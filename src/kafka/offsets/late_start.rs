//! Resolves the setting `mirror.topics.start` ("latest" or a timestamp) to the first source offset
//! to mirror in each partition. The caller stores the result.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{StreamExt, stream};
use truemirror_domain::state_topic::beginning::Beginning;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::types::TopicPartition;

use crate::cluster::{Cluster, Metadata};
use crate::offsets::OffsetKind;
use crate::offsets::log_ends::topic_ends;
use crate::offsets::times::{FirstRecord, first_record_since};

const TOPICS_AT_ONCE: usize = 16;

/// Returns the first offset to mirror in each partition. Omits a topic whose leaders do not
/// respond. `beginning` has the end offsets from when the mirror first started, and no result is
/// later than those. Without it, the current end offsets are that limit.
#[truemirror_host::boxed]
pub async fn first_offsets(
    source: &Cluster,
    metadata: &Metadata,
    topics: &[Arc<str>],
    start: Start,
    beginning: Option<&Beginning>,
) -> BTreeMap<Arc<str>, OffsetsByPartition> {
    // Read the end offsets before the timestamp lookup. If the lookup finds no record, mirroring
    // starts at these offsets, so a record that is appended in between is not skipped.
    let mut ends = topic_ends(source, metadata, topics, OffsetKind::LastStable).await;
    if let Some(beginning) = beginning {
        for (topic, ends) in &mut ends {
            beginning.limit(topic, metadata.topic_id(topic), ends);
        }
    }

    let Start::Time(time) = start else {
        return ends;
    };

    let mut look_ups = Vec::new();
    for (topic, mut offsets) in ends {
        look_ups.push(async move {
            for (index, offset) in offsets.iter_mut().filter(|(_, offset)| **offset > 0) {
                let partition = TopicPartition::of(&topic, *index);
                let timeout = source.options().request_timeout;
                let first_record = first_record_since(source, &partition, time, timeout).await;
                *offset = match first_record.ok()? {
                    FirstRecord::At(first) => first.min(*offset),
                    FirstRecord::Nowhere => *offset,
                    FirstRecord::Unknown => 0,
                };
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
