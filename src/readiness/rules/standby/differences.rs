//! Turns the differences between the two clusters (in logs, consumer offsets, configs and ACLs)
//! into readiness findings. Differences of the same kind become one finding, with a severity, a
//! message and a remedy.
//!
//! A difference is *noted* when it is saved in the state topic, and *lasting* once it has persisted
//! beyond a grace period.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::comparison::{ClusterComparison, Reported};
use truemirror_domain::failover::producer_ids::CHASING;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::differences::{
    Area, DifferenceKind as Kind, NOTED_OF_KIND, NotedDifferences, Subject,
};
use truemirror_domain::status::JobName;
use truemirror_domain::topics::applications::{Application, application_of};
use truemirror_kafka::cluster::grants::{AclResource, Grant, Guarded, Kind as ResourceKind};
use truemirror_kafka::cluster::tools::in_prose;

use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::consumers::skips::{Skip, accept_step, rewind_step};
use crate::rules::words::{describe_command, group_list, in_words, topic_command, topics_of};
use crate::utc_time::utc_time;
use crate::verdict::Severity::{ActionNeeded, Blocker, Note, Wait};
use crate::verdict::{Finding, Severity};

const EXCLUDE: &str = "if the group will never move, add it to mirror.groups.exclude";

/// The reported differences of one kind.
struct DifferencesOfKind<'c> {
    kind: Kind,
    severity: Severity,
    example: (&'c Subject, Reported<'c>),
    topics: BTreeSet<Arc<str>>,
    names: BTreeSet<Arc<str>>,
}

pub(crate) fn difference_findings(
    facts: &MirrorFacts<'_>,
    comparison: &ClusterComparison,
    noted: &NotedDifferences,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut by_kind = BTreeMap::new();
    for (subject, reported) in comparison.reported(noted) {
        // A topic that cannot be created or configured is reported by the `topics` rules, together
        // with the FAILED partitions.
        if subject.kind == Kind::TopicFailed {
            continue;
        }

        // Producer IDs matter only once the destination is the standby of a topic.
        if subject.kind == Kind::ProducerIds && facts.active_at_source.is_empty() {
            continue;
        }

        let severity = severity_of(facts, subject, reported.is_lasting);
        // Each sync job has its own error, so it gets its own finding.
        let job = subject
            .name
            .as_deref()
            .filter(|_| subject.kind == Kind::JobFailed);
        let alike = by_kind
            .entry((subject.kind, job, severity))
            .or_insert_with(|| DifferencesOfKind {
                kind: subject.kind,
                severity,
                example: (subject, reported),
                topics: BTreeSet::new(),
                names: BTreeSet::new(),
            });
        alike.topics.extend(subject.topic.clone());
        alike.names.extend(subject.name.clone());
    }

    for alike in by_kind.into_values() {
        let mut finding = Finding {
            is_retried_by_switch: is_retried_by_switch(alike.example.0),
            ..Finding::new(
                alike.severity,
                code_of(alike.kind),
                text_of(facts, &alike),
                remedy_of(facts, &alike, comparison),
            )
        };

        if alike.kind == Kind::GroupsHidden && facts.is_local {
            finding = finding.granted_by(&facts.source.tools);
        }

        // The state topic holds only a limited number of differences of each kind. At that limit,
        // the list of topics may be incomplete, so the finding applies to the whole mirror.
        let noted_of_kind = noted.keys().filter(|subject| subject.kind == alike.kind);
        if noted_of_kind.count() < NOTED_OF_KIND {
            finding = finding.about(alike.topics);
        }
        findings.push(finding);
    }
    findings
}

