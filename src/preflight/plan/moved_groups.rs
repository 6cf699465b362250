//! Repairing a diverged topic truncates or recreates it, which invalidates some committed offsets.
//! This finds the affected consumer groups and describes where each would resume, for `plan` and
//! `check`. [`truemirror_removal`] chooses the new offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::types::TopicPartition;
use truemirror_removal::{ClusterGroupOffsets, Extent, Removal, Subject, Unknown};

use crate::survey::{Connected, MirrorClusters};

/// The groups whose offsets the repairs of one mirror would reset.
#[derive(Debug, Default)]
pub(crate) struct MovedGroups {
    /// By group: where it resumes in each partition whose offset is reset.
    pub(crate) places: BTreeMap<Arc<str>, Vec<String>>,
    /// Why the list of groups may be incomplete.
    pub(crate) unknown: Option<Unknown>,
    /// The destination's committed offsets, read when the first repair needs them.
    at_destination: Option<ClusterGroupOffsets>,
    /// The source's committed offsets, read when the first synced group needs them.
    at_source: Option<ClusterGroupOffsets>,
}

impl MovedGroups {
    /// Adds the groups of one repair.
    pub(super) async fn add(
        &mut self,
        clusters: &MirrorClusters<'_>,
        subject: &Subject<'_>,
        removal: &Removal,
    ) {
        if self.unknown.is_none() {
            self.unknown = self.find(clusters, subject, removal).await.err();
        }
    }

    /// The groups on the destination whose offsets truemirror may not read, if there is a repair.
    pub(crate) fn hidden(&self) -> &[Arc<str>] {
        let consumer_offsets = self.at_destination.as_ref();
        consumer_offsets.map_or(&[], |consumer_offsets| &consumer_offsets.hidden)
    }

    async fn find(
        &mut self,
        clusters: &MirrorClusters<'_>,
        subject: &Subject<'_>,
        removal: &Removal,
    ) -> Result<(), Unknown> {
        let extent = match removal.cuts.as_slice() {
            [] => Extent::Topic,
            cuts => Extent::Ends(cuts),
        };
        let at_destination = read_once(&mut self.at_destination, clusters.destination).await?;
        let moves = subject.group_moves(extent, at_destination).await?;

        let settings = &clusters.mirror.groups;
        let topic = subject.name;
        for (group, offsets) in moves.positions {
            let mut at_source = None;
            if settings.sync && settings.filter.matches(&group) {
                at_source = Some(read_once(&mut self.at_source, clusters.source).await?);
            }

            let places = offsets.into_iter().map(|(partition, offset)| {
                let offset_in = |consumer_offsets: &ClusterGroupOffsets| {
                    consumer_offsets.offset(&group, topic, partition)
                };
                let name = TopicPartition::of(topic, partition);
                let committed = offset_in(at_destination).unwrap_or(offset);
                match at_source.and_then(offset_in) {
                    Some(copied) => format!(
                        "offset {copied} of {name} (its committed offset on {}; currently \
                         {committed})",
                        clusters.source.name()
                    ),
                    None => format!("offset {offset} of {name} (currently {committed})"),
                }
            });
            let of_group = self.places.entry(Arc::clone(&group)).or_default();
            of_group.extend(places);
        }
        Ok(())
    }
}

async fn read_once<'c>(
    known: &'c mut Option<ClusterGroupOffsets>,
    connected: &Connected,
) -> Result<&'c ClusterGroupOffsets, Unknown> {
    let consumer_offsets = match known.take() {
        Some(consumer_offsets) => consumer_offsets,
        None => ClusterGroupOffsets::read(&connected.cluster, connected.time_limit).await?,
    };
    Ok(known.insert(consumer_offsets))
}
