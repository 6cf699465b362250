//! The part of `truemirror plan` that lists the consumer offsets that `run` would commit on the
//! destination, one row per group. `domain::groups` chooses the offsets. `run` rewinds only offsets
//! that it committed itself or that a destination topic already had when `run` began to mirror into
//! it.
//!
//! Each broker is asked for the groups that it coordinates, because FindCoordinator would make the
//! brokers create `__consumer_offsets`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::groups::{OffsetVerdict, offset_verdict};
use truemirror_domain::state_topic::group_records::{
    GroupRecords, OffsetsByPartition, all_recorded_offsets, inherited_topics, keep_lower,
    own_offsets,
};
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::consumer_groups::listing::{
    GroupListing, groups_with_members, read_all_groups,
};
use truemirror_kafka::consumer_groups::offsets::{Committed, GroupOffsets, Logs, logs};
use truemirror_kafka::consumer_groups::share_offsets::knows_share_groups;
use truemirror_terminal::output::counted;
use truemirror_wire::error_code::ErrorCode;

use crate::plan::rows::{Action, Row};
use crate::survey::topics::MirrorTopics;
use crate::survey::{Connected, MirrorClusters};

pub(super) const WHAT: &str = "group offsets";

type Offsets = BTreeMap<TopicPartition, Committed>;

/// Committed offsets at the source, for partitions that `run` would mirror.
#[derive(Default)]
struct AtSource {
    offsets: BTreeMap<Arc<str>, Offsets>,
    /// The share groups among them.
    shares: BTreeSet<Arc<str>>,
    /// Rows about groups without readable offsets.
    rows: Vec<Row>,
}

/// A group at the destination.
struct DestinationGroup {
    has_members: bool,
    offsets: GroupOffsets,
}

/// What is known about the committed offsets on the destination.
struct DestinationOffsets {
    /// The name of the destination.
    cluster: String,
    records: GroupRecords,
    inherited: BTreeMap<Arc<str>, OffsetsByPartition>,
    logs: Logs,
}

impl DestinationOffsets {
    /// True if `run` may rewind this committed offset.
    fn may_lower(&self, group: &Arc<str>, name: &TopicPartition, offset: i64) -> bool {
        let own = own_offsets(&self.records, &name.topic, group);
        self.inherited.contains_key(&name.topic)
            || own.is_some_and(|own| own.has(name.partition, offset))
    }

    /// True if `run` would rewind the group because its committed `offset` lies beyond the point at
    /// which the destination's log was, or would be, truncated.
    fn is_rewound(&self, group: &Arc<str>, name: &TopicPartition, offset: i64) -> bool {
        let own = own_offsets(&self.records, &name.topic, group);
        let cuts = self.inherited.get(&name.topic);
        let ends = [
            own.and_then(|own| own.limits.get(&name.partition)),
            cuts.and_then(|cuts| cuts.get(&name.partition)),
            cuts.and_then(|_| self.logs.get(name)).map(|log| log.end()),
        ];
        ends.into_iter().flatten().any(|end| offset > *end)
    }
}

