//! Gathers the facts of both clusters for `domain::comparison`. Must not judge them, nor word a
//! finding: `differences` does.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_coordinator::Pairing;
use truemirror_domain::comparison::{
    Comparison, CopyLog, Difference, GroupFacts, OriginalLog, PartitionFacts, Replicas,
    group_differences, partition_differences,
};
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::differences::{Area, NotedDifferences};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::PartitionMetadata;

use crate::failover_loss::BothLogs;
use crate::view::MirrorView;

/// The groups that may differ, or why they are unknown.
pub(crate) type SuspectGroups = Result<Vec<GroupFacts>, Unread>;

impl MirrorView<'_> {
    /// Reads the groups that the note names. A regular look also reads each group that the job for
    /// the offsets has not found equal, so quiet groups cost no second request.
    #[truemirror_host::boxed]
    pub(crate) async fn read_suspect_groups(&self, noted: &NotedDifferences) -> SuspectGroups {
        let settings = &self.inspector.mirror.groups;
        let subjects = noted
            .keys()
            .filter(|subject| subject.kind.area() == Area::Groups);
        let mut suspects: BTreeSet<_> = subjects
            .filter_map(|subject| subject.name.clone())
            .collect();

        let mut suspects_all = false;
        if let Some(jobs) = &self.measured.jobs
            && self.measured.is_regular_look
        {
            suspects_all = jobs.unequal_groups.is_none();
            suspects.extend(jobs.unequal_groups.iter().flatten().cloned());
        }
        let has_suspects = suspects_all || !suspects.is_empty();
        if !has_suspects || self.active_at_source.is_empty() || (self.is_local && !settings.sync) {
            return Ok(Vec::new());
        }
        // A failover from a dead cluster must not wait for any read.
        if let Seen::Unknown(cause) = &self.source.listing {
            return Err(cause.clone());
        }

        // The other site's mirror may select other groups than this site's.
        let is_selected = |group: &str| !self.is_local || settings.filter.matches(group);
        self.read_groups(&|group| (suspects_all || suspects.contains(group)) && is_selected(group))
            .await
    }

    async fn read_groups(&self, is_wanted: &(dyn Fn(&str) -> bool + Sync)) -> SuspectGroups {
        let (mut at_destination, with_members) = tokio::try_join!(
            self.destination.group_offsets(is_wanted),
            self.destination.groups_with_members()
        )?;
        let mut at_source = self.source.group_offsets(is_wanted).await?;

        // The other mirror of the pair reports the groups that have not moved with their topics.
        if let Some(pair) = self.pairing.and_then(Pairing::migrating_pair) {
            for (group, offsets) in &mut at_source {
                offsets.retain(|name, offset| {
                    let has_own = at_destination
                        .get(group)
                        .is_some_and(|own| own.contains_key(name));
                    !(has_own && pair.has_copied(group, name, *offset))
                });
            }
        }

        let groups = at_source.into_iter().map(|(group, source)| GroupFacts {
            offsets: BySide {
                source,
                destination: at_destination.remove(&group).unwrap_or_default(),
            },
            has_members_on_destination: with_members.contains(&group),
            may_read_copies: !self.inspector.mirror.topics.filter.prefix.is_empty(),
            group,
        });
        Ok(groups.collect())
    }

    /// Compares these `topics`. Sends no request.
    pub(crate) fn compare_clusters(
        &self,
        topics: BTreeSet<Arc<str>>,
        logs: &BothLogs,
        groups: &SuspectGroups,
    ) -> Comparison {
        let mut comparison = Comparison {
            topics,
            ..Comparison::default()
        };
        let has_source = self.source.listing.is_known();

        let mut found = Vec::new();
        if has_source {
            found.extend(
                comparison
                    .topics
                    .iter()
                    .flat_map(|topic| self.compare_topic(topic, logs)),
            );
        } else {
            comparison.unread.extend([Area::Partitions, Area::Jobs]);
        }
        match groups {
            Ok(groups) => found.extend(
                groups
                    .iter()
                    .flat_map(|group| group_differences(group, &logs.copies, self.names())),
            ),
            Err(_) => comparison.unread.extend([Area::Groups]),
        }

        match &self.measured.jobs {
            Some(jobs) => {
                // An unreachable source explains each request without a response.
                let differences = jobs.differences.iter();
                found.extend(
                    differences
                        .filter(|one| has_source || one.has_known_cause)
                        .cloned(),
                );
            }
            None => comparison.unread.extend([Area::Jobs]),
        }

        found.retain(|one| one.subject.topic.is_none() || comparison.covers(&one.subject));
        comparison.differences = found;
        comparison
    }

    fn compare_topic(&self, topic: &Arc<str>, logs: &BothLogs) -> Vec<Difference> {
        let Some((original, copy)) = self
            .source
            .listed_topic(topic)
            .zip(self.destination.listed_topic(topic))
        else {
            return Vec::new();
        };

        let mut found = Vec::new();
        for (index, source) in &original.partitions {
            if let Some(destination) = copy.partitions.get(index) {
                let listed = BySide {
                    source,
                    destination,
                };
                let facts = self.partition_facts(TopicPartition::of(topic, *index), listed, logs);
                found.extend(partition_differences(&facts, self.names()));
            }
        }
        found
    }

    fn partition_facts(
        &self,
        name: TopicPartition,
        listed: BySide<&PartitionMetadata>,
        logs: &BothLogs,
    ) -> PartitionFacts {
        let unread = || {
            if logs.topics.contains(&name.topic) {
                Unread::Unreachable("the leader has not responded".to_owned())
            } else {
                Unread::NotAsked
            }
        };
        let original = logs.originals.get(&name).map(|log| OriginalLog {
            start: log.log_start,
            last_stable: log.last_stable,
            high_watermark: log.high_watermark,
            end: log.log_end,
        });

        let copy = logs.copies.get(&name).map(|log| {
            let (start, end) = log.clone().into_inner();
            let starts_late = original.is_some_and(|original| start > original.start);
            let state = self.states.partition(&MirrorPartition::new(
                self.mirror,
                &name.topic,
                name.partition,
            ));
            CopyLog {
                start,
                end,
                may_start_late: starts_late && self.explains_start(&name, start),
                adopted_end: state.map_or(0, |state| state.adopted_below),
            }
        });

        PartitionFacts {
            replicas: listed.map(|partition| Replicas {
                has_leader: partition.leader.is_some(),
                assigned: partition.replicas.len(),
                in_sync: partition.isr.len(),
            }),
            copy: copy.ok_or_else(unread).into(),
            original: original.ok_or_else(unread).into(),
            name,
        }
    }

    /// `standby_start` judges a topic that has been under its own retention.
    fn explains_start(&self, name: &TopicPartition, start: i64) -> bool {
        self.may_have_been_writable(&name.topic)
            || start <= self.states.first_offset(name, self.topic_ids(&name.topic))
    }
}
