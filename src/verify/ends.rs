//! Where the logs of many partitions start and end, each read at its leader. Must not compare them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tokio::time::{Instant, sleep};
use truemirror_domain::error_chain::chain;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_host::random::random;
use truemirror_kafka::cluster::{Cluster, Lane, Topics};
use truemirror_kafka::network::backoff::Backoff;
use truemirror_kafka::offsets::{OffsetKind, PartitionError, list_offsets};
use truemirror_kafka::records::reader::may_pass;

use super::VerifyOptions;

/// The ends of one log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    /// Its first offset.
    pub log_start: i64,
    /// Exclusive end of what is replicated.
    pub high_watermark: i64,
    /// Exclusive end of what a read_committed consumer is shown.
    pub last_stable: i64,
}

/// The ends of every partition, or a message why they are unknown. Retries retriable errors, for as long as the patience
/// of `options`.
#[truemirror_host::boxed]
pub async fn read_ends(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    options: &VerifyOptions,
) -> HashMap<TopicPartition, Result<Ends, String>> {
    let deadline = Instant::now() + options.patience;
    let backoff = Backoff::default();
    let mut settled = HashMap::new();
    let mut open: Vec<TopicPartition> = partitions.to_vec();
    let mut rounds = 0;
    loop {
        let mut by_leader: BTreeMap<BrokerId, Vec<(TopicPartition, LeaderEpoch)>> = BTreeMap::new();
        let mut failed = Vec::new();
        for tp in open {
            match cluster.leader(&tp) {
                Some((leader, epoch)) => by_leader.entry(leader).or_default().push((tp, epoch)),
                None => failed.push((tp, "the partition has no leader".to_owned())),
            }
        }
        for (leader, parts) in by_leader {
            match list_ends(cluster, leader, &parts, options).await {
                Ok(found) => {
                    for (tp, ends) in found {
                        match ends {
                            Err(error) if is_retriable(&error) => {
                                failed.push((tp, error.to_string()))
                            }
                            ends => settled.extend([(tp, ends.map_err(|error| error.to_string()))]),
                        }
                    }
                }
                Err(error) => failed.extend(parts.into_iter().map(|(tp, _)| (tp, error.clone()))),
            }
        }
        let pause = backoff.pause(rounds, random());
        rounds = rounds.saturating_add(1);
        if failed.is_empty() || Instant::now() + pause >= deadline {
            settled.extend(failed.into_iter().map(|(tp, message)| (tp, Err(message))));
            return settled;
        }
        sleep(pause).await;
        let topics = failed.iter().map(|(tp, _)| Arc::clone(&tp.topic)).collect();
        if let Err(error) = cluster.refresh(Topics::Named(topics)).await {
            let message = chain(&error).to_string();
            for (_, reason) in &mut failed {
                reason.clone_from(&message);
            }
        }
        open = failed.into_iter().map(|(tp, _)| tp).collect();
    }
}

fn is_retriable(error: &PartitionError) -> bool {
    match error {
        PartitionError::Refused { code, .. } => may_pass(*code),
        PartitionError::LeftOut => true,
    }
}

/// The ends at one leader. A request that fails as a whole is retriable.
async fn list_ends(
    cluster: &Cluster,
    leader: BrokerId,
    parts: &[(TopicPartition, LeaderEpoch)],
    options: &VerifyOptions,
) -> Result<BTreeMap<TopicPartition, Result<Ends, PartitionError>>, String> {
    let connection = cluster.broker(leader, Lane::Control).await;
    let connection = connection.map_err(|error| chain(&error).to_string())?;
    let mut ends = BTreeMap::new();
    for kind in [
        OffsetKind::LogStart,
        OffsetKind::HighWatermark,
        OffsetKind::LastStable,
    ] {
        let responses = list_offsets(&connection, kind, parts, options.request_timeout).await;
        for (tp, response) in responses.map_err(|error| chain(&error).to_string())? {
            let entry = ends.entry(tp).or_insert_with(|| Ok(Ends::default()));
            match (&mut *entry, response) {
                (Ok(ends), Ok(listed)) => {
                    let field = match kind {
                        OffsetKind::LogStart => &mut ends.log_start,
                        OffsetKind::HighWatermark | OffsetKind::LogEnd => &mut ends.high_watermark,
                        OffsetKind::LastStable => &mut ends.last_stable,
                    };
                    *field = listed.offset;
                }
                (Ok(_), Err(error)) => *entry = Err(error),
                (Err(_), _) => {}
            }
        }
    }
    Ok(ends)
}
