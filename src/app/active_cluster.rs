//! Serves `/api/v1/active`, which tells clients and load balancers which cluster of a pair is
//! active. It works from this process's view of the state topics of both clusters, and never waits
//! for the other cluster, which may be down.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::timeout;
use truemirror_coordinator::Pairing;
use truemirror_domain::failback::active::{Answer, SiteFacts, Unknown};
use truemirror_domain::failback::planner::{Plan, plan};
use truemirror_domain::failback::polls::Poll;
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::switch::SwitchStep;
use truemirror_domain::topics::read_only::rule;
use truemirror_http::ActiveSource;
use truemirror_readiness::active::ActiveReport;
use truemirror_sync::access::denials::Denials;
use truemirror_sync::jobs::context::MirrorContext;

use super::view::View;

const ACL_TIMEOUT: Duration = Duration::from_secs(1);

type Topics = BTreeSet<Arc<str>>;

pub(crate) fn source(view: View) -> ActiveSource {
    Arc::new(move |poll| {
        let view = view.clone();
        let json = async move {
            let report = report(&view, poll).await;
            serde_json::to_vec(&report).unwrap_or_default()
        };
        json.boxed()
    })
}

async fn report(view: &View, poll: Poll) -> ActiveReport {
    let topic = poll.topic.as_deref();
    let mirrors = view.mirrors();
    let mut pairs = mirrors.iter().filter_map(|mirror| {
        let pairing = view.states.pairing(&mirror.configured.name)?;
        let has_topic = topic.is_none_or(|topic| pairing.selects(topic));
        has_topic.then_some((mirror, pairing))
    });

    match (pairs.next(), pairs.next()) {
        (None, _) => ActiveReport::unknown("no pair of this process selects such a topic"),
        (Some(_), Some(_)) => {
            ActiveReport::unknown("this process has several pairs; ask for a topic of one of them")
        }
        (Some((_, pairing)), None) if !pairing.are_clusters_named => ActiveReport::unknown(
            "a cluster has no name; set destination.name and mirror.source.name",
        ),
        (Some(_), None) if !view.states.model().is_loaded() => {
            ActiveReport::unknown("this process is still reading its state topic")
        }
        (Some((mirror, pairing)), None) => {
            let answer = answer(&mirror.context, &pairing, view.started_ms, topic).await;
            mirror.followers.record(poll, &answer);

            let cluster_names = BySide {
                source: pairing.names.source.as_str(),
                destination: pairing.names.destination.as_str(),
            };
            ActiveReport::new(answer, cluster_names)
        }
    }
}

pub(crate) async fn answer(
    context: &MirrorContext,
    pairing: &Pairing,
    started_ms: i64,
    topic: Option<&str>,
) -> Result<Answer<Side>, Unknown> {
    let names = &pairing.names;
    let snapshot = pairing.snapshot();
    let plan = plan(&snapshot);

    let their_states = pairing.records().there;
    let their_read_fences = their_states.map(|states| states.read_fences(&names.pair));
    let fenced_there = Topics::from_iter(their_read_fences.unwrap_or_default().into_keys());

    let mut fenced_here = left_fences(context, pairing, &plan).await;
    fenced_here.extend(pairing.states().read_fences(&names.mirror).into_keys());

    let facts = SiteFacts {
        snapshot: &snapshot,
        plan: &plan,
        started_ms,
        now_ms: (context.wall_clock_ms)(),
        switching: &switching(context),
        fenced: BySide {
            source: &fenced_there,
            destination: &fenced_here,
        },
    };
    facts.answer(topic)
}

fn switching(context: &MirrorContext) -> Topics {
    let switch = context.states.model().switch(&context.mirror);
    switch
        .filter(|switch| SwitchStep::Check < switch.step && switch.step < SwitchStep::Stop)
        .map(|switch| switch.topics.iter().cloned().collect())
        .unwrap_or_default()
}

/// Returns the topics that are active on this cluster but may still have a write fence, which the
/// other site added during its last switch. A failover removes these ACLs but cannot update the
/// other site's state topic. That topic may thus list fences that are gone, so the ACLs themselves
/// have to be checked.
async fn left_fences(context: &MirrorContext, pairing: &Pairing, plan: &Plan) -> Topics {
    let their_states = pairing.records().there;
    let mut topics = Topics::from_iter(pairing.their_fences().into_keys());
    topics.retain(|topic| {
        let theirs = their_states.and_then(|states| states.topic(&pairing.names.pair, topic));
        plan.direction_of(topic) == Direction::Destination
            && theirs.is_some_and(|record| !record.is_unfinished())
    });
    if topics.is_empty() {
        return topics;
    }

    let denials = Denials {
        cluster: &context.destination,
        timeout: ACL_TIMEOUT,
    };
    if let Ok(Ok(existing)) = timeout(ACL_TIMEOUT, denials.existing()).await {
        topics.retain(|topic| existing.contains(&rule(topic)));
    }
    topics
}
