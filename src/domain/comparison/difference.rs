//! The result of comparing a mirror's source and destination once: their differences in logs,
//! consumer offsets, configs and ACLs, and which of them to report to the operator.
//!
//! Most differences are only mirroring lag. One is reported if it has a known cause, or if it has
//! persisted long enough to be saved in a note.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::reasons::Reason;
use crate::state_topic::differences::{Area, DifferenceKind, NotedDifferences, Subject};
use crate::status::JobName;
use crate::types::TopicPartition;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDifference {
    pub subject: Subject,
    pub partition: Option<i32>,
    /// The values on both clusters, in words. Only a failed topic has a code.
    pub detail: Reason,
    /// Set for an offset that is expected to catch up with its source.
    pub progress: Option<Progress>,
    /// The offsets that only one log has, or that a group would skip.
    pub offsets: Option<Range<i64>>,
    /// The usual sync delay cannot explain the difference, so it is reported immediately.
    pub has_known_cause: bool,
    /// It never counts as persistent, however long it lasts.
    pub ends_by_itself: bool,
}

/// The offset that has been reached, and the offset that it should reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub reached: i64,
    pub target: i64,
}

impl ClusterDifference {
    /// A difference about a group, a config, an ACL or a job.
    pub fn named(
        kind: DifferenceKind,
        topic: Option<&Arc<str>>,
        name: &str,
        detail: impl Into<Reason>,
    ) -> Self {
        Self {
            subject: Subject {
                kind,
                topic: topic.cloned(),
                name: Some(name.into()),
            },
            partition: None,
            detail: detail.into(),
            progress: None,
            offsets: None,
            has_known_cause: false,
            ends_by_itself: false,
        }
    }

    pub(super) fn of_partition(
        kind: DifferenceKind,
        name: &TopicPartition,
        detail: String,
    ) -> Self {
        Self {
            subject: Subject {
                kind,
                topic: Some(Arc::clone(&name.topic)),
                name: None,
            },
            partition: Some(name.partition),
            detail: detail.into(),
            progress: None,
            offsets: None,
            has_known_cause: false,
            ends_by_itself: false,
        }
    }

    #[must_use]
    pub fn with_known_cause(self) -> Self {
        Self {
            has_known_cause: true,
            ..self
        }
    }

    /// The partition and its [`Self::offsets`], if the difference is of this kind.
    pub fn offsets_of(&self, kind: DifferenceKind) -> Option<(TopicPartition, Range<i64>)> {
        let offsets = self.offsets.clone().filter(|_| self.subject.kind == kind)?;
        Some((
            TopicPartition::of(self.subject.topic.as_ref()?, self.partition?),
            offsets,
        ))
    }

    pub(super) fn at(self, offsets: Range<i64>) -> Self {
        Self {
            offsets: Some(offsets),
            ..self
        }
    }

    pub(super) fn following(self, progress: Progress) -> Self {
        Self {
            progress: Some(progress),
            ..self
        }
    }
}

/// What a mirror's periodic sync jobs have read recently. Only the mirror's coordinator runs these
/// jobs and has this data.
#[derive(Clone, Debug, Default)]
pub struct JobReads {
    /// Configs, ACLs and the failures of the jobs.
    pub differences: Vec<ClusterDifference>,
    /// The groups whose offsets were out of sync. `None` unless a recent run of the offset sync has
    /// read all groups.
    pub unequal_groups: Option<BTreeSet<Arc<str>>>,
    /// The topics whose consumer offsets the last complete run of the offset sync has synced.
    pub synced_topics: Arc<BTreeSet<Arc<str>>>,
    /// The topics outside `synced_topics` that synced groups also consume, each with one such
    /// group.
    pub other_inputs: BTreeMap<Arc<str>, Arc<str>>,
    /// The time since each job last compared the clusters.
    pub ages: BTreeMap<JobName, Duration>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterComparison {
    /// The compared topics: those that a switch or failover would move to the destination, except
    /// those whose differences a problem reported elsewhere explains.
    pub topics: BTreeSet<Arc<str>>,
    pub differences: Vec<ClusterDifference>,
    /// The areas that could not be compared this time. Their noted differences still count.
    pub unread: BTreeSet<Area>,
    /// The groups that could not be compared this time. Their noted differences still count too.
    pub unread_groups: BTreeSet<Arc<str>>,
}

/// A difference that an operator sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reported<'c> {
    pub detail: &'c str,
    pub is_lasting: bool,
    /// If this comparison could not confirm the difference: the time at which `detail` was saved.
    pub last_known_ms: Option<i64>,
}

impl ClusterComparison {
    /// True if this comparison cannot tell whether an earlier difference still exists.
    pub(super) fn cannot_verify(&self, subject: &Subject) -> bool {
        let area = subject.kind.area();
        let is_unread_group = area == Area::Groups
            && subject
                .name
                .as_ref()
                .is_some_and(|group| self.unread_groups.contains(group));
        (self.unread.contains(&area) || is_unread_group) && self.covers(subject)
    }

    /// True if the subject is within the scope of this comparison.
    pub fn covers(&self, subject: &Subject) -> bool {
        match &subject.topic {
            Some(topic) => self.topics.contains(topic),
            None if !self.topics.is_empty() => true,
            None => matches!(
                subject.kind,
                DifferenceKind::TopicFailed
                    | DifferenceKind::FollowerMissing
                    | DifferenceKind::FollowerBehind
            ),
        }
    }

    /// The persistent differences, those with a known cause, and the last known differences in the
    /// areas that could not be read.
    pub fn reported<'c>(
        &'c self,
        noted: &'c NotedDifferences,
    ) -> BTreeMap<&'c Subject, Reported<'c>> {
        let mut reported = BTreeMap::new();
        for difference in &self.differences {
            let is_lasting = noted
                .get(&difference.subject)
                .is_some_and(|noted| noted.is_lasting);
            if is_lasting || difference.has_known_cause {
                reported.entry(&difference.subject).or_insert(Reported {
                    detail: &difference.detail.facts,
                    is_lasting,
                    last_known_ms: None,
                });
            }
        }

        for (subject, noted) in noted
            .iter()
            .filter(|(subject, _)| self.cannot_verify(subject))
        {
            reported.entry(subject).or_insert(Reported {
                detail: &noted.detail.facts,
                is_lasting: noted.is_lasting,
                last_known_ms: Some(noted.noted_ms),
            });
        }
        reported
    }
}
