//! Finds out whether the source has the records that clients wrote to the destination after a stop. Must not judge the topic.

use std::ops::Range;

use truemirror_domain::error_chain::chain;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::record_format::differing_parts;
use truemirror_kafka::records::reader::{ReadOptions, VisibleReader};
use truemirror_wire::records::Record;

use super::{BothTopics, VerifyOptions, read_ends};

impl BothTopics<'_> {
    /// True if the source ends within the `written` offsets of the destination, or has another record at the first offset. A way back may
    /// have copied the records without a history that this mirror can read.
    pub(super) async fn source_lacks(
        &self,
        name: &TopicPartition,
        written: Range<i64>,
        options: &VerifyOptions,
    ) -> Result<bool, String> {
        let mut found = read_ends(self.source, std::slice::from_ref(name), options).await;
        let ends = found.remove(name).transpose()?;
        let Some(ends) = ends.filter(|ends| ends.high_watermark >= written.end) else {
            return Ok(true);
        };
        let offset = written.start;
        if offset < ends.log_start {
            return Ok(false);
        }
        let theirs = record_at(self.source, self.source_id, name, offset, options).await?;
        let ours = record_at(self.destination, self.destination_id, name, offset, options).await?;
        let both = theirs.zip(ours);
        Ok(both.is_some_and(|(theirs, ours)| differing_parts(&theirs, &ours).is_some()))
    }
}

async fn record_at(
    cluster: &Cluster,
    topic_id: TopicId,
    name: &TopicPartition,
    offset: i64,
    options: &VerifyOptions,
) -> Result<Option<Record>, String> {
    let options = ReadOptions {
        request_timeout: options.request_timeout,
        patience: options.patience,
        ..ReadOptions::new(Lane::Compare, false)
    };
    let range = offset..offset.saturating_add(1);
    let mut reader = VisibleReader::new(cluster.clone(), name.clone(), topic_id, range, options);
    let batch = reader.next().await;
    let batch = batch.map_err(|error| chain(&error).to_string())?;
    Ok(batch.and_then(|batch| batch.records.into_iter().next()))
}
