//! Extracts from a readiness report what matters for a failover of the selected topics: what may be
//! lost, and whether the source is still reachable. This sends no requests.

use std::collections::BTreeSet;

use truemirror_domain::reasons::Code;

use crate::move_notes::{deleted_topics_note, rescue_topics_note};
use crate::verdict::{ClusterState, Finding, Report};

/// Whether the cluster that a failover moves away from can be reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SourceContact {
    Reachable,
    /// A broker is up, but authentication, TLS or a quota blocks the connection.
    Blocked,
    Unreachable,
    #[default]
    Unknown,
}

impl SourceContact {
    const fn of(source: &ClusterState) -> Self {
        match source.answers {
            Some(true) => Self::Reachable,
            Some(false) if source.is_hindered => Self::Blocked,
            Some(false) => Self::Unreachable,
            None => Self::Unknown,
        }
    }
}

/// The part of a mirror's readiness report that concerns a stop.
#[derive(Debug, Default)]
pub struct FailoverVerdict {
    /// The findings about records and topics that the stop leaves behind. They do not include an
    /// unreachable source, which the stop reports itself.
    pub losses: Vec<Finding>,
    /// What the operator should know before the clients move, although nothing is lost.
    pub notes: Vec<Finding>,
    /// The selected topics whose clients may use the source, whether or not they have been
    /// mirrored.
    pub topics: BTreeSet<String>,
    /// The topics with partitions that are not being mirrored yet.
    pub incomplete: BTreeSet<String>,
    /// The topics whose oldest records are missing on the destination.
    pub starting_late: BTreeSet<String>,
    /// The topics whose logs could not be read, so their oldest records may be missing too.
    pub unchecked: BTreeSet<String>,
    /// The topics that are no longer mirrored. A failover moves the copy of one that it names, even
    /// if the destination is active for all other topics.
    pub unmirrored: BTreeSet<String>,
    /// Why the source may have unmirrored records in other topics too.
    pub uncertainty: Option<String>,
    pub contact: SourceContact,
    /// There is nothing to fail over: of two mutually mirrored clusters, the destination is already
    /// active for all topics, and the source is reachable.
    pub is_settled: bool,
}

impl FailoverVerdict {
    /// `is_named` is true for the selected topics that the command gives by name, and not through a
    /// pattern.
    pub fn of(
        report: Report,
        mirror: &str,
        is_selected: impl Fn(&str) -> bool,
        is_named: impl Fn(&str) -> bool,
    ) -> Self {
        let own = report.mirrors.iter().find(|own| own.mirror == mirror);
        let mut topics: BTreeSet<_> = own.iter().flat_map(|own| own.topics.clone()).collect();
        let contact = own
            .map(|own| SourceContact::of(&own.source))
            .unwrap_or_default();
        let unmirrored = own
            .iter()
            .flat_map(|own| &own.findings)
            .filter(|one| one.is(Code::NoLongerMirrored) || one.is(Code::SourceTopicRecreated))
            .flat_map(|finding| finding.topics.clone())
            .collect();
        let stands_by = own.is_some_and(|own| own.pair.is_some() && own.stands_by());
        let other_site = own
            .filter(|own| own.pair.is_some() && own.topics.is_empty())
            .filter(|own| own.source.answers == Some(false))
            .map(|own| {
                format!(
                    "{} is unreachable, and may still have clients",
                    own.source.name
                )
            });

        let is_left_out = |topic: &str| is_selected(topic) && !is_named(topic);
        let notes = own.into_iter().flat_map(|own| {
            let deleted = deleted_topics_note(own, is_left_out);
            deleted.into_iter().chain(rescue_topics_note(own))
        });
        let notes = notes.collect();

        let mut findings = report.into_findings(mirror, &is_selected);
        let uncertainties = || {
            findings
                .iter()
                .filter(|uncertainty| uncertainty.leaves_loss_unknown())
        };
        let uncertainty = uncertainties()
            .find_map(|uncertainty| uncertainty.text.lines().next().map(str::to_owned));
        topics.extend(uncertainties().flat_map(|uncertainty| uncertainty.topics.clone()));
        topics.retain(|topic| is_selected(topic));

        let failed_reads = findings.iter().filter(|finding| {
            finding.blocks_switch() && (finding.is(Code::NotChecked) || finding.is(Code::NoLeader))
        });
        let unchecked = failed_reads.flat_map(|read| read.topics.clone()).collect();

        findings.retain(Finding::is_warning_of_failover);
        let topics_with = |code| {
            let losses = findings.iter().filter(|loss| loss.is(code));
            losses.flat_map(|loss| loss.topics.clone()).collect()
        };
        Self {
            incomplete: topics_with(Code::NotCopied),
            starting_late: topics_with(Code::StandbyStartsLate),
            unchecked,
            unmirrored,
            is_settled: stands_by && contact == SourceContact::Reachable && topics.is_empty(),
            contact,
            losses: findings,
            notes,
            topics,
            uncertainty: uncertainty.or(other_site),
        }
    }
}
