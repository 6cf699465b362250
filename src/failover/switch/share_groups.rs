//! Warns how many acknowledged records may be redelivered to share groups after a switch. Only a
//! share group's start offset can be synced, so records that it acknowledged beyond that offset are
//! delivered again. The warning never blocks the switch.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::try_join_all;
use truemirror_domain::error_chain::chain;
use truemirror_domain::names::abridged;
use truemirror_domain::side::BySide;
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::offsets::{GroupCallError, list_share_groups};
use truemirror_kafka::consumer_groups::share_lanes::slow_lane;
use truemirror_kafka::consumer_groups::share_progress::{GroupProgress, read_share_progress};

use super::context::Switcher;

/// The maximum number of groups that the warning names.
const NAMED_GROUPS: usize = 20;

type ProgressByGroup = BTreeMap<Arc<str>, GroupProgress>;

impl Switcher {
    /// The warning for a switch of these sorted topics. `None` if no record would be redelivered.
    pub(super) async fn share_group_warning(&self, topics: &[Arc<str>]) -> Option<String> {
        // If offset sync is off, there is nothing to count. The `losses` module warns about groups
        // that are not synced.
        self.groups.as_ref()?;

        let names = self.context().clusters().map(|cluster| cluster.name());
        match self.read_share_groups().await {
            Ok(groups) => repeats_warning(&groups, topics, names),
            Err(error) => Some(format!(
                "truemirror cannot count the acknowledged records that will be redelivered to \
                 share groups on {}: {}",
                names.destination,
                chain(&error)
            )),
        }
    }

    async fn read_share_groups(&self) -> Result<ProgressByGroup, GroupCallError> {
        let source = &self.context().source;
        let timeout = self.context().request_timeout;

        let brokers: Vec<_> = source.leaders().brokers.keys().copied().collect();
        let requests = brokers.into_iter().map(|broker| async move {
            let connection = source.broker(broker, Lane::Groups).await?;
            let mut groups = list_share_groups(&connection, timeout).await?;
            groups.retain(|group| self.group_filter.matches(group));
            if groups.is_empty() {
                return Ok(ProgressByGroup::new());
            }

            let connection = slow_lane(source, broker).await?;
            let progress = read_share_progress(source, &connection, &groups, timeout).await?;
            Ok::<_, GroupCallError>(progress)
        });
        let by_broker = try_join_all(requests).await?;
        Ok(by_broker.into_iter().flatten().collect())
    }
}

/// An upper bound for the records of these sorted topics that are redelivered to a group. `None` if
/// it is unknown.
fn most_repeats(progress: &GroupProgress, topics: &[Arc<str>]) -> Option<i64> {
    let mut sum = 0_i64;
    for (partition, progress) in progress.as_ref().ok()? {
        if topics.binary_search(&partition.topic).is_ok() {
            sum = sum.saturating_add(progress.most_repeats?);
        }
    }
    Some(sum)
}

fn repeats_warning(
    groups: &ProgressByGroup,
    topics: &[Arc<str>],
    names: BySide<&str>,
) -> Option<String> {
    let mut counts = Vec::new();
    for (group, progress) in groups {
        let group = in_prose(group);
        match most_repeats(progress, topics) {
            Some(0) => {}
            Some(records) => counts.push(format!("up to {records} in group {group}")),
            None => counts.push(format!("an unknown number in group {group}")),
        }
    }
    if counts.is_empty() {
        return None;
    }

    Some(format!(
        "acknowledged records may be redelivered to share groups on {}: {}. To avoid this, switch \
         when {} reports a lag of 0 for the group, which requires Kafka 4.2",
        names.destination,
        abridged(&counts, NAMED_GROUPS),
        names.source
    ))
}

#[cfg(test)]
mod tests {
    use truemirror_domain::failover::loss::UNNAMED_CLUSTERS;
    use truemirror_domain::groups::shares::ShareProgress;
    use truemirror_domain::types::TopicPartition;
    use truemirror_wire::error_code::ErrorCode;

    use super::*;

    fn repeating(partitions: &[(&str, Option<i64>)]) -> GroupProgress {
        let partitions = (0..).zip(partitions).map(|(index, (topic, repeats))| {
            let progress = ShareProgress {
                position: 0,
                most_repeats: *repeats,
                finished: None,
            };
            (TopicPartition::of(&Arc::from(*topic), index), progress)
        });
        Ok(partitions.collect())
    }

    #[test]
    fn the_redelivery_warning_counts_only_records_in_the_switched_topics() {
        let topics = ["jobs".into()];
        let done = repeating(&[("jobs", Some(0)), ("other", Some(9)), ("other", None)]);
        let mut groups = ProgressByGroup::from([("done".into(), done)]);
        assert_eq!(repeats_warning(&groups, &topics, UNNAMED_CLUSTERS), None);

        let busy = repeating(&[("jobs", Some(4)), ("jobs", Some(3))]);
        groups.insert("busy".into(), busy);
        groups.insert("moving".into(), Err(ErrorCode::NOT_COORDINATOR));
        let warning = repeats_warning(&groups, &topics, UNNAMED_CLUSTERS).unwrap();
        let counts = ": up to 7 in group busy, an unknown number in group moving. ";
        assert!(warning.contains(counts), "{warning}");
    }
}
