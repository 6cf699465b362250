//! Finds the consumer groups that would reprocess records after a failover, because their committed
//! offsets on the destination lag behind those on the source. It compares the offsets, and never
//! commits any.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use truemirror_config::NameFilter;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::forecast::{Repeat, repeated};
use truemirror_domain::side::BySide;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::consumer_groups::listing::read_all_groups;
use truemirror_kafka::consumer_groups::offsets::{
    BrokerGroups, Committed, GroupOffsets, Logs, coordinators, read_offsets_at,
};
use truemirror_sync::jobs::context::MirrorContext;

/// Reads the committed offsets of the selected groups on both clusters, and compares them. `copies`
/// has the start and end offset of each destination log.
pub(super) async fn read_repeats(
    context: &MirrorContext,
    filter: &NameFilter,
    copies: &Logs,
    request_timeout: Duration,
) -> Result<Vec<Repeat>, String> {
    let is_selected = |group: &str| filter.matches(group);
    let at_source = read_all_groups(&context.source, &is_selected, request_timeout).await;
    let at_source = at_source.map_err(|error| format!("{}: {error}", context.source.name()))?;
    if at_source.offsets.is_empty() {
        return Ok(Vec::new());
    }

    let at_destination =
        read_same_groups(&context.destination, &at_source, request_timeout).await?;
    repeats(at_source, &at_destination, copies)
}

/// The offsets that the groups of the source have at the destination.
async fn read_same_groups(
    destination: &Cluster,
    at_source: &BrokerGroups,
    request_timeout: Duration,
) -> Result<BTreeMap<Arc<str>, GroupOffsets>, String> {
    let groups: Vec<_> = at_source
        .offsets
        .iter()
        .map(|(group, _)| Arc::clone(group))
        .collect();
    let coordinator_by_group = coordinators(destination, &groups, request_timeout)
        .await
        .map_err(|error| format!("group coordinators: {}", chain(&error)))?;

    let mut by_broker: BTreeMap<BrokerId, Vec<Arc<str>>> = BTreeMap::new();
    for (group, coordinator) in coordinator_by_group {
        let broker = coordinator.map_err(|code| format!("coordinator of group {group}: {code}"))?;
        by_broker.entry(broker).or_default().push(group);
    }

    let is_share_group = |group: &Arc<str>| at_source.shares.contains(group);
    let requests = by_broker.iter().map(|(broker, groups)| {
        read_offsets_at(
            destination,
            *broker,
            groups,
            is_share_group,
            request_timeout,
        )
    });
    let responses = join_all(requests).await;

    let mut offsets = BTreeMap::new();
    for (broker, response) in by_broker.keys().zip(responses) {
        let groups = response.map_err(|error| {
            format!(
                "groups of broker {broker} on {}: {}",
                destination.name(),
                chain(&error)
            )
        })?;
        offsets.extend(groups);
    }
    Ok(offsets)
}

/// The groups that would reprocess records or have no offset for a partition, sorted by name.
fn repeats(
    at_source: BrokerGroups,
    at_destination: &BTreeMap<Arc<str>, GroupOffsets>,
    copies: &Logs,
) -> Result<Vec<Repeat>, String> {
    let mut repeats = Vec::new();
    for (group, offsets) in at_source.offsets {
        let source =
            &offsets.map_err(|code| format!("group {group} on the active cluster: {code}"))?;
        let destination = match at_destination.get(&group) {
            Some(Ok(offsets)) => offsets,
            Some(Err(code)) => return Err(format!("group {group} on the standby: {code}")),
            // The destination is too old for share groups, so their offsets are not synced.
            None if at_source.shares.contains(&group) => continue,
            None => return Err(format!("group {group}: the standby is not responding")),
        };

        let consumer_offsets = BySide {
            source,
            destination,
        };
        let repeat = repeat_of(group, consumer_offsets, copies);
        if repeat.records > 0 || repeat.without_offset > 0 {
            repeats.push(repeat);
        }
    }

    repeats.sort_by(|left, right| left.group.cmp(&right.group));
    Ok(repeats)
}

