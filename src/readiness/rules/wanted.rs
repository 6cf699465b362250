//! Works out which consumer groups, logs, configs and rescue topics (which hold the records that a
//! repair has removed) the readiness rules need. Each is then read only once, and checking a
//! healthy mirror costs few requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::retention::RETENTION_MS;
use truemirror_domain::topics::applications::application_ids;
use truemirror_domain::topics::size_limit::RETENTION_BYTES;
use truemirror_inventory::TopicConfig;

use super::access::old_fences::unrecorded_fences;
use super::consumers::groups::{awaits_first_sync, noted_groups, syncs_groups};
use super::consumers::late_groups::late_groups;
use super::consumers::left_groups::switched_topics;
use super::moves::late_records::reverse_mirrors;
use super::moves::rescue_topics::{RescuedTopics, open_rescue_topics};
use super::moves::size_limits::raised_limits;
use super::standby::comparison::log_differences;
use crate::rules::consumers::control_records::with_control_records;
use crate::rules::consumers::unmirrored_inputs::unmirrored_state_topics;

use super::standby::standby_start::{missing_first_offsets, standby_start_findings};
use super::topics::TopicSurvey;
use super::topics::late_start::late_starts;
use super::topics::topic_findings::deletion_candidates;
use super::unchecked::Unchecked;
use super::unmirrored::undo::suspended_limits;
use super::unmirrored::written_copies::copies_on_active_cluster;
use super::words::TOPICS_IN_COMMAND;
use crate::depth::Depth;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;

pub(crate) enum WantedGroups {
    /// All groups that this site selects.
    All,
    Named(BTreeSet<Arc<str>>),
}

/// Returns the groups to read. These are usually only the groups for which the state topic records
/// a difference between the clusters. The periodic background check adds those that the offset sync
/// has not found to be in sync.
pub(crate) fn wanted_groups(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> WantedGroups {
    if !late_starts(facts, &survey.moving).is_empty() || !switched_topics(facts).is_empty() {
        return WantedGroups::All;
    }
    // Read no groups if the source is unreachable, so that a failover from a dead cluster is not
    // delayed by further requests.
    if facts.source.listing.is_unknown() || survey.moving.is_empty() {
        return WantedGroups::Named(BTreeSet::new());
    }

    let syncs_groups = syncs_groups(facts, survey);
    if awaits_first_sync(facts, survey) || (syncs_groups && facts.situation.depth >= Depth::Switch)
    {
        return WantedGroups::All;
    }

    let mut groups = noted_groups(facts);
    if syncs_groups {
        let states = unmirrored_state_topics(facts, &survey.moving);
        groups.extend(
            states
                .flat_map(|topic| application_ids(topic))
                .map(Arc::from),
        );
    }
    if let Some(jobs) = &facts.measured.jobs
        && facts.measured.is_periodic_check
        && syncs_groups
    {
        match &jobs.unequal_groups {
            // Only the members of a group show whether control records would harm it.
            Some(unequal) if with_control_records(facts).is_empty() => {
                groups.extend(unequal.iter().cloned());
            }
            _ => return WantedGroups::All,
        }
    }
    WantedGroups::Named(groups)
}

/// True if a destination log is missing its oldest records. Any group may still need them, so all
/// groups must be read.
pub(crate) fn needs_all_groups(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> bool {
    !missing_first_offsets(facts, &log_differences(facts, &survey.moving)).is_empty()
}

/// Returns the topics whose log offsets are needed on one cluster. Call it after the groups are
/// read, because the result depends on them.
pub(crate) fn wanted_logs(facts: &MirrorFacts<'_>, survey: &TopicSurvey, side: Side) -> TopicNames {
    let mut topics = compared_logs(facts, survey);
    topics.extend(
        late_groups(facts)
            .into_iter()
            .map(|group| Arc::clone(group.topic)),
    );
    topics.extend(raised_limits(facts, side).into_keys());
    topics.extend(wanted_rescue_topics(facts, side).into_keys());
    topics.extend(unrecorded_fences(facts, &survey.moving));
    if side == Side::Source {
        topics.extend(copies_on_active_cluster(facts).into_keys());
    } else {
        topics.extend(with_control_records(facts).into_keys());
    }
    if facts.is_local {
        topics.extend(facts.conflicts.iter().cloned());
    }
    topics
}

/// Returns the topics whose logs are compared: all that a failover would affect if the potential
/// data loss is requested, and otherwise only the moving topics that may differ.
fn compared_logs(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> TopicNames {
    if facts.situation.depth >= Depth::Lag {
        return survey.at_risk().cloned().collect();
    }

    let mut suspects = facts.states.noted_topics(NoteKind::FirstEnds, facts.mirror);
    suspects.extend(
        facts
            .states
            .differences(facts.mirror)
            .into_keys()
            .filter_map(|subject| subject.topic),
    );
    for state in facts.details.groups.source.listed.known().values() {
        suspects.extend(state.offsets.keys().cloned());
    }

    let may_differ =
        |topic: &&Arc<str>| suspects.contains(*topic) || facts.may_have_been_writable(topic);
    survey.moving.iter().filter(may_differ).cloned().collect()
}

pub(crate) fn wanted_configs(facts: &MirrorFacts<'_>, side: Side) -> Vec<TopicConfig> {
    let raised = raised_limits(facts, side).into_keys();
    let suspended = suspended_limits(facts, side).into_keys();
    raised
        .map(|topic| (topic, RETENTION_BYTES))
        .chain(suspended.map(|topic| (topic, RETENTION_MS)))
        .collect()
}

/// The topics that a remedy would suggest deleting, provided that the other cluster has all their
/// records.
pub(crate) fn wanted_deletions(
    facts: &MirrorFacts<'_>,
    survey: &TopicSurvey,
    of_logs: &[ClusterDifference],
    side: Side,
) -> Vec<Arc<str>> {
    let mut topics = deletion_candidates(survey, side);
    if side == Side::Destination {
        for finding in standby_start_findings(facts, of_logs, &mut Unchecked::default()) {
            topics.extend(
                finding
                    .topics
                    .into_iter()
                    .take(TOPICS_IN_COMMAND)
                    .map(Arc::from),
            );
        }
    }
    topics
}

pub(crate) fn wanted_rescue_topics(facts: &MirrorFacts<'_>, side: Side) -> RescuedTopics {
    match side {
        Side::Destination => open_rescue_topics(facts),
        Side::Source => {
            let mirrors = reverse_mirrors(facts).into_iter();
            mirrors
                .flat_map(|(mirror, states)| open_rescue_topics(&facts.reversed(&mirror, states)))
                .collect()
        }
    }
}
