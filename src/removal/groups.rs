//! A repair deletes or truncates a diverged destination topic, which invalidates some committed
//! offsets there. This file finds the affected consumer groups, and the offsets at which they
//! should resume. It commits nothing, and avoids requests that would make brokers create
//! `__consumer_offsets`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::groups::repairs::offset_after_repair;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::consumer_groups::listing::read_all_groups;
use truemirror_wire::error_code::ErrorCode;

use super::needs::Extent;
use super::subject::Subject;
use super::unknown::Unknown;

/// The committed offsets of each group in one topic.
pub type GroupPositions = BTreeMap<Arc<str>, OffsetsByPartition>;

/// The committed offsets of all groups on one cluster.
#[derive(Debug, Default)]
pub struct ClusterGroupOffsets {
    by_topic: BTreeMap<Arc<str>, GroupPositions>,
    /// The groups whose offsets truemirror is not authorized to read.
    pub hidden: Vec<Arc<str>>,
}

impl ClusterGroupOffsets {
    /// Reads the committed offsets of all groups. Fails unless every group coordinator responds.
    #[truemirror_host::boxed]
    pub async fn read(cluster: &Cluster, timeout: Duration) -> Result<Self, Unknown> {
        let groups = read_all_groups(cluster, &|_| true, timeout).await;

        let mut consumer_offsets = Self::default();
        for (group, offsets) in groups.map_err(Unknown::of)?.offsets {
            match offsets {
                Ok(offsets) => {
                    for (name, committed) in offsets {
                        let groups = consumer_offsets.by_topic.entry(name.topic).or_default();
                        let of_group = groups.entry(Arc::clone(&group)).or_default();
                        of_group.insert(name.partition, committed.offset);
                    }
                }
                Err(ErrorCode::GROUP_AUTHORIZATION_FAILED) => consumer_offsets.hidden.push(group),
                // The group was deleted after the groups were listed.
                Err(ErrorCode::GROUP_ID_NOT_FOUND) => {}
                Err(code) => {
                    let side = cluster.side();
                    return Err(Unknown::GroupError { side, group, code });
                }
            }
        }
        Ok(consumer_offsets)
    }

    pub fn of_topic(&self, topic: &str) -> GroupPositions {
        self.by_topic.get(topic).cloned().unwrap_or_default()
    }

    pub fn offset(&self, group: &str, topic: &str, partition: i32) -> Option<i64> {
        let offsets = self.by_topic.get(topic)?.get(group)?;
        offsets.get(&partition).copied()
    }
}

/// The effect of a repair on the consumer groups of the destination.
#[derive(Debug, Default)]
pub struct GroupMoves {
    /// For each partition, the end offset of the records that the source has too.
    pub cuts: OffsetsByPartition,
    /// Where each group resumes in the partitions in which its committed offset becomes invalid.
    pub positions: GroupPositions,
}

impl Subject<'_> {
    /// Works out where the groups resume after `extent` is removed. `consumer_offsets` are the
    /// destination's committed offsets. The logs are compared only if deleting the topic would
    /// delete a committed offset.
    pub async fn group_moves(
        &self,
        extent: Extent<'_>,
        consumer_offsets: &ClusterGroupOffsets,
    ) -> Result<GroupMoves, Unknown> {
        let Some(mut positions) = consumer_offsets.by_topic.get(self.name).cloned() else {
            return Ok(GroupMoves::default());
        };

        let cuts = match extent {
            Extent::Topic => self.move_into_new_topic(&mut positions).await?,
            Extent::Ends(surpluses) => {
                let cuts = surpluses.iter().map(|(index, cut)| (*index, cut.from));
                let cuts = cuts.collect();
                rewind_to_truncation(&mut positions, &cuts);
                cuts
            }
        };
        positions.retain(|_, offsets| !offsets.is_empty());
        Ok(GroupMoves { cuts, positions })
    }

    /// For a topic that will be recreated, moves each group to the offset that it would get after a
    /// truncation. Returns the offsets at which that truncation would take place.
    #[truemirror_host::boxed]
    async fn move_into_new_topic(
        &self,
        positions: &mut GroupPositions,
    ) -> Result<OffsetsByPartition, Unknown> {
        let ends = self.ends(Side::Destination).await?.into_iter();
        let mut cuts: OffsetsByPartition = ends
            .map(|(index, ends)| (index, ends.high_watermark))
            .collect();
        let surpluses = self.surpluses(self.common_partitions().collect()).await?;
        cuts.extend(surpluses.iter().map(|(index, cut)| (*index, cut.from)));

        let at_source = self.ends(Side::Source).await?;
        for (partition, offset) in positions.values_mut().flatten() {
            let cut = cuts.get(partition).copied().unwrap_or(0);
            let source_start = at_source.get(partition).map_or(0, |ends| ends.log_start);
            *offset = offset_after_repair(*offset, cut, source_start);
        }
        Ok(cuts)
    }
}

/// Keeps only the committed offsets beyond the truncation point, and resets them to that point.
fn rewind_to_truncation(positions: &mut GroupPositions, cuts: &OffsetsByPartition) {
    for offsets in positions.values_mut() {
        let behind = cuts
            .iter()
            .filter(|(partition, cut)| offsets.get(partition).is_some_and(|offset| offset > cut));
        *offsets = behind.map(|(partition, cut)| (*partition, *cut)).collect();
    }
}
