//! Words the differences between both clusters as findings, and gives each kind its severity. Must
//! not send a request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::comparison::{Comparison, Reported};
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::differences::{
    Area, DifferenceKind as Kind, NOTED_OF_KIND, NotedDifferences, Subject,
};
use truemirror_domain::status::JobName;
use truemirror_kafka::cluster::tools::in_prose;

use crate::comparison::SuspectGroups;
use crate::last_command::utc_time;
use crate::verdict::Severity::{Note, Obstacle, Task, Wait};
use crate::verdict::{Finding, Severity};
use crate::view::MirrorView;
use crate::words::in_words;

const GROUPS_IN_SENTENCE: usize = 20;

const EXCLUDE: &str = "if the group will never move, add it to mirror.groups.exclude";

/// The reported differences of one kind.
struct Alike<'c> {
    kind: Kind,
    example: (&'c Subject, Reported<'c>),
    topics: BTreeSet<Arc<str>>,
    names: BTreeSet<&'c str>,
}

impl MirrorView<'_> {
    pub(crate) fn difference_findings(
        &self,
        comparison: &Comparison,
        noted: &NotedDifferences,
    ) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut by_kind = BTreeMap::new();
        for (subject, reported) in comparison.reported(noted) {
            // Each job has its own error, so it gets its own finding.
            let job = subject
                .name
                .as_deref()
                .filter(|_| subject.kind == Kind::JobFailed);
            let alike = by_kind
                .entry((subject.kind, job, reported.is_lasting))
                .or_insert_with(|| Alike {
                    kind: subject.kind,
                    example: (subject, reported),
                    topics: BTreeSet::new(),
                    names: BTreeSet::new(),
                });
            alike.topics.extend(subject.topic.clone());
            alike.names.extend(subject.name.as_deref());
        }

        for alike in by_kind.into_values() {
            let mut finding = Finding {
                is_retried_by_switch: alike.is_of_offsets_job(),
                ..Finding::new(
                    self.severity_of(&alike),
                    code_of(alike.kind),
                    self.text_of(&alike),
                    self.remedy_of(alike.kind),
                )
            };

            // A full note may leave topics out, so its finding concerns the whole mirror.
            let noted_of_kind = noted.keys().filter(|subject| subject.kind == alike.kind);
            if noted_of_kind.count() < NOTED_OF_KIND {
                finding = finding.about(alike.topics);
            }
            findings.push(finding);
        }
        findings
    }

    /// The note about consumer offsets that are not copied, or that could not be compared.
    pub(crate) fn uncompared_groups(
        &self,
        comparison: &Comparison,
        groups: &SuspectGroups,
    ) -> Option<Finding> {
        if comparison.topics.is_empty() || self.source.listing.is_unknown() {
            return None;
        }

        let destination = self.destination.name();
        if self.is_local && !self.inspector.mirror.groups.sync {
            let text = format!(
                "consumer offsets are not synced to {destination} because mirror.groups.sync is \
                 false"
            );
            let remedy =
                format!("set the offsets of each group on {destination} before it starts there");
            return Some(Finding::new(Note, Code::NotConfigured, text, remedy));
        }

        let text = format!(
            "consumer offsets could not be compared: {}",
            groups.as_ref().err()?
        );
        Some(Finding::new(
            Note,
            Code::NotChecked,
            text,
            "run the command again",
        ))
    }

    /// Only a difference that makes a switch fail or a group skip is an obstacle.
    fn severity_of(&self, alike: &Alike<'_>) -> Severity {
        let is_lasting = alike.example.1.is_lasting;
        match alike.kind {
            // An election ends soon, and so does the session of a stopped consumer.
            Kind::NoLeader | Kind::GroupOnStandby if !is_lasting => Wait,
            Kind::JobFailed if is_lasting && alike.is_of_offsets_job() => Wait,
            // In a migration, consumers may move to the copy before their producers.
            Kind::OffsetAhead if self.pairing.is_none() => Task,
            Kind::NoLeader
            | Kind::LeaderSilent
            | Kind::Unreplicated
            | Kind::LogAhead
            | Kind::GroupOnStandby
            | Kind::OffsetMissing
            | Kind::OffsetAhead => Obstacle,
            Kind::LogStartsLate
            | Kind::LogBehind
            | Kind::ReplicasOutOfSync
            | Kind::OffsetBehind
            | Kind::Config
            | Kind::Acl
            | Kind::JobFailed => Task,
        }
    }

    fn text_of(&self, alike: &Alike<'_>) -> String {
        let BySide {
            source,
            destination,
        } = self.names();
        let topics = in_words(&Vec::from_iter(alike.topics.iter().cloned()));
        let names: Vec<_> = alike.names.iter().map(|name| in_prose(name)).collect();
        let (noun, has) = if names.len() == 1 {
            ("group", "has")
        } else {
            ("groups", "have")
        };
        let groups = format!("{noun} {}", abridged(&names, GROUPS_IN_SENTENCE));
        let (subject, example) = alike.example;

        let fact = match alike.kind {
            Kind::NoLeader | Kind::LeaderSilent => {
                format!("partitions of {topics} are unavailable")
            }
            Kind::Unreplicated => format!(
                "acknowledged records of {topics} are not fully replicated on {source}, so they \
                 cannot be mirrored yet"
            ),
            Kind::LogStartsLate => {
                format!("{destination} is missing the oldest records of {topics}")
            }
            Kind::LogBehind => format!("mirroring of {topics} to {destination} is not keeping up"),
            Kind::LogAhead => {
                format!("{destination} has records in {topics} that {source} does not have")
            }
            Kind::ReplicasOutOfSync => {
                format!("replicas of {topics} are out of sync on {destination}")
            }
            Kind::GroupOnStandby => format!(
                "{groups} {has} active members on {destination}, so consumer offsets for {topics} \
                 are not being synced"
            ),
            Kind::OffsetMissing => format!(
                "{groups} {has} no offsets for {topics} on {destination}, and may skip records \
                 there"
            ),
            Kind::OffsetAhead => format!(
                "{groups} {has} higher offsets for {topics} on {destination}, and would skip \
                 records there"
            ),
            Kind::OffsetBehind => format!(
                "{groups} {has} stale offsets for {topics} on {destination}, and would reprocess \
                 records there"
            ),
            Kind::Config => {
                format!("configs of {topics} still differ on {destination} after every sync")
            }
            Kind::Acl => {
                format!("ACLs from {source} are still missing on {destination} after every sync")
            }
            Kind::JobFailed => return example.detail.to_owned(),
        };

        let detail = match &subject.name {
            Some(group) if alike.kind.area() == Area::Groups => {
                format!("{} has {}", in_prose(group), example.detail)
            }
            Some(_) | None => example.detail.to_owned(),
        };
        match example.last_known_ms {
            Some(time_ms) => format!("{fact}\nas of {}: {detail}", utc_time(time_ms)),
            None => format!("{fact}\n{detail}"),
        }
    }

    fn remedy_of(&self, kind: Kind) -> String {
        let BySide {
            source,
            destination,
        } = self.names();
        let set_offsets = format!(
            "set its offsets on {destination} with kafka-consumer-groups.sh --reset-offsets"
        );
        if kind.area() == Area::Groups && self.source.listing.is_unknown() {
            return format!(
                "before the group reads these topics on {destination}, stop it and {set_offsets}"
            );
        }

        match kind {
            Kind::NoLeader | Kind::LeaderSilent => {
                "start the brokers that host these partitions, or restore the connection to them"
                    .to_owned()
            }
            Kind::Unreplicated => format!("restart the offline brokers of {source}"),
            Kind::ReplicasOutOfSync => {
                format!("restart the offline brokers of {destination} and let them catch up")
            }
            Kind::LogStartsLate | Kind::LogAhead => {
                "compare the two clusters: truemirror verify".to_owned()
            }
            Kind::LogBehind => format!(
                "see the reason for each partition: {}",
                self.describe_command()
            ),
            Kind::GroupOnStandby => format!(
                "stop its consumers on {destination}, or give them a different group.id\n{EXCLUDE}"
            ),
            Kind::OffsetAhead if self.pairing.is_some() => format!(
                "if the group has not consumed these records, {set_offsets}\n\
                 if it has, and should follow its topics to {source}, run their switch again to \
                 sync its offsets"
            ),
            Kind::OffsetAhead => format!(
                "if the group has not consumed these records, {set_offsets}\n\
                 if it has already moved, add it to mirror.groups.exclude"
            ),
            Kind::OffsetMissing | Kind::OffsetBehind => format!(
                "look at the truemirror log at {destination}, and test its permissions: truemirror \
                 check\n\
                 {EXCLUDE}"
            ),
            Kind::Config | Kind::Acl => {
                format!("stop the tool that is reverting truemirror's changes on {destination}")
            }
            Kind::JobFailed => {
                "fix the reported cause; truemirror retries automatically".to_owned()
            }
        }
    }
}

impl Alike<'_> {
    /// A switch runs this job again, and ends only if it succeeds.
    fn is_of_offsets_job(&self) -> bool {
        self.kind == Kind::JobFailed && self.names.contains(JobName::Groups.name())
    }
}

const fn code_of(kind: Kind) -> Code {
    match kind {
        Kind::NoLeader | Kind::LeaderSilent => Code::NoLeader,
        Kind::Unreplicated => Code::Unreplicated,
        Kind::LogStartsLate | Kind::LogBehind | Kind::LogAhead => Code::LogDiffers,
        Kind::ReplicasOutOfSync => Code::LessDurable,
        Kind::GroupOnStandby => Code::GroupOnStandby,
        Kind::OffsetMissing | Kind::OffsetAhead | Kind::OffsetBehind => Code::OffsetsDiffer,
        Kind::Config | Kind::Acl => Code::SettingsDiffer,
        Kind::JobFailed => Code::SyncFailed,
    }
}
