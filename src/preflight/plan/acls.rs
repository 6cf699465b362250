//! The ACLs that `run` would create and remove. Must not choose them: `domain::access::acls` does.

use truemirror_coordinator::Pairing;
use truemirror_domain::access::acls::{AclChanges, AclRule};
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
    let owned = pair.states.copied_acls(&pair.mirror.name.as_str().into());
    let (source, destination) = tokio::join!(pair.source.acls(), pair.destination.acls());
    let note = |action, remark: &str| vec![pair.note(WHAT, action, remark)];
    match (source, destination) {
        (Ok(Some(source)), Ok(Some(destination))) => {
            let there = pair.upstream.model();
            let returning = there
                .map(|there| there.acls_from(&pair.destination.cluster))
                .unwrap_or_default();
            let is_meant =
                |rule: &AclRule| pair.mirror.acls.filter.matches(rule) && !returning.contains(rule);
            let mut changes = match pairing.and_then(Pairing::acls) {
                Some(paired) => paired.changes(&source, &destination, &owned, is_meant),
                None => AclChanges::between(&source, &destination, &owned, is_meant),
            };
            if changes.create.iter().any(is_denial) {
                changes.create = &changes.create - &pair.states.fence_rules(there);
            }
            let claims = pair.states.acl_claims(&pair.mirror.name.as_str().into());
            changes.remove.retain(|rule| !claims.has(rule));
            let row = |action| move |rule: &AclRule| pair.row(WHAT, rule.to_string(), action);
            let created = changes.create.iter().map(row(Action::Create));
            let removed = changes.remove.iter().map(row(Action::Remove));
            created.chain(removed).collect()
        }
        (Ok(None), _) => note(Action::Leave, "the source has no authorizer"),
        (_, Ok(None)) => note(Action::Leave, "the destination has no authorizer"),
        (Err(error), _) => note(Action::Unknown, &format!("the source: {error}")),
        (_, Err(error)) => note(Action::Unknown, &format!("the destination: {error}")),
    }
}