/// One row for each group whose offsets differ from the source's or must be rewound. `inherited`
/// holds the topics whose offsets `run` inherits, with the new end offsets of their partitions.
/// `deleted` holds the topics that `run` would delete.
pub(super) async fn rows(
    clusters: &MirrorClusters<'_>,
    topics: &MirrorTopics,
    mut inherited: BTreeMap<Arc<str>, OffsetsByPartition>,
    deleted: &BTreeSet<Arc<str>>,
) -> Vec<Row> {
    let AtSource {
        offsets: mut groups,
        shares,
        mut rows,
    } = at_source(clusters, topics).await;

    let mirror = clusters.mirror.name.as_str().into();
    let records = clusters.states.group_records(&mirror, |_| true);
    for (topic, ends) in inherited_topics(&records) {
        keep_lower(inherited.entry(topic).or_default(), &ends);
    }
    let any_goes_back = !inherited.is_empty()
        || all_recorded_offsets(&records).any(|(.., own)| !own.limits.is_empty());
    if groups.is_empty() && !any_goes_back {
        return rows;
    }

    let is_needed = |group: &str| any_goes_back || groups.contains_key(group);
    let response = at_destination(clusters.destination, is_needed).await;
    let mut destination_groups = match response {
        Ok(groups) => groups,
        Err(message) => {
            rows.push(clusters.note(WHAT, Action::Unknown, message));
            return rows;
        }
    };

    let mut brokers = clusters.destination.brokers.iter();
    if !brokers.all(|(_, connection)| knows_share_groups(connection)) {
        for group in shares {
            if groups.remove(&group).is_some() {
                let message = format!(
                    "{} does not support share groups",
                    clusters.destination.name()
                );
                rows.push(clusters.row(WHAT, &*group, Action::Leave).remark(message));
            }
        }
    }

    for offsets in destination_groups
        .values_mut()
        .flat_map(|group| &mut group.offsets)
    {
        offsets.retain(|name, _| !deleted.contains(&name.topic));
    }

    let copies = existing_copies(clusters, &groups, &destination_groups, &inherited, deleted);
    let destination = clusters.destination;
    let (logs, unresponsive_leaders) =
        logs(&destination.cluster, copies.clone(), destination.time_limit).await;
    for (leader, error) in unresponsive_leaders {
        let message = format!(
            "end offsets on broker {leader} of {}: {}",
            clusters.destination.name(),
            chain(&error)
        );
        rows.push(clusters.note(WHAT, Action::Unknown, message));
    }

    // Skip existing partitions whose log end is unknown.
    for offsets in groups.values_mut() {
        offsets.retain(|name, _| logs.contains_key(name) || copies.binary_search(name).is_err());
    }
    // A group that exists only on the destination may still have to be rewound.
    for (name, group) in &destination_groups {
        if group.offsets.is_ok() {
            groups.entry(Arc::clone(name)).or_default();
        }
    }

    let consumer_offsets = DestinationOffsets {
        cluster: destination.name().to_owned(),
        records,
        inherited,
        logs,
    };
    rows.extend(groups.iter().filter_map(|(group, offsets)| {
        let destination = destination_groups.get(group);
        group_row(
            &clusters.mirror.name,
            group,
            offsets,
            destination,
            &consumer_offsets,
        )
    }));
    rows
}

/// The sorted partitions whose end offsets matter: those with a committed offset on the source, and
/// those of inherited topics with one on the destination. All of them exist on the destination, and
/// `run` keeps them.
fn existing_copies(
    clusters: &MirrorClusters<'_>,
    at_source: &BTreeMap<Arc<str>, Offsets>,
    at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
    inherited: &BTreeMap<Arc<str>, OffsetsByPartition>,
    deleted: &BTreeSet<Arc<str>>,
) -> Vec<TopicPartition> {
    let has_copy = |name: &&TopicPartition| {
        let topic = clusters.destination.listing.topics.get(&name.topic);
        !deleted.contains(&name.topic)
            && topic.is_some_and(|topic| topic.partitions.contains_key(&name.partition))
    };
    let of_inherited = at_destination
        .values()
        .flat_map(|group| &group.offsets)
        .flat_map(BTreeMap::keys)
        .filter(|name| inherited.contains_key(&name.topic));
    let names = at_source
        .values()
        .flat_map(BTreeMap::keys)
        .chain(of_inherited);

    let mut copies: Vec<TopicPartition> = names.filter(has_copy).cloned().collect();
    copies.sort_unstable();
    copies.dedup();
    copies
}

