//! The ACLs that `run` would create and remove. Must not choose them: `domain::access::acls` does.

use std::collections::BTreeSet;

use truemirror_coordinator::Pairing;
use truemirror_domain::access::acls::{AclChanges, AclRule};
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
    let owned = pair.states.copied_acls(&mirror);

    // An ACL that the source has got from the destination does not go back.
    let source_states = pair.upstream.model();
    let from_destination = source_states
        .map(|states| states.acls_from(&pair.destination.cluster))
        .unwrap_or_default();
    let is_selected =
        |rule: &AclRule| pair.mirror.acls.filter.matches(rule) && !from_destination.contains(rule);
    let mut changes = match pairing.and_then(Pairing::acls) {
        Some(paired) => paired.changes(&rules.source, &rules.destination, &owned, is_selected),
        None => AclChanges::between(&rules.source, &rules.destination, &owned, is_selected),
    };

    // Write fences are not copied, and an ACL that another mirror claims is not removed.
    if changes.create.iter().any(is_denial) {
        changes.create = &changes.create - &pair.states.fence_rules(source_states);
    }
    let claims = pair.states.acl_claims(&mirror);
    changes.remove.retain(|rule| !claims.has(rule));
    changes
}
