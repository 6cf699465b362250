//! Keeps the empty records and fillers of an initial sync away from consumers.
//!
//! A partition writes them only while nobody would see them. If ACLs name the topic's readers, it
//! records its fill stage, for which the coordinator sets a read fence, and waits for that fence.
//! Where no fence is possible, it waits while a group is subscribed to the topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::fill::FillStage;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::topics::read_fence::{Exemptions, are_readers_denied};
use truemirror_domain::topics::write_fence::{ClusterAcls, Identity};
use truemirror_kafka::admin::acls::describe_acls;
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::readers::{Readers, ReadersError, active_groups};

use super::context::Context;
use super::effects::{Effects, PartitionAction};
use super::partition::{Audience, AudienceWatch, Partition, Partitions};
use super::response::Response;
use super::timed_cluster::TimedCluster;

/// How often a fill looks again for groups, and for its fence.
const RECHECK: Duration = Duration::from_secs(3);

/// The pause between two lookups while the fence is on its way.
const FENCE_POLL: Duration = Duration::from_millis(400);

/// True if the partition must not write empty records or fillers now. The next timer tick calls
/// this again.
pub(crate) fn delays_fillers(
    partition: &mut Partition,
    cx: &Context,
    effects: &mut Effects,
) -> bool {
    if !partition.recorded.value().is_new() {
        return false;
    }

    let is_for_lead_in = partition.state().lead_in().is_some();
    let slot = &mut partition.audience;
    slot.take_if(|watch| watch.is_for_lead_in != is_for_lead_in);
    let watch = slot.get_or_insert_with(|| {
        Box::new(AudienceWatch {
            is_for_lead_in,
            since: Instant::now(),
            last: None,
        })
    });

    let (is_clear, is_fenceable, is_due) = match &watch.last {
        None => (false, false, true),
        Some((Audience::Fenceable { .. }, at)) => (false, true, at.elapsed() >= FENCE_POLL),
        Some((audience, at)) => (
            *audience == Audience::Nobody,
            false,
            at.elapsed() >= RECHECK,
        ),
    };
    if is_due {
        effects.schedule(partition.key(), PartitionAction::ReadAudience);
    }
    if is_fenceable && partition.fill_stage() == FillStage::None {
        partition.write_fill_stage(FillStage::Gap, cx, effects);
    }
    !is_clear
}

/// Why the fill of the partition is waiting, if it is.
pub(crate) fn reason(partition: &Partition, cx: &Context) -> Option<Reason> {
    let watch = partition
        .audience
        .as_ref()
        .filter(|_| is_filling(partition))?;
    let destination = cx.parts.destination.name();

    match &watch.last.as_ref()?.0 {
        Audience::Nobody => None,
        Audience::Fenceable { .. } => Some(Reason::without_code(format!(
            "waiting for {destination} to deny readers, who would see fillers"
        ))),
        Audience::Unknown(error) => Some(Reason::without_code(format!(
            "waiting for the groups of {destination}, which could see fillers: {error}"
        ))),
        Audience::Group(group) => {
            let facts = format!(
                "the initial sync is waiting, because group {} is subscribed to the topic on \
                 {destination} and would see records that nobody wrote",
                in_prose(group)
            );
            let remedy = "stop its consumers until the topic is MIRRORING";
            Some(Reason::new(Code::GroupOnStandby, facts).with_remedy(remedy))
        }
    }
}

fn is_filling(partition: &Partition) -> bool {
    partition.state().lead_in().is_some() || partition.fill_stage() == FillStage::Filling
}

/// Sends one lookup at a time.
#[derive(Debug, Default)]
pub(super) struct Audiences {
    is_reading: bool,
}

impl Audiences {
    pub(super) fn read(&mut self, cx: &Context, effects: &mut Effects) {
        if std::mem::replace(&mut self.is_reading, true) {
            return;
        }

        let TimedCluster { cluster, timeout } = cx.destination();
        effects.send(async move {
            let mut acls = None;
            if let Ok(connection) = cluster.any(Lane::Control).await {
                acls = describe_acls(&connection, timeout).await.ok();
            }

            // A group that truemirror may not describe shows no topic. It belongs to another team,
            // and must not hold up every fill on a shared cluster.
            let groups = active_groups(&cluster, &|_| true, timeout).await;
            let subscribers = groups.map(|groups| {
                let mut subscribers = BTreeMap::new();
                for (name, group) in groups {
                    let topics = group.subscribed.into_iter().chain(group.assigned);
                    subscribers.extend(topics.map(|topic| (topic, Arc::clone(&name))));
                }
                subscribers
            });
            Response::Audience {
                acls: ClusterAcls::new(acls.unwrap_or_default()),
                subscribers,
            }
        });
    }

    pub(super) fn responded(
        &mut self,
        acls: &ClusterAcls,
        subscribers: &Result<Readers, ReadersError>,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        self.is_reading = false;

        let own_principal = cx.parts.destination.tools().own_principal();
        let other_principal = cx.parts.source.tools().own_principal();
        let exemptions = Exemptions {
            identity: Identity {
                state_topic: cx.parts.states.configured_topic(),
                principal: own_principal.as_deref(),
                is_superuser: false,
            },
            other_principal: other_principal.as_deref(),
            is_standby_reader: &|_| false,
        };

        let watched = partitions
            .sorted()
            .filter(|partition| partition.audience.is_some());
        let keys: Vec<_> = watched.map(Partition::key).collect();
        partitions.each(&keys, |partition| {
            let topic = Arc::clone(&partition.name().topic);
            let is_over = !is_filling(partition);
            let slot = &mut partition.audience;
            slot.take_if(|_| is_over);

            if let Some(watch) = slot {
                let are_denied = are_readers_denied(acls, &topic, exemptions);
                let audience = watch.next(are_denied, subscribers, &topic);
                watch.last = Some((audience, Instant::now()));
                effects.schedule(partition.key(), PartitionAction::Append);
            }
        });
    }
}
