//! Applies all readiness rules to one mirror, in order, and assembles its verdict: the findings,
//! the state of both clusters and the potential data loss. In a pair, `conclusion` then applies the
//! rules that concern both mirrors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::comparison::ClusterComparison;
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::switch::SwitchStep;
use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_inventory::ClusterFacts;

use super::access::kept_acls::kept_acls_finding;
use super::access::narrowed_acls::narrowed_acls_finding;
use super::access::old_fences::old_fence_finding;
use super::access::permissions::{AclSync, permission_findings};
use super::access::privacy::exposure_findings;
use super::access::read_fence::{read_fence_findings, setup_findings};
use super::access::rescue_grant::rescue_grant_finding;
use super::access::unfenced::unfenced_findings;
use super::consumers::groups::unsynced_groups;
use super::consumers::late_groups::late_group_findings;
use super::consumers::left_groups::left_group_findings;
use super::consumers::pending_offsets::pending_offset_findings;
use super::finishing::running_finish;
use super::last_command::last_command;
use super::moves::actions::action_findings;
use super::moves::config_mismatches::{config_mismatch_findings, pending_restore};
use super::moves::conflict::conflict_finding;
use super::moves::missing_records::await_move;
use super::moves::size_limits::size_limit_findings;
use super::sites::broker_limits::broker_limits_finding;
use super::sites::clusters::{changed_prefix, cluster_findings, why_not_evaluated};
use super::sites::pair::pair_findings;
use super::sites::processes::{older_process, process_findings, processes};
use super::standby::comparison::{compare_clusters, log_differences};
use super::standby::differences::difference_findings;
use super::standby::durability::fewer_replicas;
use super::standby::foreign_writes::foreign_write_findings;
use super::standby::standby_start::standby_start_findings;
use super::topics::TopicSurvey;
use super::topics::excluded_topics::excluded_topic_findings;
use super::topics::failover_loss::{failover_loss, uncopied_partitions};
use super::topics::initial_sync::{copied_offsets, initial_sync_finding};
use super::topics::late_start::late_start_finding;
use super::topics::partition_counts::count_partitions;
use super::topics::slow_partitions::slow_partitions;
use super::topics::topic_findings::{selected_only_there, topic_findings};
use super::unchecked::Unchecked;
use super::unmirrored::kept_copies::{deleted_topics, kept_copy_findings};
use super::unmirrored::recreated::recreated_findings;
use super::unmirrored::recreated_logs::recreated_logs_finding;
use super::unmirrored::undo::suspended_limit_findings;
use super::unmirrored::written_copies::{written_on_active_cluster, written_on_destination};
use crate::Severity;
use crate::depth::Depth;
use crate::facts::mirror::MirrorFacts;
use crate::rules::consumers::control_records::lookup_note;
use crate::rules::sites::setup::{setup_mistakes, unwritable_states};
use crate::rules::topics::stalls::explain_stalls;
use crate::topic_losses::TopicLosses;
use crate::verdict::Severity::Wait;
use crate::verdict::{ClusterState, Finding, Verdict};

/// A verdict before the rules that concern both mirrors of a pair are applied.
pub(crate) struct Inspection {
    pub(crate) verdict: Verdict,
    /// `None` if the verdict has no findings.
    pub(crate) losses: Option<TopicLosses>,
}

/// False if the `Depth` of the check does not include findings, or if `truemirror finish` has ended
/// the whole mirror.
pub(crate) fn has_findings(facts: &MirrorFacts<'_>) -> bool {
    facts.situation.depth >= Depth::Findings && !facts.finished().is_whole_mirror
}