/// Counts the records that one group would reprocess, and its partitions without a committed offset
/// on the destination. Only mirrored partitions count.
fn repeat_of(
    group: Arc<str>,
    consumer_offsets: BySide<&BTreeMap<TopicPartition, Committed>>,
    copies: &Logs,
) -> Repeat {
    let mut repeat = Repeat {
        group,
        records: 0,
        without_offset: 0,
    };
    for (partition, at_source) in consumer_offsets.source {
        let Some(copy) = copies.get(partition) else {
            continue;
        };
        match consumer_offsets.destination.get(partition) {
            Some(at_destination) => {
                let records = repeated(at_source.offset, at_destination.offset, *copy.end());
                repeat.records = repeat.records.saturating_add(records);
            }
            None => repeat.without_offset = repeat.without_offset.saturating_add(1),
        }
    }
    repeat
}

#[cfg(test)]
mod tests {
    use truemirror_wire::error_code::ErrorCode;

    use super::*;

    fn orders_0() -> TopicPartition {
        TopicPartition::of(&"orders".into(), 0)
    }

    fn commit(offset: Option<i64>) -> GroupOffsets {
        let committed = offset.map(|offset| Committed {
            offset,
            metadata: "".into(),
        });
        Ok(committed
            .map(|committed| (orders_0(), committed))
            .into_iter()
            .collect())
    }

    fn billing(offsets: GroupOffsets) -> BrokerGroups {
        BrokerGroups {
            offsets: vec![("billing".into(), offsets)],
            ..BrokerGroups::default()
        }
    }

    #[test]
    fn a_group_reprocesses_the_records_committed_since_the_last_offset_sync() {
        // The committed offsets on both clusters and the destination's end offset. Then the
        // expected numbers of reprocessed records and missing offsets.
        let cases = [
            ("an older commit", 80, Some(50), Some(100), Some((30, 0))),
            (
                "a commit behind the copy",
                120,
                Some(50),
                Some(100),
                Some((50, 0)),
            ),
            ("equal commits", 80, Some(80), Some(100), None),
            (
                "a later commit at the destination",
                80,
                Some(90),
                Some(100),
                None,
            ),
            (
                "no commit at the destination",
                80,
                None,
                Some(100),
                Some((0, 1)),
            ),
            ("an empty copy", 80, Some(0), Some(0), None),
            ("a topic without a copy", 80, None, None, None),
        ];
        for (case, source, destination, copy_end, expected) in cases {
            let copies = copy_end
                .map(|end| (orders_0(), 0..=end))
                .into_iter()
                .collect();
            let at_destination = BTreeMap::from([("billing".into(), commit(destination))]);

            let repeats = repeats(billing(commit(Some(source))), &at_destination, &copies).unwrap();

            let figures = repeats
                .first()
                .map(|repeat| (repeat.records, repeat.without_offset));
            assert_eq!(figures, expected, "{case}");
        }
    }

    #[test]
    fn unreadable_committed_offsets_make_the_forecast_unknown() {
        let denied = || Err(ErrorCode::GROUP_AUTHORIZATION_FAILED);
        let cases = [
            (denied(), Some(commit(Some(1))), "on the active cluster"),
            (commit(Some(1)), Some(denied()), "on the standby"),
            (commit(Some(1)), None, "is not responding"),
        ];
        for (source, destination, expected) in cases {
            let at_destination = destination.map(|offsets| ("billing".into(), offsets));
            let at_destination = at_destination.into_iter().collect();

            let reason = repeats(billing(source), &at_destination, &Logs::new()).unwrap_err();

            assert!(reason.contains(expected), "{reason}");
        }
    }

    #[test]
    fn skips_share_groups_if_the_destination_does_not_support_them() {
        let at_source = BrokerGroups {
            shares: vec!["billing".into()],
            ..billing(commit(Some(1)))
        };
        let copies = Logs::from([(orders_0(), 0..=9)]);
        assert_eq!(
            repeats(at_source, &BTreeMap::new(), &copies),
            Ok(Vec::new())
        );
    }
}
