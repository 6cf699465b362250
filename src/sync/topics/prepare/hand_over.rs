//! When applications were switched away from the destination, it may have been left with a write
//! fence that denies Write to all users. Before mirroring starts, this file takes it over, so that
//! truemirror can write while clients still cannot. `domain::topics::write_fence` decides which
//! principals to deny.
//!
//! If truemirror is a superuser, the ACL does not affect it, so it keeps the ACL as its own.
//! Otherwise it replaces the ACL with deny ACLs for the named producers. These take effect first,
//! so the topic is never unprotected. They are removed when mirroring of the topic stops.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};
use truemirror_domain::access::acls::{AclRule, Operation};
use truemirror_domain::access::authorizer::EVERYBODY;
use truemirror_domain::shard::FenceChange;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::read_only::topic_of;
use truemirror_domain::topics::write_fence::{
    ClusterAcls, Identity, NAME_PRINCIPALS, denial, is_taking_over, may_take_over,
};

use crate::access::acl_error::AclError;
use crate::jobs::polls::{PAUSES, Polls};
use crate::topics::context::Context;
use crate::topics::step_error::StepError;

/// How long other processes wait for the process that coordinates the mirror to take over a fence.
/// After that, the step is retried.
const DEADLINE: Duration = Duration::from_secs(30);

type Records = BTreeMap<Arc<str>, TopicValue>;

fn is_fenced(context: &Context, topic: &Arc<str>) -> bool {
    context.ask_earlier(|both| both.has_write_fence(topic))
}

/// Takes over the fence of this topic, if it has one. The same requests take over the fences of all
/// other topics that the mirror has started on.
pub(crate) async fn take_over(context: &Context, topic: &Arc<str>) -> Result<(), StepError> {
    if !is_fenced(context, topic) {
        return Ok(());
    }

    let states = &context.states;
    let mirror = &context.mirror;
    let begun = states.begin_topic(Arc::clone(mirror), Arc::clone(topic));
    begun.await?;

    let _lock = context.fences.exclusive_lock().await;
    let mut new = Vec::new();
    let mut unfinished = Records::new();
    let mut is_stopped = false;
    let (_, records) = states.records_here(mirror).await?;
    for (name, record) in records {
        let fence = context.ask_earlier(|both| both.fence_to_take(&name, &record));
        if !may_take_over(&record) {
            is_stopped |= name == *topic;
        } else if is_taking_over(&record) {
            // An earlier attempt was interrupted.
            unfinished.insert(name, record);
        } else if let Some(id) = fence
            && context.rival(&name).is_none()
        {
            new.push((name, id));
        }
    }

    if is_stopped {
        return Err(StepError::Unreached("the topic is stopped".into()));
    }

    if !new.is_empty() {
        unfinished.extend(record_as_ours(context, topic, new).await?);
    }
    unfinished.retain(|_, record| is_taking_over(record));
    if unfinished.is_empty() {
        return Ok(());
    }
    replace(context, unfinished).await
}

