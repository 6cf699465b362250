//! The ACLs that `run` would create and remove. Must not choose them: `domain::job_steps` does.

use std::collections::BTreeSet;

use truemirror_coordinator::Pairing;
use truemirror_domain::access::acls::{AclChanges, AclRule};
use truemirror_domain::job_steps::{AclFacts, acl_step};
use truemirror_domain::side::BySide;
use truemirror_domain::topics::write_fence::is_denial;

use super::rows::{Action, Row};
use crate::survey::Pair;

const WHAT: &str = "acl";

/// One row for each ACL to create or remove.
pub(super) async fn rows(pair: &Pair<'_>, pairing: Option<&Pairing>) -> Vec<Row> {
    // Without a filter `run` also leaves the ACLs alone that it copied before.
    if pair.mirror.acls.filter.is_empty() {
        return Vec::new();
    }

    let (source, destination) = tokio::join!(pair.source.acls(), pair.destination.acls());
    let note = |action, remark: &str| vec![pair.note(WHAT, action, remark)];
    let changes = match (source, destination) {
        (Ok(Some(source)), Ok(Some(destination))) => changes(
            pair,
            pairing,
            &BySide {
                source,
                destination,
            },
        ),
        (Ok(None), _) => {
            return note(
                Action::Leave,
                &format!("{} has no authorizer", pair.source.name()),
            );
        }
        (_, Ok(None)) => {
            return note(
                Action::Leave,
                &format!("{} has no authorizer", pair.destination.name()),
            );
        }
        (Err(error), _) => {
            return vec![pair.unknown_at(pair.source, WHAT, &error)];
        }
        (_, Err(error)) => {
            return vec![pair.unknown_at(pair.destination, WHAT, &error)];
        }
    };

    let row = |action| move |rule: &AclRule| pair.row(WHAT, rule.to_string(), action);
    let created = changes.create.iter().map(row(Action::Create));
    let removed = changes.remove.iter().map(row(Action::Remove));
    created.chain(removed).collect()
}

fn changes(
    pair: &Pair<'_>,
    pairing: Option<&Pairing>,
    rules: &BySide<BTreeSet<AclRule>>,
) -> AclChanges {
    let mirror = pair.mirror.name.as_str().into();
    let source_states = pair.upstream.model();
    let returning = source_states.map(|states| states.acls_from(&pair.destination.cluster));
    let claims = pair.states.acl_claims(&mirror);

    let facts = AclFacts {
        acls: rules,
        recorded: pair.states.copied_acls(&mirror),
        returning: returning.unwrap_or_default(),
        claims: &claims,
        active_topics: pair
            .states
            .active_topics(&mirror, &pair.mirror.topics.filter.prefix),
        paired: pairing.and_then(Pairing::acls),
    };
    let mut changes = acl_step(facts, |rule| pair.mirror.acls.filter.matches(rule));

    // Write fences are not copied, and an ACL that another mirror claims is not removed.
    if changes.create.iter().any(is_denial) {
        changes.create = &changes.create - &pair.states.fence_rules(source_states);
    }
    changes.remove.retain(|rule| !claims.has(rule));
    changes
}
