//! The part of `truemirror plan` that covers topics that already exist on the destination before
//! they are mirrored. Depending on their records and on `on_divergence`, `run` continues, rejects,
//! truncates or recreates them. The last two are a repair. [`truemirror_removal`] compares the
//! records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_coordinator::Pairing;
use truemirror_coordinator::{Earlier, ReadModel};
use truemirror_domain::failback::planner::Plan;
use truemirror_domain::failback::repair_guard::no_permit;
use truemirror_domain::gate::{Destruction, Passage};
use truemirror_domain::reasons::recover_command;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::permit::{Approval, Grantor, RepairPermit};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_removal::{Preview, Recorded, Removal, RepairBlocker, Settings, Subject, Unknown};
use truemirror_takeover::Takeover;
use truemirror_terminal::output::counted;

use super::moved_groups::MovedGroups;
use super::rows::{Action, Row};
use crate::survey::topics::{MirrorTopics, TopicPlan};
use crate::survey::{self, MirrorClusters};

const WHAT: &str = super::rows::EXISTING_TOPIC;

/// The plan for the existing topics.
#[derive(Debug, Default)]
pub(crate) struct Existing {
    pub rows: Vec<Row>,
    pub(crate) restarts: Restarts,
}

/// Where `run` would resume mirroring the existing topics. This determines their consumer offsets.
#[derive(Debug, Default)]
pub(crate) struct Restarts {
    /// Topics that `run` continues to mirror from their current end offsets.
    pub(super) continued: Vec<Arc<str>>,
    /// Topics that `run` truncates, with the new ends of their partitions.
    pub(super) truncated: BTreeMap<Arc<str>, OffsetsByPartition>,
    /// Topics that `run` deletes and recreates, which also deletes their consumer offsets.
    pub(crate) deleted: BTreeSet<Arc<str>>,
    /// The groups whose offsets the repairs would reset, including repairs that are currently
    /// blocked.
    pub(crate) moved_groups: MovedGroups,
}

/// Plans the existing topics that have a partition that is not being mirrored. Each gets one row,
/// or one for each partition that `run` would truncate.
pub(crate) async fn plan(clusters: &MirrorClusters<'_>, topics: &MirrorTopics) -> Existing {
    let settings = Settings::of(clusters.mirror, clusters.destination.time_limit);
    let mirror = &settings.mirror;
    let existing = topics.iter().filter(|(name, topic)| {
        let TopicPlan::Keep { partitions, .. } = topic.plan else {
            return false;
        };
        let keys = (0..partitions).map(|index| MirrorPartition::new(mirror, name, index));
        let states = Vec::from_iter(keys.filter_map(|key| clusters.states.partition(&key)));
        states.is_empty()
            || states
                .iter()
                .any(|value| value.state != PartitionState::Mirroring)
    });
    let existing: BTreeSet<&Arc<str>> = existing.map(|(name, _)| name).collect();
    if existing.is_empty() {
        return Existing::default();
    }

    // The source's state topic tells which offsets earlier mirroring has made equal. If it cannot
    // be read, the whole logs are compared.
    let there = survey::state::read(&clusters.config.state, clusters.source).await;
    let earlier = Earlier {
        mirror,
        here: clusters.states,
        there: there
            .as_ref()
            .ok()
            .zip(clusters.destination.listing.cluster_id.as_ref()),
    };

    let destination = &clusters.destination.cluster;
    let table = &clusters.config.destination;
    let takeover = table.takeover.as_ref();
    let takeover =
        takeover.map(|takeover| Takeover::new(destination.clone(), takeover, &table.connection));

    let pairing = Box::pin(survey::topics::pairing(clusters)).await;
    let paired = pairing.as_ref().map(|pairing| (pairing, pairing.plan()));

    let mut rows = Vec::new();
    let mut restarts = Restarts::default();
    for name in existing {
        let at_source = clusters.source.listing.topics.get(name);
        let at_destination = clusters.destination.listing.topics.get(name);
        let Some((at_source, at_destination)) = at_source.zip(at_destination) else {
            continue;
        };

        let topics = BySide {
            source: at_source,
            destination: at_destination,
        };
        let subject = Subject {
            settings: &settings,
            clusters: clusters.clients(),
            name,
            topics,
            recorded: &Recorded::of(&earlier, name, topics),
        };

        let mut preview = Box::pin(subject.preview(takeover.as_ref())).await;
        if let Ok(Preview::Removes(removal)) = &mut preview
            && (paired.is_some() || earlier.needs_approval(name))
        {
            let approval = expected_approval(clusters.states, paired.as_ref(), &subject);
            match Box::pin(missing_permit(&approval, &subject, removal)).await {
                Ok(blocker) => removal.obstacles.extend(blocker),
                Err(unknown) => preview = Err(unknown),
            }
        }

        let row = |action, message: String| clusters.row(WHAT, &**name, action).remark(message);
        match preview {
            Ok(Preview::Continues(message)) => {
                rows.push(row(Action::Continue, message));
                restarts.continued.push(Arc::clone(name));
            }
            Ok(Preview::Differs(message) | Preview::Fails(message)) => {
                rows.push(row(Action::Refused, message))
            }
            Ok(Preview::Removes(removal)) => {
                rows.extend(removal_rows(clusters, name, &removal, &mut restarts));
                restarts
                    .moved_groups
                    .add(clusters, &subject, &removal)
                    .await;
            }
            Err(unknown) => rows.push(row(Action::Unknown, unknown.to_string())),
        }
    }
    Existing { rows, restarts }
}