/// A difference that would make a switch fail, or a group skip records, is a blocker unless it is
/// likely to resolve itself.
fn severity_of(facts: &MirrorFacts<'_>, subject: &Subject, is_lasting: bool) -> Severity {
    let name = subject.name.as_deref().unwrap_or_default();
    match subject.kind {
        // These are normally temporary: a leader election completes, the session of a stopped
        // consumer expires, and the first offset sync runs.
        Kind::NoLeader | Kind::GroupOnStandby | Kind::OffsetMissing if !is_lasting => Wait,
        Kind::LogBehind => Wait,
        Kind::JobFailed if is_retried_by_switch(subject) && !facts.active_at_source.is_empty() => {
            Blocker
        }
        Kind::OffsetAhead if facts.has_prefix() => ActionNeeded,
        Kind::UnmirroredInput if is_excluded(facts, name) => Note,
        Kind::UnmirroredInput if application_of(name) == Some(Application::Streams) => Blocker,
        Kind::BatchLimit | Kind::ProducerIds => Note,

        Kind::NoLeader
        | Kind::LeaderUnresponsive
        | Kind::Unreplicated
        | Kind::OpenTransaction
        | Kind::LogAhead
        | Kind::GroupOnStandby
        | Kind::OffsetMissing
        | Kind::OffsetAhead
        | Kind::GroupsHidden
        | Kind::FinalConfigs
        | Kind::TopicFailed => Blocker,
        Kind::LogStartsLate
        | Kind::ReplicasOutOfSync
        | Kind::GroupOnBoth
        | Kind::GroupFenced
        | Kind::ControlRecords
        | Kind::OffsetBehind
        | Kind::Config
        | Kind::Acl
        | Kind::JobFailed
        | Kind::FollowerMissing
        | Kind::FollowerBehind
        | Kind::UnmirroredInput => ActionNeeded,
    }
}

fn is_excluded(facts: &MirrorFacts<'_>, topic: &str) -> bool {
    let recorded = facts
        .pairing
        .filter(|_| !facts.is_local)
        .and_then(|pairing| pairing.recorded_filter(facts.mirror));
    let filter = recorded
        .as_ref()
        .unwrap_or(&facts.setup.mirror.topics.filter);
    filter.exclude.matches(topic)
}