pub(crate) fn inspect(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> Inspection {
    let mut verdict = Verdict {
        mirror: facts.mirror.to_string(),
        pair: facts.pairing.map(|pairing| pairing.names.pair.to_string()),
        is_local: facts.is_local,
        source: cluster_state(facts, facts.source, facts.active_at_source),
        destination: cluster_state(facts, facts.destination, facts.active_at_destination),
        copies_commits: facts.is_local.then_some(facts.setup.mirror.groups.sync),
        processes: processes(facts),
        fences_source: fences_source(facts),
        has_shared_address: facts.setup.mirror.policy.shared_address,
        last_command: last_command(facts),
        read_age_seconds: read_ages(facts),
        topic_prefix: facts.setup.mirror.topics.filter.prefix.text().to_owned(),
        ..Verdict::default()
    };

    let finished = facts.finished();
    verdict.is_finished = finished.is_whole_mirror;
    verdict.source.finished_topics = finished.active_on(Side::Source).count();
    verdict.destination.finished_topics = finished.active_on(Side::Destination).count();
    verdict.findings.extend(running_finish(facts));
    if !has_findings(facts) {
        // A command finds the switch that it cancels by this, even in the cheapest report.
        verdict.findings.extend(running_switch(facts));
        return Inspection {
            verdict,
            losses: None,
        };
    }

    let mut findings = cluster_findings(facts, &verdict);
    findings.extend(pair_findings(facts));
    findings.extend(running_switch(facts));
    findings.extend(pending_restore(facts));

    let mut unchecked = Unchecked::default();
    findings.extend(process_findings(facts, &mut unchecked));
    findings.extend(older_process(facts));
    findings.extend(setup_mistakes(facts));
    findings.extend(unwritable_states(facts));
    findings.extend(conflict_finding(facts));
    findings.extend(changed_prefix(facts));

    let unjudged = why_not_evaluated(facts);
    if unjudged.is_none() {
        verdict.topics = survey
            .moving
            .union(&survey.recreated)
            .map(ToString::to_string)
            .collect();
        verdict.comparison = Some(add_topic_findings(
            facts,
            survey,
            &mut findings,
            &mut unchecked,
        ));
    }
    findings.extend(unchecked.into_findings(&findings));

    if unjudged.is_none() && facts.situation.depth >= Depth::Lag {
        verdict.copied = copied_offsets(facts, &survey.moving).ok();
        verdict.partitions = count_partitions(facts, survey);
    }
    if facts.situation.depth == Depth::Records {
        verdict.uncopied = uncopied_partitions(facts, survey);
    }

    findings.extend(slow_partitions(facts));
    explain_stalls(facts, &mut findings);
    replace_futile_waits(&mut findings);
    findings.retain(|finding| {
        finding.topics.is_empty() || !finding.topics.iter().all(|topic| finished.has(topic))
    });
    if unjudged.is_none() {
        findings.extend(kept_copy_findings(facts));
        verdict.deleted_topics = deleted_topics(facts);
    }
    verdict.findings.extend(findings);

    let losses = Some(failover_loss(facts, survey, &verdict.findings));
    Inspection { verdict, losses }
}

fn cluster_state(
    facts: &MirrorFacts<'_>,
    cluster: &ClusterFacts,
    active: &BTreeSet<Arc<str>>,
) -> ClusterState {
    // Rescue topics hold the records that a repair has removed. A deleted one shows up only if the
    // metadata was requested by name, because such a response also lists the topics that do not
    // exist.
    let deleted_rescue_topics = cluster.contact.value().into_iter().flat_map(|response| {
        let names = response.topics.keys();
        names.filter(|name| is_rescue_topic(name) && response.id_of(name).is_none())
    });

    let listed = cluster.metadata().into_iter().flat_map(|listing| {
        let names = listing.topics.keys();
        names.filter(|name| is_rescue_topic(name) && listing.id_of(name).is_some())
    });

    ClusterState {
        name: cluster.name().to_owned(),
        bootstrap_servers: cluster.bootstrap_servers.clone(),
        cluster_id: cluster
            .cluster_id
            .as_deref()
            .filter(|_| !cluster.is_replaced)
            .map(str::to_owned),
        answers: match &cluster.contact {
            Seen::Unknown(Unread::NotAsked) => None,
            contact => Some(contact.is_known()),
        },
        is_hindered: matches!(cluster.contact, Seen::Unknown(Unread::Blocked(_))),
        active_topics: active.len() + facts.conflicts.len(),
        finished_topics: 0,
        rescue_topics: listed.map(ToString::to_string).collect(),
        deleted_rescue_topics: deleted_rescue_topics.map(ToString::to_string).collect(),
    }
}

/// Returns, for each sync job, the seconds since it last read both clusters. They are rounded up,
/// so that no age is understated.
fn read_ages(facts: &MirrorFacts<'_>) -> BTreeMap<String, u64> {
    let ages = facts.measured.jobs.iter().flat_map(|jobs| &jobs.ages);
    ages.map(|(job, age)| (job.name().to_owned(), age.as_secs().saturating_add(1)))
        .collect()
}

fn fences_source(facts: &MirrorFacts<'_>) -> Option<bool> {
    let has_authorizer = facts.source.access.value()?.acls.is_some();
    if has_authorizer {
        facts.setup.fences_standby
    } else {
        Some(false)
    }
}

fn running_switch(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let switch = facts.states.switch(facts.mirror)?;
    let text = switch.words()?;
    let remedy = if switch.step == SwitchStep::Restore {
        format!(
            "its topics are writable, so start their clients on {}",
            facts.destination.name()
        )
    } else {
        await_move(facts)
    };
    Some(Finding::new(Wait, Code::SwitchRuns, text, remedy))
}

/// Applies the rules about topics, in two stages. The first finds problems such as a pause, which
/// explain why a topic differs between the clusters. The second then compares only the other
/// topics.
fn add_topic_findings(
    facts: &MirrorFacts<'_>,
    survey: &TopicSurvey,
    findings: &mut Vec<Finding>,
    unchecked: &mut Unchecked,
) -> ClusterComparison {
    let moving = &survey.moving;
    let of_logs = log_differences(facts, moving);

    let exposures = exposure_findings(facts, survey);
    findings.extend(topic_findings(facts, survey, &exposures));
    findings.extend(recreated_findings(facts, &survey.recreated));
    findings.extend(recreated_logs_finding(facts, unchecked));
    findings.extend(written_on_active_cluster(facts, unchecked));
    findings.extend(written_on_destination(facts));
    findings.extend(foreign_write_findings(facts, &of_logs, unchecked));
    findings.extend(initial_sync_finding(facts, moving, unchecked));
    let standby_start = standby_start_findings(facts, &of_logs, unchecked);

    let comparison = compare_clusters(
        facts,
        survey,
        unexplained_topics(moving, findings),
        of_logs,
        unchecked,
    );
    let noted = facts.states.differences(facts.mirror);
    findings.extend(difference_findings(facts, &comparison, &noted));
    findings.extend(pending_offset_findings(facts, moving, findings));
    findings.extend(unsynced_groups(facts, &comparison));

    let acl_sync = AclSync::of(facts, &comparison, &noted);
    findings.extend(permission_findings(facts, moving, acl_sync));
    findings.extend(exposures);
    findings.extend(rescue_grant_finding(facts, Side::Source));
    findings.extend(rescue_grant_finding(facts, Side::Destination));
    findings.extend(broker_limits_finding(facts, moving));
    findings.extend(old_fence_finding(facts, moving, unchecked));
    findings.extend(unfenced_findings(facts, survey));
    findings.extend(read_fence_findings(facts, survey));
    findings.extend(setup_findings(facts, moving));
    findings.extend(excluded_topic_findings(facts));
    findings.extend(kept_acls_finding(facts));
    if !moving.is_empty() {
        findings.extend(narrowed_acls_finding(facts));
    }
    findings.extend(action_findings(facts, unchecked));
    findings.extend(late_start_finding(facts, moving, unchecked));
    findings.extend(size_limit_findings(facts, unchecked));
    findings.extend(suspended_limit_findings(facts, unchecked));
    findings.extend(config_mismatch_findings(facts));
    findings.extend(fewer_replicas(facts, moving));
    findings.extend(lookup_note(facts, moving));
    findings.extend(standby_start);
    findings.extend(selected_only_there(facts, moving));
    findings.extend(left_group_findings(facts, unchecked));
    findings.extend(late_group_findings(facts, unchecked));
    comparison
}

/// Returns the `moving` topics without a finding that blocks their switch. Such a finding, like a
/// pause or an initial sync, explains all differences of its topics.
fn unexplained_topics(moving: &BTreeSet<Arc<str>>, findings: &[Finding]) -> BTreeSet<Arc<str>> {
    let mut topics = moving.clone();
    let blocking = findings.iter().filter(|finding| finding.blocks_switch());
    for explained in blocking.flat_map(|finding| &finding.topics) {
        topics.remove(explained.as_str());
    }
    topics
}

/// Waiting is pointless if no truemirror process is running, or if their setup is wrong. So the
/// findings that only a working process can resolve get the remedy for that.
fn replace_futile_waits(findings: &mut [Finding]) {
    let is_cause = |one: &&Finding| {
        let is_of_setup = one.is(Code::NoCoordinator) || one.is(Code::ConfigDiffers);
        one.is(Code::NoProcess) || (is_of_setup && one.severity != Severity::Note)
    };
    let Some(cause) = findings.iter().find(is_cause) else {
        return;
    };

    let remedy = cause.remedy.clone();
    for finding in findings {
        if finding.rules().needs_process {
            finding.remedy.clone_from(&remedy);
        }
    }
}
