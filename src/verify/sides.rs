//! Both logs of one partition, and their readers. Must not compare them.

use std::sync::Arc;

use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane, Side};
use truemirror_kafka::records::reader::{ReadOptions, VisibleReader};

use super::ends::{Ends, read_ends};
use super::report::LogRange;
use super::{Progress, VerifyOptions};

/// Both logs of one partition, and how to read them.
#[derive(Clone, Debug)]
pub(super) struct Sides {
    pub(super) source: Cluster,
    pub(super) destination: Cluster,
    pub(super) partition: TopicPartition,
    pub(super) source_id: TopicId,
    pub(super) destination_id: TopicId,
    pub(super) options: VerifyOptions,
    pub(super) progress: Arc<Progress>,
}

impl Sides {
    pub(super) fn cluster(&self, side: Side) -> &Cluster {
        match side {
            Side::Source => &self.source,
            Side::Destination => &self.destination,
        }
    }

    pub(super) fn reader(
        &self,
        side: Side,
        range: LogRange,
        read_committed: bool,
    ) -> VisibleReader {
        let topic_id = match side {
            Side::Source => self.source_id,
            Side::Destination => self.destination_id,
        };
        let options = ReadOptions {
            lane: Lane::Compare,
            fetch_bytes: self.options.fetch_bytes,
            request_timeout: self.options.request_timeout,
            patience: self.options.patience,
            read_committed,
            max_batch_bytes: self.options.max_batch_bytes,
        };
        VisibleReader::new(
            self.cluster(side).clone(),
            self.partition.clone(),
            topic_id,
            range.start..range.end,
            options,
        )
    }
}

/// The ends at the source and at the destination. Reads the destination first: a mirror at work then never seems to be ahead.
pub(super) async fn both_ends(sides: &Sides) -> Result<(Ends, Ends), String> {
    let destination = ends_of(&sides.destination, sides).await?;
    Ok((ends_of(&sides.source, sides).await?, destination))
}

pub(super) async fn ends_of(cluster: &Cluster, sides: &Sides) -> Result<Ends, String> {
    let requested = [sides.partition.clone()];
    let mut found = read_ends(cluster, &requested, &sides.options).await;
    let response = found.remove(&sides.partition);
    response
        .unwrap_or_else(|| Err("no answer".to_owned()))
        .map_err(|reason| format!("{}: {reason}", cluster.side()))
}
