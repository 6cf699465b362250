//! The stored format of the note that lists the known differences between a mirror's two clusters,
//! such as a lagging log or a missing consumer offset. Readiness checks fall back on it when a
//! cluster is unreachable. This file only converts between the domain type and its fields.

use super::reason_text;
use std::sync::Arc;

use truemirror_domain::reasons::Reason;
use truemirror_domain::state_topic::differences::{
    DifferenceKind, NotedDifference, NotedDifferences, Subject,
};

use crate::schema::wire_struct;

/// The kinds by their stored numbers.
const KINDS: [(i8, DifferenceKind); 26] = [
    (0, DifferenceKind::NoLeader),
    (1, DifferenceKind::LeaderUnresponsive),
    (2, DifferenceKind::Unreplicated),
    (3, DifferenceKind::LogStartsLate),
    (4, DifferenceKind::LogBehind),
    (5, DifferenceKind::LogAhead),
    (6, DifferenceKind::ReplicasOutOfSync),
    (7, DifferenceKind::GroupOnStandby),
    (8, DifferenceKind::OffsetMissing),
    (9, DifferenceKind::OffsetAhead),
    (10, DifferenceKind::OffsetBehind),
    (11, DifferenceKind::Config),
    (12, DifferenceKind::Acl),
    (13, DifferenceKind::JobFailed),
    (14, DifferenceKind::OpenTransaction),
    (15, DifferenceKind::GroupOnBoth),
    (16, DifferenceKind::GroupsHidden),
    (17, DifferenceKind::FinalConfigs),
    (18, DifferenceKind::UnmirroredInput),
    (19, DifferenceKind::TopicFailed),
    (20, DifferenceKind::BatchLimit),
    (21, DifferenceKind::ProducerIds),
    (22, DifferenceKind::FollowerMissing),
    (23, DifferenceKind::FollowerBehind),
    (24, DifferenceKind::GroupFenced),
    (25, DifferenceKind::ControlRecords),
];

wire_struct! {
    /// Value of type 78.
    pub struct DifferencesFields {
        differences: Vec<DifferenceFields> [0..],
    }
}

wire_struct! {
    /// One thing that differs between the clusters.
    pub struct DifferenceFields {
        kind: i8 [0..],
        topic: Option<Arc<str>> [0..],
        /// The group, config, ACL or sync job that the difference is about.
        name: Option<Arc<str>> [0..],
        /// The difference has lasted longer than the sync jobs need to resolve it.
        is_lasting: bool [0..],
        /// When `detail` was observed, in milliseconds since 1970.
        noted_ms: i64 [0..],
        /// The values on both clusters, in words.
        detail: Arc<str> [0..],
    }
}

impl DifferencesFields {
    pub(crate) fn of(note: &NotedDifferences) -> Self {
        let differences = note.iter().filter_map(|(subject, noted)| {
            let (number, _) = KINDS.into_iter().find(|(_, kind)| *kind == subject.kind)?;
            Some(DifferenceFields {
                kind: number,
                topic: subject.topic.clone(),
                name: subject.name.clone(),
                is_lasting: noted.is_lasting,
                noted_ms: noted.noted_ms,
                detail: reason_text::encode(&noted.detail).into(),
            })
        });
        Self {
            differences: differences.collect(),
        }
    }

    /// Skips kinds that only a newer version knows. Processes of that version report them.
    pub(crate) fn into_note(self) -> NotedDifferences {
        let differences = self.differences.into_iter().filter_map(|fields| {
            let (_, kind) = KINDS
                .into_iter()
                .find(|(number, _)| *number == fields.kind)?;
            let subject = Subject {
                kind,
                topic: fields.topic,
                name: fields.name,
            };
            // Any other detail can begin with a value in brackets, which is no code.
            let detail = match kind {
                DifferenceKind::TopicFailed => reason_text::decode(&fields.detail),
                _ => Reason::without_code(&*fields.detail),
            };
            let noted = NotedDifference {
                is_lasting: fields.is_lasting,
                noted_ms: fields.noted_ms,
                detail,
            };
            Some((subject, noted))
        });
        differences.collect()
    }
}

#[cfg(test)]
pub(crate) fn examples() -> [NotedDifferences; 2] {
    let entry = |(number, kind): (i8, DifferenceKind)| {
        let subject = Subject {
            kind,
            topic: (number < 12).then(|| "orders".into()),
            name: (number > 6).then(|| "billing".into()),
        };
        let noted = NotedDifference {
            is_lasting: number != 7,
            noted_ms: number.into(),
            detail: Reason::without_code("words"),
        };
        (subject, noted)
    };
    let [earlier @ .., control_records] = KINDS;
    [earlier.map(entry).into(), [entry(control_records)].into()]
}