async fn at_source(clusters: &MirrorClusters<'_>, topics: &MirrorTopics) -> AtSource {
    if !clusters.mirror.groups.sync {
        return AtSource::default();
    }

    let connected = clusters.source;
    let is_selected = |group: &str| clusters.mirror.groups.filter.matches(group);
    let listing = GroupListing::read(
        &connected.cluster,
        &is_selected,
        &BTreeSet::new(),
        connected.time_limit,
    )
    .await;
    let is_mirrored = |name: &TopicPartition| {
        let topic = topics.get(&name.topic);
        topic.is_some_and(|topic| topic.is_mirrored() && name.partition < topic.partitions)
    };

    let mut groups = AtSource::default();
    if let Err(error) = listing.coverage {
        let message = format!("on {}, {error}", connected.name());
        groups
            .rows
            .push(clusters.note(WHAT, Action::Unknown, message));
    }
    for (broker, response) in listing.by_broker {
        let response = match response {
            Ok(response) => response,
            Err(error) => {
                let message = format!(
                    "groups of broker {broker} of {}: {}",
                    clusters.source.name(),
                    chain(&error)
                );
                groups
                    .rows
                    .push(clusters.note(WHAT, Action::Unknown, message));
                continue;
            }
        };
        groups.shares.extend(response.shares);
        for (group, offsets) in response.offsets {
            match offsets {
                Ok(mut offsets) => {
                    offsets.retain(|name, _| is_mirrored(name));
                    if !offsets.is_empty() {
                        groups.offsets.insert(group, offsets);
                    }
                }
                Err(code) => {
                    let mut remark = format!("on {}: {code}", clusters.source.name());
                    if code == ErrorCode::GROUP_AUTHORIZATION_FAILED {
                        let command = connected
                            .tools
                            .grant_denied(&["Describe"], &["--group", &group]);
                        remark = format!("{remark}; {command}");
                    }
                    let row = clusters.row(WHAT, &*group, Action::Unknown);
                    groups.rows.push(row.remark(remark));
                }
            }
        }
    }
    groups
}

async fn at_destination(
    connected: &Connected,
    is_needed: impl Fn(&str) -> bool + Sync,
) -> Result<BTreeMap<Arc<str>, DestinationGroup>, String> {
    let (listed, active) = tokio::try_join!(
        read_all_groups(&connected.cluster, &is_needed, connected.time_limit),
        groups_with_members(&connected.cluster, connected.time_limit)
    )
    .map_err(|error| format!("{}: {error}", connected.name()))?;

    let groups = listed.offsets.into_iter().map(|(name, offsets)| {
        let group = DestinationGroup {
            has_members: active.contains(&name),
            offsets,
        };
        (name, group)
    });
    Ok(groups.collect())
}

