//! The readiness rules for `shared_address`. They report the topics without a read fence, whose
//! consumers would stay behind after a switch, and tell `check` what else keeps clients from
//! following a move.

use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::topics::read_fence::{Exemptions, consumers, read_denial};
use truemirror_domain::topics::write_fence::{ClusterAcls, Identity, NAME_PRINCIPALS};
use truemirror_kafka::admin::replication::replication_factor_of;

use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::topics::TopicSurvey;
use crate::rules::words::in_words;
use crate::verdict::{Finding, Severity};

pub(crate) fn read_fence_findings(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> Vec<Finding> {
    let policy = &facts.setup.mirror.policy;
    let shares_policy = facts.is_local || facts.setup.fences_standby.is_some();
    let moving = Vec::from_iter(survey.moving.iter().cloned());
    if !policy.shared_address || !shares_policy || moving.is_empty() {
        return Vec::new();
    }

    let restart = "restart all clients after each switch";
    if facts.destination.tools.has_iam() && facts.measured.is_for_check {
        let cause = "ACLs do not apply to its IAM clients";
        return vec![finding(facts, &moving, cause, restart)];
    }
    let Some(access) = facts.destination.access.value() else {
        return Vec::new();
    };
    let Some(rules) = &access.acls else {
        let remedy = format!("set authorizer.class.name on its brokers, or {restart}");
        return vec![finding(facts, &moving, "it has no authorizer", &remedy)];
    };

    let acls = ClusterAcls::new(rules.clone());
    let own_principal = facts.destination.tools.own_principal();
    let other_principal = facts.source.tools.own_principal();
    let exemptions = Exemptions {
        identity: Identity {
            state_topic: &facts.setup.state_topic,
            principal: own_principal.as_deref(),
            is_superuser: false,
        },
        other_principal: other_principal.as_deref(),
        is_standby_reader: &|principal| policy.standby_readers.matches_principal(principal),
    };

    let mut with_unnamed = Vec::new();
    let mut with_undenied = Vec::new();
    for topic in survey.mirrored().into_iter().cloned() {
        let readers = consumers(&acls, &topic, exemptions);
        let is_denied = |principal| rules.contains(&read_denial(&topic, principal));
        if readers.has_unnamed {
            with_unnamed.push(topic);
        } else if !readers.named.iter().all(is_denied) {
            with_undenied.push(topic);
        }
    }

    let mut findings = Vec::new();
    if !with_unnamed.is_empty() {
        let cause = "the ACLs do not distinguish the consumers from truemirror";
        findings.push(finding(facts, &with_unnamed, cause, NAME_PRINCIPALS));
    }
    if !with_undenied.is_empty() {
        findings.push(missing_denials(facts, &with_undenied));
    }
    findings
}

/// The settings and topics with which running clients cannot follow a move.
pub(crate) fn setup_findings(facts: &MirrorFacts<'_>, moving: &TopicNames) -> Vec<Finding> {
    let policy = &facts.setup.mirror.policy;
    let mut findings = Vec::new();
    if !policy.shared_address || !facts.is_local || !facts.measured.is_for_check {
        return findings;
    }

    let mut add = |text: &str, remedy| {
        findings.push(Finding::new(Severity::Note, Code::NoFollower, text, remedy));
    };
    if !facts.setup.names_both_clusters {
        add(
            "a cluster has no name, so /api/v1/active cannot name the active cluster",
            "set destination.name and mirror.source.name, with the same names at both sites",
        );
    }
    if !policy.fence_standby {
        let text = "mirror.policy.fence_standby is false, so producers may stay on the standby";
        add(text, "remove that key");
    }

    // A failover raises the leader epochs through elections, which need a second replica.
    let mut unreplicated = Vec::from_iter(moving.iter().cloned());
    unreplicated.retain(|topic| has_one_replica(facts, topic) == Some(true));
    if !unreplicated.is_empty() {
        let text = format!(
            "{} has one replica of {}, so a failover cannot raise the leader epochs, and running \
             consumers may skip records",
            facts.destination.name(),
            in_words(&unreplicated)
        );
        add(
            &text,
            "add a replica, or restart the consumers after a failover",
        );
    }
    findings
}

/// True if the copy has one replica, or would get one.
fn has_one_replica(facts: &MirrorFacts<'_>, topic: &str) -> Option<bool> {
    if let Some(copy) = facts.destination.listed_topic(topic) {
        return Some(replication_factor_of(copy) == 1);
    }

    let configured = facts.setup.mirror.topics.replication_factor;
    let original = replication_factor_of(facts.source.listed_topic(topic)?);
    let defaults = facts.details.broker_configs.destination.value();
    let default = defaults.and_then(|configs| configs.get("default.replication.factor"));
    let inherits_one = original == 1 && default.is_some_and(|factor| &**factor == "1");
    let has_one_broker = facts.destination.metadata()?.brokers.len() == 1;
    Some(has_one_broker || configured == 1 || (configured < 0 && inherits_one))
}

fn missing_denials(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> Finding {
    let cause = "truemirror has not created the deny ACLs yet";
    let remedy = "make sure that truemirror runs at both sites. If this persists, restart the \
                  consumers, and find the cause with: truemirror check";
    finding(facts, topics, cause, remedy)
}

fn finding(facts: &MirrorFacts<'_>, topics: &[Arc<str>], cause: &str, remedy: &str) -> Finding {
    let text = format!(
        "{} has no read fence for {}, so consumers can stay on the standby\n{cause}",
        facts.destination.name(),
        in_words(topics)
    );
    Finding::new(Severity::ActionNeeded, Code::NotFenced, text, remedy).about(topics)
}
