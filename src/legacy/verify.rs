//! Keeps the released Rust API working: wrappers that compare the logs of two clusters record by
//! record. Unlike the current (`plain`) functions, they do not take a partition's history of
//! earlier mirroring into account, and `read_ends` returns its errors as strings.

use std::collections::HashMap;
use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::side::BySide;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::Cluster;
use truemirror_verify::{
    self as plain, Ends, LogRange, NoSurplus, PartitionHistory, PartitionReport, Progress, Sides,
    Surplus, VerifyError, VerifyOptions, VerifyReport,
};

/// Compares every topic for which `wanted` is true, up to the ends that both sides have at the
/// start. Internal topics are left out.
///
/// # Errors
/// If a cluster does not list its topics. Errors of one partition are in its report.
pub async fn verify(
    source: &Cluster,
    destination: &Cluster,
    wanted: &(dyn Fn(&str) -> bool + Send + Sync),
    options: &VerifyOptions,
    progress: &Arc<Progress>,
) -> Result<VerifyReport, VerifyError> {
    let no_history = |_: &TopicPartition, _| PartitionHistory::default();
    plain::verify(source, destination, wanted, &no_history, options, progress).await
}

/// The start and end offsets of every partition, or a message that says why they are unknown.
/// Retries retriable errors until the timeout in `options`.
pub async fn read_ends(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    options: &VerifyOptions,
) -> HashMap<TopicPartition, Result<Ends, String>> {
    let ends_by_partition = plain::read_ends(cluster, partitions, options).await;
    ends_by_partition
        .into_iter()
        .map(|(partition, ends)| (partition, ends.map_err(|error| chain(&error).to_string())))
        .collect()
}

/// A range of offsets in one partition, to be compared between the two clusters.
#[derive(Clone, Debug)]
pub struct Sample {
    /// Where the records come from.
    pub source: Cluster,
    /// Where the copy is.
    pub destination: Cluster,
    /// The partition.
    pub partition: TopicPartition,
    /// The topic's id at the source.
    pub source_topic_id: TopicId,
    /// The topic's id at the destination.
    pub destination_topic_id: TopicId,
    /// The offsets.
    pub offsets: LogRange,
    /// How to read.
    pub options: VerifyOptions,
}

impl Sample {
    /// Compares these offsets, as far as both logs have them. An error becomes the outcome.
    pub async fn compare(self) -> PartitionReport {
        let sample = plain::Sample {
            source: self.source,
            destination: self.destination,
            partition: self.partition,
            topic_ids: BySide {
                source: self.source_topic_id,
                destination: self.destination_topic_id,
            },
            history: PartitionHistory::default(),
            offsets: self.offsets,
            options: self.options,
        };
        sample.compare().await
    }
}

/// One topic on both clusters.
#[derive(Clone, Copy, Debug)]
pub struct BothTopics<'a> {
    /// Where the records come from.
    pub source: &'a Cluster,
    /// Where the copy is.
    pub destination: &'a Cluster,
    /// The topic's id at the source.
    pub source_id: TopicId,
    /// The topic's id at the destination.
    pub destination_id: TopicId,
}

impl BothTopics<'_> {
    /// Compares both logs of a partition, and returns the tail that only the destination has, if
    /// any. Of the records that are `common`, it reads only the last ones. A compacted log is read
    /// in full.
    ///
    /// # Errors
    /// See [`NoSurplus`].
    pub async fn surplus(
        self,
        partition: &TopicPartition,
        common: CommonRecords,
        options: VerifyOptions,
    ) -> Result<Option<Surplus>, NoSurplus> {
        self.sides(partition, options).surplus(common).await
    }

    /// The first offset at which the destination may have a record that the source never had, or
    /// its log end offset if there is none.
    ///
    /// # Errors
    /// See [`NoSurplus`].
    pub async fn own_from(
        self,
        partition: &TopicPartition,
        common: CommonRecords,
        options: VerifyOptions,
    ) -> Result<i64, NoSurplus> {
        self.sides(partition, options).own_from(common).await
    }

    fn sides(self, partition: &TopicPartition, options: VerifyOptions) -> Sides {
        let topics = plain::BothTopics {
            source: self.source,
            destination: self.destination,
            source_id: self.source_id,
            destination_id: self.destination_id,
        };
        topics.sides(partition, options)
    }
}