fn text_of(facts: &MirrorFacts<'_>, alike: &DifferencesOfKind<'_>) -> String {
    let BySide {
        source,
        destination,
    } = facts.names();
    let topics = in_words(&Vec::from_iter(alike.topics.iter().cloned()));
    let names = &alike.names;
    let (noun, has) = if names.len() == 1 {
        ("group", "has")
    } else {
        ("groups", "have")
    };
    let groups = format!("{noun} {}", group_list(names));
    let (subject, example) = alike.example;

    let fact = match alike.kind {
        Kind::NoLeader | Kind::LeaderUnresponsive => {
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
        Kind::OpenTransaction => {
            format!("a transaction in {topics} has been open on {source} for more than 15 minutes")
        }
        Kind::GroupOnBoth => format!(
            "{groups} {has} members on both clusters, so the records of {topics} are processed \
             twice"
        ),
        Kind::GroupFenced => format!(
            "{groups} {has} stayed on the standby {destination}, where the read fence denies \
             reading {topics}"
        ),
        Kind::ControlRecords => format!(
            "{groups} would receive the control records in {topics} on {destination} as messages"
        ),
        Kind::GroupsHidden => {
            format!("truemirror is not authorized to describe all selected groups on {source}")
        }
        Kind::FinalConfigs => {
            format!("a switch could not restore the configs of {topics} on {destination}")
        }
        Kind::UnmirroredInput => format!(
            "synced groups also use {} on {source}, which truemirror does not mirror",
            in_words(&Vec::from_iter(names.iter().cloned()))
        ),
        Kind::BatchLimit => {
            format!("{destination} accepts only smaller batches in {topics} than {source} does")
        }
        Kind::ProducerIds => format!(
            "a producer that follows a move to {destination} may share its producer ID, and lose \
             acknowledged records"
        ),
        Kind::FollowerMissing => format!(
            "no follower polls the site of {destination}, so the shared address may not move in a \
             switch, and cannot move in a failover"
        ),
        Kind::FollowerBehind => format!(
            "{destination} is active, but a follower has failed for a minute to point its address \
             there"
        ),
        Kind::JobFailed | Kind::TopicFailed => return example.detail.to_owned(),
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

fn remedy_of(
    facts: &MirrorFacts<'_>,
    alike: &DifferencesOfKind<'_>,
    comparison: &ClusterComparison,
) -> String {
    let kind = alike.kind;
    let BySide {
        source,
        destination,
    } = facts.names();
    let set_offsets =
        format!("set its offsets on {destination} with kafka-consumer-groups.sh --reset-offsets");
    let is_about_offsets =
        kind.area() == Area::Groups && !matches!(kind, Kind::GroupFenced | Kind::ControlRecords);
    if is_about_offsets && facts.source.listing.is_unknown() {
        return format!(
            "before the group reads these topics on {destination}, stop it and {set_offsets}"
        );
    }

    match kind {
        Kind::NoLeader | Kind::LeaderUnresponsive => leader_remedy(facts, &alike.topics),
        Kind::OpenTransaction => format!(
            "end the transaction. For the command that aborts it, run: {}",
            describe_command(facts)
        ),
        Kind::Unreplicated => format!("restart the offline brokers of {source}"),
        Kind::ReplicasOutOfSync => {
            format!("restart the offline brokers of {destination} and let them catch up")
        }
        Kind::LogStartsLate | Kind::LogAhead => {
            "compare the two clusters: truemirror verify".to_owned()
        }
        Kind::LogBehind => format!(
            "see the reason for each partition: {}",
            describe_command(facts)
        ),
        Kind::GroupOnStandby | Kind::GroupOnBoth => format!(
            "stop its consumers on {destination}, or give them a different group.id\n{EXCLUDE}"
        ),
        Kind::GroupFenced => format!(
            "restart its consumers, so that they connect to {source}\n\
             if they read the standby on purpose, add their principal to \
             mirror.policy.standby_readers, or the group to mirror.groups.exclude"
        ),
        Kind::ControlRecords => format!(
            "upgrade or adapt the client, and then give it a client.id of its own: \
             docs/reference/clients.md#clients-that-show-control-records\n{EXCLUDE}"
        ),
        Kind::OffsetAhead => match skips_of(alike, comparison).as_slice() {
            [] => format!("if the group has not consumed these records, {set_offsets}"),
            skips => format!(
                "{}\n{}",
                rewind_step(facts, skips),
                accept_step(facts, skips)
            ),
        },
        Kind::OffsetMissing if alike.severity == Wait => {
            "wait for the first sync of these offsets".to_owned()
        }
        Kind::OffsetMissing | Kind::OffsetBehind => format!(
            "look at the truemirror log at {destination}, and test its permissions: truemirror \
             check\n\
             {EXCLUDE}"
        ),
        Kind::Config | Kind::Acl => {
            format!("stop the tool that is reverting truemirror's changes on {destination}")
        }
        Kind::GroupsHidden => format!(
            "narrow mirror.groups.include to the groups that truemirror may describe, or {}",
            group_grants(facts)
        ),
        Kind::UnmirroredInput if alike.severity == Note => format!(
            "mirror.topics.exclude names it, so make sure that the applications do not need it on \
             {destination}"
        ),
        Kind::UnmirroredInput => format!(
            "add it to mirror.topics.include, or to mirror.topics.exclude if no application needs \
             it on {destination}"
        ),
        Kind::BatchLimit => format!(
            "a larger batch cannot be mirrored, and producers cannot send one on {destination}. To \
             rule that out, lower max.message.bytes on {source}"
        ),
        Kind::ProducerIds if alike.names.contains(CHASING) => {
            "make the same cluster active in all pairs between these clusters, or stop the \
             producers for each move. truemirror tries again automatically"
                .to_owned()
        }
        Kind::ProducerIds => "if you move while this note is shown, restart the producers, and do \
                              not let them follow"
            .to_owned(),
        Kind::FollowerMissing => format!(
            "start truemirror follow with a --url for {destination}. If it is running, its log \
             says why it cannot read that site"
        ),
        Kind::FollowerBehind => format!(
            "read the cause in the log of truemirror follow. Until it is fixed, point the address \
             to {destination} yourself"
        ),
        Kind::JobFailed if is_failure_of(alike.example.0, JobName::Acls) => format!(
            "fix the reported cause; truemirror retries automatically\n\
             or manage the ACLs on {destination} yourself, and turn the sync off by removing \
             mirror.acls.include"
        ),
        Kind::JobFailed | Kind::FinalConfigs | Kind::TopicFailed => {
            "fix the reported cause; truemirror retries automatically".to_owned()
        }
    }
}

/// Returns the remedy for unavailable partitions. It suggests a failover only if they are
/// unavailable on the source.
fn leader_remedy(facts: &MirrorFacts<'_>, topics: &TopicNames) -> String {
    const RESTORE: &str =
        "start the brokers that host these partitions, or restore the connection to them";

    let unread = facts.details.originals.unknown().keys();
    let on_source = topics_of(unread.filter(|name| topics.contains(&name.topic)));
    if on_source.is_empty() {
        return RESTORE.to_owned();
    }
    format!(
        "{RESTORE}\nif they stay down, fail over without their most recent records: {}",
        topic_command(facts, "failover", &on_source)
    )
}

/// Returns the advice that lets truemirror describe the hidden groups. The command names
/// truemirror's principal, which only the site that runs the mirror knows, so the other site just
/// says where to get it.
fn group_grants(facts: &MirrorFacts<'_>) -> String {
    let Some(scopes) = facts.details.hidden_groups.value() else {
        return format!(
            "get the command that grants Describe on a host at {}: truemirror status",
            facts.destination.name()
        );
    };

    let denied = scopes.iter().map(|scope| AclResource {
        kind: ResourceKind::Group,
        scope: scope.clone(),
    });
    let grant = Grant::new(&["Describe"], denied);
    let commands = facts.source.tools.grant_text(grant, &Guarded::everything());
    format!("grant the permission:\n{commands}")
}

fn skips_of(alike: &DifferencesOfKind<'_>, comparison: &ClusterComparison) -> Vec<Skip> {
    let skips = comparison.differences.iter().filter_map(|one| {
        let (partition, offsets) = one.offsets_of(Kind::OffsetAhead)?;
        let group = Arc::clone(alike.names.get(one.subject.name.as_ref()?)?);
        Some(Skip {
            group,
            partition,
            offsets,
        })
    });
    skips.collect()
}

/// True for the failures of steps that a switch runs again itself: validating the configs that it
/// restores, and syncing consumer offsets. The switch completes only if they succeed then.
fn is_retried_by_switch(subject: &Subject) -> bool {
    subject.kind == Kind::FinalConfigs || is_failure_of(subject, JobName::Groups)
}

pub(crate) fn is_failure_of(subject: &Subject, job: JobName) -> bool {
    subject.kind == Kind::JobFailed && subject.name.as_deref() == Some(job.name())
}

const fn code_of(kind: Kind) -> Code {
    match kind {
        Kind::NoLeader | Kind::LeaderUnresponsive => Code::NoLeader,
        Kind::Unreplicated => Code::Unreplicated,
        Kind::LogStartsLate | Kind::LogBehind | Kind::LogAhead | Kind::OpenTransaction => {
            Code::LogDiffers
        }
        Kind::ReplicasOutOfSync => Code::LessDurable,
        Kind::GroupOnStandby | Kind::GroupFenced => Code::GroupOnStandby,
        Kind::OffsetMissing | Kind::OffsetAhead | Kind::OffsetBehind => Code::OffsetsDiffer,
        Kind::Config | Kind::Acl => Code::SettingsDiffer,
        Kind::JobFailed => Code::SyncFailed,
        Kind::GroupOnBoth => Code::GroupOnBothClusters,
        Kind::GroupsHidden => Code::GroupsHidden,
        Kind::ControlRecords => Code::ControlRecords,
        Kind::FinalConfigs => Code::ConfigsRejected,
        Kind::UnmirroredInput => Code::InputNotMirrored,
        Kind::TopicFailed => Code::PartitionFailed,
        Kind::BatchLimit => Code::BatchLimitLowered,
        Kind::ProducerIds => Code::ProducerIdsUnproved,
        Kind::FollowerMissing | Kind::FollowerBehind => Code::NoFollower,
    }
}