/// The row for one group; `None` if the destination already has all its offsets. A partition that
/// does not exist there yet is treated as fully mirrored.
fn group_row(
    mirror: &str,
    group: &Arc<str>,
    source: &Offsets,
    destination: Option<&DestinationGroup>,
    consumer_offsets: &DestinationOffsets,
) -> Option<Row> {
    let row = |action| Row::new(mirror, WHAT, &**group, action);
    let cluster = &consumer_offsets.cluster;
    let no_offsets = Offsets::new();
    let offsets = match destination.map(|group| &group.offsets) {
        Some(Ok(offsets)) => offsets,
        Some(Err(code)) => {
            return Some(row(Action::Unknown).remark(format!("on {cluster}: {code}")));
        }
        None => &no_offsets,
    };

    let going_back = offsets
        .iter()
        .filter(|(name, commit)| consumer_offsets.is_rewound(group, name, commit.offset));
    let going_back: BTreeSet<&TopicPartition> = going_back.map(|(name, _)| name).collect();

    let mut committed = going_back.len();
    let mut limited = 0_usize;
    let mut ahead = 0_usize;
    for (name, at_source) in source.iter().filter(|(name, _)| !going_back.contains(name)) {
        let copy = consumer_offsets.logs.get(name).cloned();
        let log = copy.unwrap_or(at_source.offset..=at_source.offset);
        let present = offsets.get(name);
        let present_offset = present.map(|present| present.offset);
        let own_offset = present_offset
            .filter(|present_offset| consumer_offsets.may_lower(group, name, *present_offset));
        match offset_verdict(at_source.offset, present_offset, own_offset, &log) {
            OffsetVerdict::Commit { exact, .. } => {
                committed += 1;
                limited += usize::from(!exact);
            }
            // An equal offset is committed too if its metadata differs.
            OffsetVerdict::Equal => {
                let is_exact = present.is_some_and(|present| present.offset == at_source.offset);
                committed += usize::from(is_exact && present != Some(at_source));
            }
            OffsetVerdict::Ahead => ahead += 1,
        }
    }

    let mut remarks = Vec::new();
    if !going_back.is_empty() {
        remarks.push(format!(
            "{} of them are rewound to the point where the clusters diverged",
            going_back.len()
        ));
    }
    if limited > 0 {
        remarks.push(format!(
            "{limited} of them are capped at the current end offsets, and advance as records are \
             mirrored"
        ));
    }
    if ahead > 0 {
        remarks.push(format!(
            "{cluster} keeps its higher offsets in {}",
            counted(ahead, "partition")
        ));
    }

    let is_active = destination.is_some_and(|group| group.has_members);
    match (committed, ahead) {
        (0, 0) => None,
        (0, _) => Some(row(Action::Leave).remark(remarks.join("; "))),
        (committed, _) if is_active => Some(row(Action::Leave).remark(format!(
            "the offsets differ in {}, but are not synced because the group has active members on \
             {cluster}",
            counted(committed, "partition")
        ))),
        (committed, _) => Some(
            row(Action::Commit)
                .to(counted(committed, "offset"))
                .remark(remarks.join("; ")),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(all: &[i64]) -> Offsets {
        let all = (0..).zip(all);
        all.map(|(partition, offset)| {
            let committed = Committed {
                offset: *offset,
                metadata: "".into(),
            };
            (TopicPartition::new("t", partition), committed)
        })
        .collect()
    }

    #[test]
    fn a_group_gets_one_row_that_counts_committed_capped_and_kept_offsets() {
        type Case<'a> = (&'a str, &'a [i64], Option<(&'a str, &'a [i64])>, &'a str);
        // Partitions 0 and 1 exist on the destination, and end at offset 100.
        let logs: Logs = (0..2)
            .map(|partition| (TopicPartition::new("t", partition), 0..=100))
            .collect();
        let consumer_offsets = DestinationOffsets {
            cluster: "the destination".to_owned(),
            records: GroupRecords::new(),
            inherited: BTreeMap::new(),
            logs,
        };
        let cases: [Case<'_>; 8] = [
            ("new", &[40, 50], None, "commit 2 offsets "),
            ("no copy yet", &[40, 50, 7000], None, "commit 3 offsets "),
            (
                "beyond the copy",
                &[40, 5000],
                None,
                "commit 2 offsets 1 of them are capped at the current end offsets, and advance as \
                 records are mirrored",
            ),
            ("there", &[40, 50], Some(("Empty", &[40, 50])), ""),
            ("there, cut", &[40, 5000], Some(("Empty", &[40, 100])), ""),
            (
                "somebody read on",
                &[40, 50],
                Some(("Empty", &[40, 60])),
                "no change  the destination keeps its higher offsets in 1 partition",
            ),
            (
                "both",
                &[40, 50],
                Some(("", &[10, 60])),
                "commit 1 offset the destination keeps its higher offsets in 1 partition",
            ),
            (
                "members",
                &[40, 50],
                Some(("Stable", &[10, 20])),
                "no change  the offsets differ in 2 partitions, but are not synced because the group \
                 has active members on the destination",
            ),
        ];
        for (what, source, here, wanted) in cases {
            let here = here.map(|(state, here)| DestinationGroup {
                has_members: state == "Stable",
                offsets: Ok(offsets(here)),
            });
            let row = group_row(
                "m",
                &"g".into(),
                &offsets(source),
                here.as_ref(),
                &consumer_offsets,
            );
            let shown = row.map_or_else(String::new, |row| {
                let to = row.to.unwrap_or_default();
                format!("{} {to} {}", row.action, row.remark)
            });
            assert_eq!(shown, wanted, "{what}");
        }
    }
}
