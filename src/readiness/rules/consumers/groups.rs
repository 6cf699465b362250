//! Compares the synced consumer groups on both clusters for a readiness check. It finds committed
//! offsets that differ, groups with members on both clusters, and groups that the read fence has
//! stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_config::Scope;
use truemirror_coordinator::{MigratingPair, PairRecords};
use truemirror_domain::comparison::{
    ClusterComparison, ClusterDifference, FencedGroup, OffsetFacts, fenced_group_difference,
    offset_difference,
};
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Unread;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::differences::{Area, DifferenceKind};
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::status::JobName;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::GroupState;
use truemirror_kafka::consumer_groups::readers::{ActiveGroup, members_in_words};

use super::control_records::affected_groups;
use super::unmirrored_inputs::unmirrored_inputs;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::topics::TopicSurvey;
use crate::rules::unchecked::{Check, Unchecked};
use crate::verdict::{Finding, Severity};

pub(crate) const CONSUMER_OFFSETS: Check = Check {
    severity: Severity::Wait,
    subject: "the consumer offsets",
};

/// True if this site's mirror syncs consumer offsets now.
pub(crate) fn syncs_groups(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> bool {
    facts.is_local
        && facts.setup.mirror.groups.sync
        && !survey.moving.is_empty()
        && facts.source.listing.is_known()
}

/// Returns the groups for which the state topic records a difference between the clusters.
pub(crate) fn noted_groups(facts: &MirrorFacts<'_>) -> BTreeSet<Arc<str>> {
    let subjects = facts.states.differences(facts.mirror).into_keys();
    subjects
        .filter(|subject| subject.kind.area() == Area::Groups)
        .filter_map(|subject| subject.name)
        .collect()
}

/// True if the consumer offsets of a mirrored topic may never have been synced. Only the process
/// that coordinates the mirror knows for sure, because it runs the sync. Other processes check
/// whether the state topic still has the topic's entry for the initial sync, which the coordinating
/// process removes when it compares the groups.
pub(crate) fn awaits_first_sync(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> bool {
    let mirrored = survey.mirrored();
    let is_unsynced = match &facts.measured.jobs {
        Some(jobs) => mirrored
            .iter()
            .any(|topic| !jobs.synced_topics.contains(*topic)),
        None => facts
            .states
            .noted_topics(NoteKind::FirstEnds, facts.mirror)
            .iter()
            .any(|topic| mirrored.contains(topic)),
    };
    is_unsynced && facts.setup.mirror.groups.sync
}

/// Returns the selected group names for which it must be tested whether truemirror may describe
/// them. `None` if the source is known to list all groups. That is so if truemirror could read the
/// source's ACLs, because both need Describe on the cluster.
pub(crate) fn group_scopes_to_probe(
    facts: &MirrorFacts<'_>,
    survey: &TopicSurvey,
) -> Option<Vec<Scope>> {
    let needs_probe = syncs_groups(facts, survey) && facts.source.access.is_unknown();
    needs_probe.then(|| Scope::of_all(&facts.setup.mirror.groups.filter.include))
}

pub(crate) fn compare_groups(
    facts: &MirrorFacts<'_>,
    survey: &TopicSurvey,
    comparison: &mut ClusterComparison,
    unchecked: &mut Unchecked,
) {
    if facts.is_local && !facts.setup.mirror.groups.sync {
        return;
    }

    let hidden = unchecked.known(CONSUMER_OFFSETS, hidden_groups(facts));
    comparison.differences.extend(hidden.flatten());
    if facts.is_local {
        let inputs = unmirrored_inputs(facts, &survey.moving);
        comparison.differences.extend(inputs);
    }
    if comparison.topics.is_empty() {
        return;
    }

    // The mirror at the other site may select other groups than this site's configuration does. So
    // after its first sync, compare only the groups for which it has recorded a difference.
    let noted = noted_groups(facts);
    let compares_all = facts.is_local || awaits_first_sync(facts, survey);
    let is_compared = |group: &&Arc<str>| compares_all || noted.contains(*group);

    let on_source = &facts.details.groups.source;
    if unchecked
        .known(CONSUMER_OFFSETS, on_source.coverage.clone())
        .is_none()
    {
        comparison.unread.insert(Area::Groups);
    }

    let migrating_pair = facts.pairing.and_then(PairRecords::migrating_pair);
    let listed = on_source
        .listed
        .known()
        .keys()
        .chain(on_source.listed.unknown().keys());
    for group in listed.filter(is_compared) {
        let compared = compare_group(facts, group, &comparison.topics, migrating_pair.as_ref());
        match unchecked.known(CONSUMER_OFFSETS, compared) {
            Some(differences) => comparison.differences.extend(differences),
            None => comparison.unread_groups.extend([Arc::clone(group)]),
        }
    }

    add_fenced_groups(facts, is_compared, comparison);

    comparison.differences.extend(affected_groups(facts));
}

/// Adds the groups whose members on the destination consume a topic that has a read fence. The
/// source need not know such a group.
fn add_fenced_groups(
    facts: &MirrorFacts<'_>,
    is_compared: impl Fn(&&Arc<str>) -> bool,
    comparison: &mut ClusterComparison,
) {
    let fences = facts.states.read_fences(facts.mirror);
    if fences.is_empty() {
        return;
    }

    let on_destination = &facts.details.groups.destination;
    if on_destination.coverage.is_err() {
        comparison.unread.insert(Area::Groups);
    }
    let unread = on_destination.listed.unknown().keys();
    comparison.unread_groups.extend(unread.cloned());

    let known = on_destination.listed.known().iter();
    for (group, state) in known.filter(|(group, _)| is_compared(group)) {
        let Some(active) = &state.active else {
            continue;
        };

        // A group that the fence has stopped from the start has neither offsets nor, at times, an
        // assignment.
        let consumed = active.topics().union(&active.subscribed);
        let fenced = consumed.filter(|topic| fences.contains_key(*topic));
        let found = fenced.filter_map(|topic| fenced_group(facts, group, state, topic));
        comparison.differences.extend(found);
    }
}

fn fenced_group(
    facts: &MirrorFacts<'_>,
    group: &Arc<str>,
    state: &GroupState,
    topic: &Arc<str>,
) -> Option<ClusterDifference> {
    let readers = state.active.as_ref()?;

    // `members_on_both` reports such a group at once.
    let on_source = facts.details.groups.source.require(group);
    if on_source.is_ok_and(|source| source.readers_of(topic).is_some()) {
        return None;
    }

    let is_at_end = |partition: TopicPartition| {
        let log = facts.log(Side::Destination, &partition);
        log.is_ok_and(|log| state.offset(&partition).unwrap_or(0).max(*log.start()) >= *log.end())
    };
    let offsets = state
        .offsets
        .get(topic)
        .into_iter()
        .flat_map(BTreeMap::values)
        .copied();
    let standby_readers = &facts.setup.mirror.policy.standby_readers;

    fenced_group_difference(FencedGroup {
        group,
        topic,
        members: format!(
            "{} on {}",
            members_in_words(&readers.members),
            facts.destination.name()
        ),
        offset_sum: offsets.fold(0, i64::saturating_add),
        is_caught_up: facts
            .destination
            .listed_partitions(topic)
            .into_iter()
            .all(is_at_end),
        has_standby_readers: standby_readers.texts().next().is_some(),
    })
}

fn hidden_groups(facts: &MirrorFacts<'_>) -> Result<Option<ClusterDifference>, Unread> {
    let hidden = facts
        .details
        .hidden_groups
        .require()?
        .filter(|scopes| !scopes.is_empty());

    Ok(hidden.map(|_| {
        let detail = "their offsets are not synced, so they may skip records after a move";
        ClusterDifference::named(
            DifferenceKind::GroupsHidden,
            None,
            JobName::Groups.name(),
            detail.to_owned(),
        )
        .with_known_cause()
    }))
}

fn compare_group(
    facts: &MirrorFacts<'_>,
    group: &Arc<str>,
    topics: &TopicNames,
    migrating_pair: Option<&MigratingPair<'_>>,
) -> Result<Vec<ClusterDifference>, Unread> {
    let source = facts.details.groups.source.require(group)?;
    let consumed: Vec<_> = source
        .offsets
        .keys()
        .filter(|topic| topics.contains(*topic))
        .collect();
    if consumed.is_empty() {
        return Ok(Vec::new());
    }
    let destination = facts.details.groups.destination.require(group)?;

    let states = BySide {
        source,
        destination,
    };
    let have_stopped = may_have_stopped(facts, destination);
    let mut found: Vec<_> = consumed
        .into_iter()
        .filter(|_| !have_stopped)
        .filter_map(|topic| members_on_both(facts, group, topic, states))
        .collect();

    for (partition, on_source) in source
        .committed_offsets()
        .filter(|(name, _)| topics.contains(&name.topic))
    {
        // Skip a log that could not be read. The comparison of the partitions already reports it.
        let (Ok(original), Ok(copy)) = (
            facts.log(Side::Source, &partition),
            facts.log(Side::Destination, &partition),
        ) else {
            continue;
        };

        // If an earlier switch only copied this offset to the source, the group has not moved with
        // its topic, and still runs on the destination. The opposite mirror reports that.
        let on_destination = destination.offset(&partition);
        if on_destination.is_some()
            && migrating_pair.is_some_and(|pair| pair.has_copied(group, &partition, on_source))
        {
            continue;
        }

        let is_own = |offset| {
            facts
                .states
                .is_own_offset(facts.mirror, group, &partition, offset)
        };
        let offset = OffsetFacts {
            group: Arc::clone(group),
            on_source,
            on_destination,
            is_own_offset: on_destination.is_some_and(is_own),
            has_members: BySide {
                source: source.readers_of(&partition.topic).is_some(),
                destination: destination.active.is_some(),
            },
            may_read_copies: facts.has_prefix(),
            source_start: *original.start(),
            copy,
            partition,
        };
        let mut difference = offset_difference(&offset, facts.names());
        if let Some(one) = &mut difference
            && one.subject.kind == DifferenceKind::GroupOnStandby
            && have_stopped
        {
            one.ends_by_itself = true;
            one.detail.facts += ". Static members that have stopped leave at their session timeout";
        }
        found.extend(difference);
    }
    Ok(found)
}

/// True if the group's members on the destination are static, and have consumed no record that was
/// mirrored there. Kafka keeps a static member after it has stopped, often for minutes.
fn may_have_stopped(facts: &MirrorFacts<'_>, on_destination: &GroupState) -> bool {
    let are_static = |active: &ActiveGroup| {
        !active.members.is_empty() && active.members.iter().all(|member| member.is_static)
    };
    let is_unchanged = |(name, offset): (TopicPartition, i64)| {
        let key = MirrorPartition::new(facts.mirror, &name.topic, name.partition);
        let state = facts.states.partition(&key);
        state.is_none_or(|state| offset <= state.adopted_end)
    };

    on_destination.active.as_ref().is_some_and(are_static)
        && on_destination.committed_offsets().all(is_unchanged)
}

/// Returns a difference if the group consumes the topic on both clusters. That is not reported if
/// mirrored topics get a name prefix, because each cluster is then expected to have its own
/// consumers.
fn members_on_both(
    facts: &MirrorFacts<'_>,
    group: &str,
    topic: &Arc<str>,
    states: BySide<&GroupState>,
) -> Option<ClusterDifference> {
    if facts.has_prefix() {
        return None;
    }

    let detail = format!(
        "{} on {}, and {} on {}",
        members_in_words(&states.source.readers_of(topic)?.members),
        facts.source.name(),
        members_in_words(&states.destination.readers_of(topic)?.members),
        facts.destination.name()
    );
    Some(
        ClusterDifference::named(DifferenceKind::GroupOnBoth, Some(topic), group, detail)
            .with_known_cause(),
    )
}

/// Returns the finding that reminds the operator of `mirror.groups.sync = false`.
pub(crate) fn unsynced_groups(
    facts: &MirrorFacts<'_>,
    comparison: &ClusterComparison,
) -> Option<Finding> {
    let is_off = facts.is_local && !facts.setup.mirror.groups.sync;
    if !is_off || comparison.topics.is_empty() || facts.source.listing.is_unknown() {
        return None;
    }

    let destination = facts.destination.name();
    let text = format!(
        "consumer offsets are not synced to {destination} because mirror.groups.sync is false"
    );
    let remedy = format!("set the offsets of each group on {destination} before it starts there");
    Some(Finding::new(
        Severity::Note,
        Code::NotConfigured,
        text,
        remedy,
    ))
}