/// Returns the approval that `run` would have to remove the topic's records. An operator can store
/// one in the state topic. A failover also implies one, which counts here even if `run` has not
/// stored it yet.
fn expected_approval(
    states: &ReadModel,
    paired: Option<&(&Pairing, Plan)>,
    subject: &Subject<'_>,
) -> Approval {
    let topic = subject.name;
    let topic_id = subject.topics.destination.topic_id;
    let note = |kind: NoteKind| states.note(&kind.of(&subject.settings.mirror, topic));

    let awaits_permit = |plan: &Plan| {
        plan.topics
            .get(topic)
            .is_some_and(|planned| planned.follows_failover)
            && note(NoteKind::Returned).is_none()
            && note(NoteKind::Repaired).is_none()
    };
    let permit = match (note(NoteKind::RepairAllowed), paired) {
        (Some(Note::RepairAllowed(permit)), _) => permit,
        (_, Some((pairing, plan))) if awaits_permit(plan) => {
            let whole_logs = subject.common_partitions().map(|index| (index, i64::MAX));
            RepairPermit {
                grantor: Grantor::Failover,
                log_ends: pairing
                    .covered_by_failover(topic, LogOffsets::new(topic_id, whole_logs.collect())),
            }
        }
        _ => RepairPermit::default(),
    };

    let failover_time_ms = paired.and_then(|(pairing, _)| pairing.failover_time_ms(topic));
    permit.approval(topic_id, failover_time_ms)
}

/// Returns the blocker if this removal affects records that `approval` does not cover. `run` would
/// keep them until an operator approves.
async fn missing_permit(
    approval: &Approval,
    subject: &Subject<'_>,
    removal: &Removal,
) -> Result<Option<RepairBlocker>, Unknown> {
    let topic = subject.name;
    let mirror = &subject.settings.mirror;

    let unpermitted_records = subject
        .own_records(&removal.rescue_starts, approval)
        .await?;
    let repair = Destruction::Repair {
        unpermitted_records,
        rescues: subject.settings.rescue,
    };
    if repair.passage() != Passage::Closed {
        return Ok(None);
    }

    let words = no_permit(
        unpermitted_records,
        subject.clusters.map(|cluster| cluster.name()),
        &recover_command(mirror, topic),
    );
    Ok(Some(RepairBlocker::Fatal(words)))
}

/// The rows for a deletion or a truncation. Adds the topic to `restarts` unless the removal is
/// blocked.
fn removal_rows(
    clusters: &MirrorClusters<'_>,
    name: &str,
    removal: &Removal,
    restarts: &mut Restarts,
) -> Vec<Row> {
    let Removal {
        reason,
        cuts,
        amount,
        obstacles,
        ..
    } = removal;
    let row = |action, message: String| clusters.row(WHAT, name, action).remark(message);
    let at_most = if amount.is_exact { "" } else { "at most " };
    let records = format!("{at_most}{}", counted(amount.records, "record"));
    let source = clusters.source.name();
    let destination = clusters.destination.name();
    let count = amount.only_at_destination;
    let records_exist = match count {
        1 => "1 record exists".to_owned(),
        _ => format!("{count} records exist"),
    };
    let fate = match (count, clusters.mirror.policy.rescue) {
        (0, _) => format!("no records exist only on {destination}"),
        (_, true) => format!(
            "{records_exist} only on {destination}, and will be saved to a rescue topic first"
        ),
        (_, false) => {
            format!("{records_exist} only on {destination}, and will be lost (rescue = false)")
        }
    };

    // With mirrors in both directions, records that exist only on the destination are expected
    // after a failover. Their number then explains the repair better than `reason`, which describes
    // the first record that differs.
    let reason = if count > 0 && clusters.config.other_site.is_some() {
        format!("the topic has diverged from the one on {source}")
    } else {
        reason.clone()
    };

    if !obstacles.is_empty() {
        let obstacles: Vec<String> = obstacles
            .iter()
            .map(|blocker| blocker.message(clusters.clients()))
            .collect();
        let obstacles = obstacles.join("; ");
        let message = format!(
            "{reason}; {fate}; none of the topic's {records} will be removed until this is \
             resolved: {obstacles}"
        );
        return vec![row(Action::Refused, message)];
    }

    if cuts.is_empty() {
        let message = format!(
            "{reason}; truemirror will delete the topic with all its partitions and {records} \
             (on_divergence = \"recreate\"); {fate}"
        );
        restarts.deleted.insert(name.into());
        return vec![row(Action::Recreate, message)];
    }

    let ends = cuts.iter().map(|(partition, cut)| (*partition, cut.from));
    restarts.truncated.insert(name.into(), ends.collect());
    let rows = cuts.iter().map(|(partition, cut)| {
        let cause = if cut.is_cleaned {
            format!("compaction has made the whole partition differ from {source}")
        } else {
            format!("{source} does not have them")
        };
        let message = format!(
            "partition {partition}: truemirror will remove {} from offset {} to {}, because \
             {cause} (on_divergence = \"truncate\"); {fate}",
            counted(cut.records, "record"),
            cut.from,
            cut.end.saturating_sub(1)
        );
        row(Action::Truncate, message)
            .from(cut.end.to_string())
            .to(cut.from.to_string())
    });
    rows.collect()
}
