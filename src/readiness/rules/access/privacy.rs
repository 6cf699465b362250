//! The readiness rule for copies that are easier to read than their originals.
//! `domain::access::privacy` decides that.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::access::authorizer::Decision;
use truemirror_domain::access::privacy::{AccessControl, AccessFacts, Privacy};
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;

use super::old_fences::recorded_fences;
use crate::facts::mirror::MirrorFacts;
use crate::rules::topics::TopicSurvey;
use crate::rules::topics::causes::UnreadyCause;
use crate::rules::words::{for_command, in_words};
use crate::verdict::{Finding, Severity};

/// Counts the ACLs that truemirror is going to create as present. A cluster whose ACLs are unknown
/// has a finding of its own.
pub(crate) fn exposure_findings(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> Vec<Finding> {
    let shares_settings = facts.is_local || facts.setup.fences_standby.is_some();
    let clusters =
        access_control(facts, Side::Source).zip(access_control(facts, Side::Destination));
    let Some((source, mut destination)) = clusters.filter(|_| shares_settings) else {
        return Vec::new();
    };

    let waived = &facts.setup.mirror.acls.public_topics;
    let prefix = &facts.setup.mirror.topics.filter.prefix;
    let refused = survey.topics_with(|cause| {
        matches!(cause, UnreadyCause::Unprepared(Some(code)) | UnreadyCause::Failed(Some(code))
            if code == Code::CopyExposed.name())
    });

    let mut exposed: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for topic in &survey.moving {
        if waived.matches(prefix.at_source(topic)) {
            continue;
        }

        let is_absent = facts.destination.lacks_topic(topic);
        let protection = Privacy::of_copy(&source, &destination, topic).protection(is_absent);
        destination.add(protection.rules());
        if let Some(exposure) = Privacy::of_copy(&source, &destination, topic).exposure() {
            exposed
                .entry((is_absent || refused.contains(topic), exposure))
                .or_default()
                .push(Arc::clone(topic));
        }
    }

    let findings = exposed.into_iter().map(|((is_new, exposure), topics)| {
        let originals = for_command(&topics)
            .iter()
            .map(|topic| prefix.at_source(topic));
        let waiver = waived.list_with_names(originals);
        let (fact, remedy) = exposure.in_words(facts.names(), &in_words(&topics), &waiver);

        let (severity, text) = if is_new {
            (
                Severity::Blocker,
                format!("mirroring does not start: {fact}"),
            )
        } else {
            (Severity::ActionNeeded, fact)
        };
        Finding::new(severity, Code::CopyExposed, text, remedy).about(topics)
    });
    findings.collect()
}

fn access_control(facts: &MirrorFacts<'_>, side: Side) -> Option<AccessControl> {
    let cluster = facts.cluster(side);
    let fences = recorded_fences(facts.states_on(side), facts.states_on(side.other()));
    let acls = cluster
        .access
        .require()
        .map(|access| Some(access?.acls.as_ref()? - &fences));

    let mut is_closed = false;
    if let Ok(Some(_)) = acls {
        is_closed = facts.details.authorizers[side].value()?.without_acl == Decision::Denied;
    }
    let control = AccessControl::new(AccessFacts {
        acls: acls.as_ref().map(Option::as_ref),
        has_iam: cluster.tools.has_iam(),
        is_closed,
        state_topic: &facts.setup.state_topic,
        principal: cluster.tools.own_principal().as_deref(),
    });
    control.ok()
}
