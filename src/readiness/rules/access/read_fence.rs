//! The readiness rule for the read fence of `shared_address`. It reports the topics without that
//! fence, whose consumers would stay behind after a switch.

use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::topics::read_fence::{Exemptions, consumers, read_denial};
use truemirror_domain::topics::write_fence::{ClusterAcls, Identity, NAME_PRINCIPALS};

use crate::facts::mirror::MirrorFacts;
use crate::rules::topics::TopicSurvey;
use crate::rules::words::in_words;
use crate::verdict::{Finding, Severity};

pub(crate) fn read_fence_findings(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> Vec<Finding> {
    let policy = &facts.setup.mirror.policy;
    let shares_policy = facts.is_local || facts.setup.fences_standby.is_some();
    let topics = Vec::from_iter(survey.mirrored().into_iter().cloned());
    let Some(access) = facts.destination.access.value() else {
        return Vec::new();
    };
    if !policy.shared_address || !shares_policy || topics.is_empty() {
        return Vec::new();
    }

    let Some(rules) = &access.acls else {
        let remedy = "set authorizer.class.name on its brokers, or restart all clients after each \
                      switch";
        return vec![finding(facts, &topics, "it has no authorizer", remedy)];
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
    for topic in topics {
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
