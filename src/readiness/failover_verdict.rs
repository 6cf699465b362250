//! Extracts from a readiness report what matters for a failover of the selected topics: what may be
//! lost, and whether the source is still reachable. This sends no requests.

use std::collections::BTreeSet;

use truemirror_domain::failover::loss::Unknown;
use truemirror_domain::reasons::Code;

use crate::move_notes::{deleted_topics_note, rescue_topics_note};
use crate::topic_losses::TopicLosses;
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
    /// The loss of the selected topics.
    pub topic_losses: TopicLosses,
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
        let is_stopped = own.is_some_and(|own| own.pair.is_none() && own.stands_by());
        let reported = own.and_then(|own| own.topic_losses.clone());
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

        let is_reported = reported.is_some();
        let mut topic_losses = reported.unwrap_or_default();
        topic_losses.select(&is_selected, &is_named);
        if !is_reported {
            topic_losses.add_unknown(&topics, Unknown::Unreported);
        } else if is_stopped && topic_losses.is_empty() && uncertainty.is_none() {
            // A repeated failover of a one-way mirror moves no topic, whatever the source has.
            topic_losses = TopicLosses::NONE;
        }

        findings.retain(Finding::is_warning_of_failover);
        Self {
            topic_losses,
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
