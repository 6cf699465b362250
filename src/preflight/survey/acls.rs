//! Predicts, for `check` and `plan`, which ACLs the next ACL sync of `run` would create and remove,
//! using `domain::job_steps`. It also finds those that would be the first ACL on a resource, which
//! locks out all other clients if `allow.everyone.if.no.acl.found=true`.

use std::collections::BTreeSet;

use truemirror_coordinator::Pairing;
use truemirror_domain::access::acls::{AclChanges, AclRule};
use truemirror_domain::access::authorizer::Acls;
use truemirror_domain::access::first_acls::first_acls;
use truemirror_domain::access::privacy::Privacy;
use truemirror_domain::job_steps::{AclFacts, acl_step};
use truemirror_domain::side::BySide;
use truemirror_domain::sync_scope::{KnownTopics, Scope, ScopeFacts};
use truemirror_domain::topics::desired::may_be_mirrored;
use truemirror_domain::topics::read_fence::may_be_fence;
use truemirror_kafka::admin::default_access::DefaultAccess;

use super::MirrorClusters;

pub(crate) struct AclPlan {
    pub(crate) changes: AclChanges,
    /// The ACLs that the mirror has synced earlier, but that are outside of its scope now.
    pub(crate) left: BTreeSet<AclRule>,
    /// `None` if no creation would be the first ACL of a resource.
    pub(crate) first: Option<FirstAcls>,
}

pub(crate) struct FirstAcls {
    pub(crate) rules: BTreeSet<AclRule>,
    /// Whether the destination currently allows access to these resources without an ACL.
    pub(crate) access: DefaultAccess,
}

/// Predicts the ACL changes of the next sync. `rules` are all existing ACLs of both clusters.
pub(crate) async fn plan_acls(
    clusters: &MirrorClusters<'_>,
    pairing: Option<&Pairing>,
    rules: &BySide<BTreeSet<AclRule>>,
) -> AclPlan {
    // truemirror's principals, as far as the configuration tells.
    let logins = clusters.sides().map(|side| side.tools.own_principal());
    let scope = scope(clusters, pairing, rules, &logins);
    let mut changes = changes(clusters, pairing, &scope);

    let mirror = clusters.mirror.name.as_str().into();
    let filter = &clusters.mirror.acls.filter;
    let mut left = &clusters.states.copied_acls(&mirror) & &rules.destination;
    left.retain(|rule| !scope.governs(rule) && !filter.is_empty());

    let protective = protective_acls(clusters, rules).await;
    let existing = Acls::new(rules.destination.iter().chain(&protective));
    let mut rules = first_acls(&changes, &existing);

    let mut first = None;
    if !rules.is_empty() {
        let reader = clusters.destination.reader();
        let access = reader.default_access(&existing).await;
        let access = access.unwrap_or(DefaultAccess::Unknown);

        let unasked = rules.extract_if(.., |rule| !filter.matches(rule)).collect();
        if access != DefaultAccess::Closed {
            changes.withhold(&unasked);
        }
        first = (!rules.is_empty()).then_some(FirstAcls { rules, access });
    }

    changes.create.extend(protective);
    AclPlan {
        changes,
        left,
        first,
    }
}

/// The ACLs that new copies get before their first record. Empty if a cluster's default is unknown.
async fn protective_acls(
    clusters: &MirrorClusters<'_>,
    rules: &BySide<BTreeSet<AclRule>>,
) -> BTreeSet<AclRule> {
    let state_topic = &clusters.config.state.topic;
    let filter = &clusters.mirror.topics.filter;
    let originals = &rules.source - &clusters.states.fence_rules(clusters.upstream.model());
    let (source, destination) = (clusters.source.reader(), clusters.destination.reader());
    let (Ok(source), Ok(destination)) = tokio::join!(
        source.access_control(Ok(Some(&originals)), state_topic),
        destination.access_control(Ok(Some(&rules.destination)), state_topic)
    ) else {
        return BTreeSet::new();
    };

    let mut protective = BTreeSet::new();
    for topic in clusters.source.listing.topics.keys() {
        let is_waived = clusters
            .mirror
            .acls
            .public_topics
            .matches(filter.prefix.at_source(topic));
        let is_new = !clusters.destination.listing.topics.contains_key(topic);
        if is_new && !is_waived && filter.matches(topic) && may_be_mirrored(topic, false) {
            let protection = Privacy::of_copy(&source, &destination, topic).protection(is_new);
            protective.extend(protection.rules().cloned());
        }
    }
    protective
}

/// The ACLs and quotas that the mirror may change.
pub(crate) fn scope<'s>(
    clusters: &'s MirrorClusters<'_>,
    pairing: Option<&Pairing>,
    rules: &'s BySide<BTreeSet<AclRule>>,
    logins: &'s BySide<Option<String>>,
) -> Scope<'s> {
    let mirror = clusters.mirror.name.as_str().into();
    let mut copied = clusters.states.copied_acls(&mirror);
    let paired = pairing.and_then(Pairing::acls);
    copied.extend(paired.into_iter().flat_map(|paired| paired.theirs));

    let connected = clusters.sides();
    let topics = KnownTopics {
        recorded: clusters.states.recorded_topics(&mirror),
        listed: connected.map(|cluster| cluster.listing.topics.keys().cloned().collect()),
    };

    Scope::new(ScopeFacts {
        selection: &clusters.mirror.acls.filter,
        acls: rules.as_ref(),
        topics,
        copied,
        is_pair: pairing.is_some(),
        state_topic: &clusters.config.state.topic,
        logins: logins.as_ref().map(Option::as_deref),
    })
}

fn changes(
    clusters: &MirrorClusters<'_>,
    pairing: Option<&Pairing>,
    scope: &Scope<'_>,
) -> AclChanges {
    let mirror = clusters.mirror.name.as_str().into();
    let source_states = clusters.upstream.model();
    let returning = source_states.map(|states| states.acls_from(&clusters.destination.cluster));
    let references = clusters.states.acl_references(&mirror);

    let mut changes = acl_step(AclFacts {
        scope,
        recorded: clusters.states.copied_acls(&mirror),
        returning: returning.unwrap_or_default(),
        references: &references,
        active_topics: clusters
            .states
            .active_topics(&mirror, &clusters.mirror.topics.filter.prefix),
        paired: pairing.and_then(Pairing::acls),
    });

    // truemirror's own fences are not synced. An ACL that another mirror also syncs is not removed.
    if changes.create.iter().any(may_be_fence) {
        changes.create = &changes.create - &clusters.states.fence_rules(source_states);
    }
    changes.remove.retain(|rule| !references.has(rule));
    changes
}
