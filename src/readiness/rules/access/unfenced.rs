//! The readiness rule for mirrored topics that applications can still write to on the standby.
//! It explains why the write fence is missing.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::access::acls::Operation;
use truemirror_domain::access::authorizer::Decision;
use truemirror_domain::failback::planner::NoStandby;
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::topics::write_fence::NO_FENCE;
use truemirror_domain::topics::write_fence::{ClusterAcls, Identity, NAME_PRINCIPALS, denial};

use crate::facts::mirror::MirrorFacts;
use crate::rules::topics::TopicSurvey;
use crate::rules::words::in_words;
use crate::verdict::{Finding, Severity};

/// In the order of their findings.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MissingFenceCause {
    /// An ACL allows all users to write, or the ACLs do not distinguish truemirror from the
    /// producers.
    UnnamedWriters,
    /// The topic has no ACL, on a cluster that may then allow everybody to write.
    NoAcl,
    /// No switch or failover has made the destination the standby for this topic, so a fence could
    /// lock out an application that belongs there.
    NoCommand,
    /// truemirror may not create ACLs.
    NoPermission,
    /// Nothing prevents the fence, but truemirror has not created it yet.
    NotApplied,
}

pub(crate) fn unfenced_findings(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> Vec<Finding> {
    if facts.measured.is_for_check
        && let Some(blocker) = unfenceable(facts, survey)
    {
        return vec![blocker];
    }

    let shares_policy = facts.is_local || facts.setup.fences_standby.is_some();
    let rules = facts.destination.acls();
    let Some(rules) = rules.filter(|_| shares_policy && facts.setup.mirror.policy.fence_standby)
    else {
        return Vec::new();
    };

    let acls = ClusterAcls::new(rules.clone());
    let mut by_cause = BTreeMap::<_, Vec<_>>::new();
    for topic in survey.mirrored() {
        if let Some(cause) = missing_fence_cause(facts, &acls, topic) {
            by_cause.entry(cause).or_default().push(Arc::clone(topic));
        }
    }

    by_cause
        .into_iter()
        .map(|(cause, topics)| finding(facts, cause, &topics))
        .collect()
}

/// The blocker if mirroring needs a fence that truemirror may not manage: its own, or one that a
/// switch has left on the destination. A running process reports that as the reason why a topic
/// does not start.
fn unfenceable(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> Option<Finding> {
    let tools = &facts.destination.tools;
    let lacks_alter = match &facts.destination.access {
        Seen::Is(access) => access.lacks_alter,
        Seen::Unknown(Unread::Blocked(_)) => !tools.has_iam(),
        Seen::Unknown(_) | Seen::Absent => false,
    };
    if !facts.is_local || !lacks_alter {
        return None;
    }

    let grant = tools.remedy(&["Alter"], &["--cluster"]);
    let is_fenced = |topic| facts.ask_earlier(|earlier| earlier.has_write_fence(topic));
    let (duty, remedy) = if survey.moving.iter().any(is_fenced) {
        ("take over the write fence of a switch on", grant)
    } else if facts.setup.mirror.policy.fence_standby {
        (
            "keep producers from writing to",
            format!("{NO_FENCE}, or {grant}"),
        )
    } else {
        return None;
    };

    let text = format!(
        "Alter on the cluster is missing, so truemirror cannot {duty} {}",
        tools.name()
    );
    Some(Finding::new(Severity::Blocker, Code::NotFenced, text, remedy).granted_by(tools))
}

fn missing_fence_cause(
    facts: &MirrorFacts<'_>,
    acls: &ClusterAcls,
    topic: &Arc<str>,
) -> Option<MissingFenceCause> {
    if acls.has_fence(topic) {
        return None;
    }

    let settings = facts.details.authorizers.destination.value();
    let is_closed = settings.is_some_and(|settings| settings.without_acl == Decision::Denied);
    if !is_closed && acls.on_topic(topic).is_empty() {
        return Some(MissingFenceCause::NoAcl);
    }

    let own_principal = facts.destination.tools.own_principal();
    let identity = Identity {
        state_topic: &facts.setup.state_topic,
        principal: own_principal.as_deref(),
        is_superuser: false,
    };
    let writers = acls.applications(topic, Operation::Write, identity);
    if writers.has_unnamed {
        return Some(MissingFenceCause::UnnamedWriters);
    }

    let on_topic = acls.on_topic(topic);
    let is_denied = |principal| on_topic.contains(&&denial(topic, principal));
    let planned = facts.plan.and_then(|plan| plan.topics.get(topic));
    match planned.map(|planned| planned.fence) {
        _ if writers.named.iter().all(is_denied) => None,
        Some(Err(NoStandby::NoCommand)) => Some(MissingFenceCause::NoCommand),
        _ if facts.destination.access.value()?.lacks_alter => Some(MissingFenceCause::NoPermission),
        _ => Some(MissingFenceCause::NotApplied),
    }
}

fn finding(facts: &MirrorFacts<'_>, missing: MissingFenceCause, topics: &[Arc<str>]) -> Finding {
    let destination = facts.destination.name();
    let text = |cause| {
        let topics = in_words(topics);
        format!("{destination} has no write fence for {topics}\n{cause}")
    };

    let (cause, remedy) = match missing {
        MissingFenceCause::NoPermission => {
            let text = text("truemirror lacks Alter on the cluster".to_owned());
            let grant = facts.destination.tools.remedy(&["Alter"], &["--cluster"]);
            let remedy = format!("{NO_FENCE}, or {grant}");
            return Finding::new(Severity::ActionNeeded, Code::NotFenced, text, remedy)
                .about(topics);
        }
        MissingFenceCause::UnnamedWriters => (
            "the ACLs do not distinguish the producers from truemirror".to_owned(),
            NAME_PRINCIPALS,
        ),
        MissingFenceCause::NoAcl => (
            "with allow.everyone.if.no.acl.found=true, everyone can write to a topic without ACLs"
                .to_owned(),
            "grant access to the topic's clients and to truemirror",
        ),
        MissingFenceCause::NoCommand => (
            format!(
                "applications may be using other topics on {destination}, and no switch or \
                 failover says where these belong"
            ),
            "make sure that no producer writes there until all topics are active on one cluster",
        ),
        MissingFenceCause::NotApplied => (
            "truemirror has not created the deny ACLs yet".to_owned(),
            "wait a minute. If this persists, find the cause with: truemirror check",
        ),
    };

    Finding::new(Severity::Note, Code::NotFenced, text(cause), remedy).about(topics)
}
