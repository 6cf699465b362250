//! Finds the Deny ACLs that keep truemirror itself from accessing a topic. No grant can override
//! them, so the remedy of a readiness finding must tell the operator to remove them first.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::access::acls::{Operation, Permission, ResourceType};
use truemirror_domain::access::authorizer::{Acls, EVERYBODY, denies};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::side::Side;
use truemirror_domain::topics::read_only;

use crate::facts::mirror::MirrorFacts;
use crate::rules::words::{for_command, rest_notice};
use crate::verdict::Finding;

/// If Deny ACLs can be the cause of a failure with this `reason`, prepends the command that removes
/// them to the finding's remedy.
pub(crate) fn with_deny_acls(
    facts: &MirrorFacts<'_>,
    finding: Finding,
    reason: &Reason,
    topics: &[Arc<str>],
) -> Finding {
    use Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};

    let (side, operations): (_, &[_]) = match reason.code() {
        Some(Code::FetchRefused) => (Side::Source, &[Read, Describe]),
        Some(Code::BatchRefused) => (Side::Destination, &[Write, Describe]),
        Some(Code::TopicRequestRefused | Code::ConfigsNotHeld) => (
            Side::Destination,
            &[
                Create,
                Read,
                Delete,
                Describe,
                Alter,
                AlterConfigs,
                DescribeConfigs,
            ],
        ),
        _ => return finding,
    };

    match deny_remedy(facts, side, operations, topics) {
        Some(removal) => Finding {
            remedy: format!("{removal}\n{}", finding.remedy),
            ..finding
        },
        None => finding,
    }
}

/// Returns the advice to remove the ACLs that deny truemirror one of these operations on `topics`;
/// `None` if it sees no such ACL.
pub(crate) fn deny_remedy(
    facts: &MirrorFacts<'_>,
    side: Side,
    operations: &[Operation],
    topics: &[Arc<str>],
) -> Option<String> {
    let cluster = facts.cluster(side);
    let rules = cluster.acls()?;
    let denials = Acls::new(
        rules
            .iter()
            .filter(|rule| rule.permission == Permission::Deny),
    );
    let own_principal = cluster.tools.own_principal();

    let mut causes = BTreeSet::new();
    for topic in for_command(topics) {
        // truemirror may have denied Write to all users itself, to keep the topic read-only. It
        // does so only where it is a superuser, so that ACL cannot be the cause.
        let is_read_only = facts
            .states
            .topic(facts.mirror, topic)
            .is_some_and(|record| record.write_denied);

        causes.extend(
            denials
                .on(ResourceType::Topic, topic)
                .into_iter()
                .filter(|rule| {
                    let applies = &*rule.principal == EVERYBODY
                        || own_principal.as_deref() == Some(&*rule.principal);
                    applies
                        && operations.iter().any(|operation| denies(rule, *operation))
                        && !(is_read_only && **rule == read_only::rule(topic))
                }),
        );
    }

    (!causes.is_empty()).then(|| {
        format!(
            "a deny ACL on {} applies to truemirror, and overrides every grant. Remove it: {}{}",
            cluster.name(),
            cluster.tools.remove_acls(causes).join("; "),
            rest_notice(topics.len())
        )
    })
}