/// Stores in the state topic that these fences now belong to the mirror, with the principals to
/// deny. Returns the topics' new state records.
///
/// A fence cannot be replaced if the ACLs do not identify truemirror's own principal. That is an
/// error for the `requested` topic, and other such topics are skipped.
async fn record_as_ours(
    context: &Context,
    requested: &Arc<str>,
    fences: Vec<(Arc<str>, i64)>,
) -> Result<Records, StepError> {
    let acls = match context.destination_denials().all_acls().await {
        Err(AclError::NoAuthorizer(_)) => ClusterAcls::default(),
        acls => acls?,
    };
    let fenced = fences.iter().find(|(topic, _)| acls.has_fence(topic));
    let adopts = match fenced {
        Some((topic, _)) => context.destination_denials().is_exempt(topic).await?,
        None => false,
    };

    let configured = context.destination.tools().own_principal();
    let identity = Identity {
        state_topic: &context.state_topic,
        principal: configured.as_deref(),
        is_superuser: adopts,
    };
    let states = &context.states;
    let mirror = &context.mirror;
    let acls = acls.with(states.copied_acls_here(mirror).await?);

    let mut changes = Vec::new();
    let mut unprotected = Vec::new();
    for (topic, id) in fences {
        let change = if !acls.has_fence(&topic) {
            // An operator has removed the fence.
            FenceChange::Replace(id, Vec::new())
        } else if adopts {
            FenceChange::Adopt(id)
        } else {
            let writers = acls.applications(&topic, Operation::Write, identity);
            if writers.named.is_empty() && writers.lookalikes.len() > 1 {
                if topic == *requested {
                    return Err(unknown_principal(context, &topic));
                }
                continue;
            }
            if writers.has_unnamed {
                unprotected.push(Arc::clone(&topic));
            }

            // A denial that exists or is synced is not ours, and must outlast the fence.
            let on_topic = acls.on_topic(&topic);
            let mut principals = Vec::from_iter(writers.named);
            principals.retain(|principal| !on_topic.contains(&&denial(&topic, principal)));
            principals.push(EVERYBODY.into());
            FenceChange::Replace(id, principals)
        };
        changes.push((topic, change));
    }

    let records = states.record_fences(mirror, changes).await?;

    if adopts {
        info!(
            %mirror, topics = records.len(),
            "write fence taken over: truemirror is a superuser, so the ACL stays until the topic \
             is stopped"
        );
    }
    if !unprotected.is_empty() {
        warn!(
            %mirror, topics = ?unprotected,
            "truemirror is removing the write fence to mirror into these topics, and the ACLs do \
             not distinguish all producers from it. If a forgotten producer writes there, its \
             partition becomes FAILED. Make truemirror a superuser, or {NAME_PRINCIPALS}"
        );
    }
    Ok(records)
}

fn unknown_principal(context: &Context, topic: &str) -> StepError {
    let tools = context.destination.tools();
    let grant = tools.grant(
        &["Read", "Write", "DescribeConfigs"],
        &["--topic", &context.state_topic],
    );
    StepError::refusal(format!(
        "the write fence for topic {topic} stays, because the ACLs do not distinguish truemirror's \
         principal from other producers. Grant this principal access to the state topic, using the \
         name that the brokers know it by: {grant}"
    ))
}

/// Returns the deny ACLs that a topic's state record lists.
fn rules_of(topic: &Arc<str>, record: &TopicValue) -> Vec<AclRule> {
    let denied = record.write_fences.denied.iter();
    denied.map(|principal| denial(topic, principal)).collect()
}

/// Denies the named writers of these topics, and then removes the ACLs for all users.
async fn replace(context: &Context, topics: Records) -> Result<(), StepError> {
    let (for_all, named): (Vec<AclRule>, Vec<AclRule>) = topics
        .iter()
        .flat_map(|(topic, record)| rules_of(topic, record))
        .partition(|rule| topic_of(rule).is_some());

    let states = &context.states;
    let mirror = &context.mirror;
    let denials = context.destination_denials();
    denials.create(&named).await?;
    denials.wait_until_applied(&named).await?;

    // The wait may have taken long, so check that this process still coordinates the mirror: this
    // read fails otherwise. Every broker denies the named writers by now, so the ACL for all users
    // can be removed.
    states.records_here(mirror).await?;
    denials.remove(&for_all).await?;
    let changes: Vec<_> = topics
        .into_keys()
        .map(|topic| (topic, FenceChange::Replaced))
        .collect();
    states.record_fences(mirror, changes).await?;
    info!(
        %mirror, topics = for_all.len(), acls = named.len(),
        "write fence taken over: ACLs deny Write to the other writers until the topics are stopped"
    );
    Ok(())
}

/// Waits until the process that coordinates the mirror has taken over the fence of this topic, if
/// it has one.
pub(crate) async fn wait_for_take_over(
    context: &Context,
    topic: &Arc<str>,
) -> Result<(), StepError> {
    let mut polls = Polls::new(PAUSES, DEADLINE);
    while is_fenced(context, topic) {
        if !polls.next().await {
            return Err(StepError::Waiting(
                "the process that coordinates the mirror has not taken over the write fence yet"
                    .into(),
            ));
        }
    }
    Ok(())
}
