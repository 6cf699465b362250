//! The ACLs that `run` would create and remove. Must not choose them: `domain::job_steps` does.

use std::collections::BTreeSet;

use truemirror_coordinator::Pairing;
use truemirror_domain::access::acls::{AclChanges, AclRule};
use truemirror_domain::job_steps::{AclFacts, acl_step};
use truemirror_domain::side::BySide;
use truemirror_domain::topics::write_fence::is_denial;

use super::rows::{Action, Row};
use crate::survey::MirrorClusters;

const WHAT: &str = "acl";

/// One row for each ACL to create or remove.
pub(super) async fn rows(clusters: &MirrorClusters<'_>, pairing: Option<&Pairing>) -> Vec<Row> {
    // Without a filter `run` also leaves the ACLs alone that it copied before.
    if clusters.mirror.acls.filter.is_empty() {
        return Vec::new();
    }

    let (source, destination) = tokio::join!(clusters.source.acls(), clusters.destination.acls());
    let note = |action, remark: &str| vec![clusters.note(WHAT, action, remark)];
    let changes = match (source, destination) {
        (Ok(Some(source)), Ok(Some(destination))) => changes(
            clusters,
            pairing,
            &BySide {
                source,
                destination,
            },
        ),
        (Ok(None), _) => {
            return note(
                Action::Leave,
                &format!("{} has no authorizer", clusters.source.name()),
            );
        }
        (_, Ok(None)) => {
            return note(
                Action::Leave,
                &format!("{} has no authorizer", clusters.destination.name()),
            );
        }
        (Err(error), _) => {
            return vec![clusters.unknown_at(clusters.source, WHAT, &error)];
        }
        (_, Err(error)) => {
            return vec![clusters.unknown_at(clusters.destination, WHAT, &error)];
        }
    };

    let row = |action| move |rule: &AclRule| clusters.row(WHAT, rule.to_string(), action);
    let created = changes.create.iter().map(row(Action::Create));
    let removed = changes.remove.iter().map(row(Action::Remove));
    created.chain(removed).collect()
}

fn changes(
    clusters: &MirrorClusters<'_>,
    pairing: Option<&Pairing>,
    rules: &BySide<BTreeSet<AclRule>>,
) -> AclChanges {
    let mirror = clusters.mirror.name.as_str().into();
    let source_states = clusters.upstream.model();
    let returning = source_states.map(|states| states.acls_from(&clusters.destination.cluster));
    let claims = clusters.states.acl_claims(&mirror);

    let facts = AclFacts {
        acls: rules,
        recorded: clusters.states.copied_acls(&mirror),
        returning: returning.unwrap_or_default(),
        claims: &claims,
        active_topics: clusters
            .states
            .active_topics(&mirror, &clusters.mirror.topics.filter.prefix),
        paired: pairing.and_then(Pairing::acls),
    };
    let mut changes = acl_step(facts, |rule| clusters.mirror.acls.filter.matches(rule));

    // Write fences are not copied, and an ACL that another mirror claims is not removed.
    if changes.create.iter().any(is_denial) {
        changes.create = &changes.create - &clusters.states.fence_rules(source_states);
    }
    changes.remove.retain(|rule| !claims.has(rule));
    changes
}
