//! The readiness rules for applications that would lose access after a switch, because the
//! destination is missing their ACLs or SCRAM credentials. `domain::failover::permissions` compares
//! the ACLs; this file prepares its input and turns the result into findings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_config::APPLICATION_ACLS;
use truemirror_domain::access::acls::{AclRule, Operation, PatternType, ResourceType};
use truemirror_domain::access::authorizer::{Acls, Authorizer, Decision, EVERYBODY, Settings};
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::failover::permissions::{
    Facts, MissingAccess, PermissionComparison, PermissionWarning, compare,
};
use truemirror_domain::migration::acls::Restriction;
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::differences::NotedDifferences;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::status::JobName;
use truemirror_domain::topics::write_fence::is_denial;
use truemirror_inventory::{Access, ClusterFacts};
use truemirror_kafka::cluster::grants::{Grant, Kind, Recipient};
use truemirror_kafka::cluster::tools::in_prose;

use super::old_fences::recorded_fences;
use crate::Severity;
use crate::facts::mirror::MirrorFacts;
use crate::rules::standby::differences::is_failure_of;
use crate::rules::words::{TOPICS_IN_COMMAND, in_words, rest_notice, topic_command};
use crate::verdict::Finding;
use crate::verdict::Severity::{ActionNeeded, Blocker, Note};

/// Whether ACLs that have not been synced yet are treated as present on the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AclSync {
    /// They are treated as present, because a switch syncs them first.
    Working,
    /// They are treated as missing, because the ACL sync is failing.
    Failing,
}

impl AclSync {
    pub(crate) fn of(
        facts: &MirrorFacts<'_>,
        comparison: &truemirror_domain::comparison::ClusterComparison,
        noted: &NotedDifferences,
    ) -> Self {
        let mut subjects = comparison.reported(noted).into_keys();
        let is_reported = subjects.any(|subject| is_failure_of(subject, JobName::Acls));
        if is_reported || facts.measured.has_failed_acl_sync {
            Self::Failing
        } else {
            Self::Working
        }
    }
}

pub(crate) fn permission_findings(
    facts: &MirrorFacts<'_>,
    topics: &BTreeSet<Arc<str>>,
    sync: AclSync,
) -> Vec<Finding> {
    if topics.is_empty() || facts.source.listing.is_unknown() {
        return Vec::new();
    }

    let access = match (&facts.source.access, &facts.destination.access) {
        (Seen::Is(source), Seen::Is(destination)) => BySide {
            source,
            destination,
        },
        (Seen::Unknown(error), _) => return vec![hidden_acls(facts.source, error)],
        (_, Seen::Unknown(error)) => return vec![hidden_acls(facts.destination, error)],
        (Seen::Absent, _) | (_, Seen::Absent) => return Vec::new(),
    };

    let mut findings = match &access.source.acls {
        Some(source_acls) => compare_permissions(facts, topics, source_acls, access, sync),
        None => Vec::from_iter(unknown_principals(facts, access)),
    };
    findings.extend(hidden_users(facts, access));
    findings
}

fn hidden_users(facts: &MirrorFacts<'_>, access: BySide<&Access>) -> Option<Finding> {
    let name = facts.cluster(side_with_hidden_users(access)?).name();
    let text = format!(
        "application credentials were not checked: truemirror cannot list the users on {name}"
    );
    let remedy = "compare the SCRAM users of both clusters manually";
    Some(Finding::new(Note, Code::NotChecked, text, remedy))
}

fn unknown_principals(facts: &MirrorFacts<'_>, access: BySide<&Access>) -> Option<Finding> {
    if !may_refuse_unknown_principals(access) {
        return None;
    }

    let source = facts.source.name();
    let destination = facts.destination.name();
    Some(not_compared(
        &format!("{source} has no authorizer, so the applications' principals are unknown"),
        format!("make sure that each application has a user and ACLs on {destination}"),
    ))
}

fn compare_permissions(
    facts: &MirrorFacts<'_>,
    topics: &BTreeSet<Arc<str>>,
    source_acls: &BTreeSet<AclRule>,
    access: BySide<&Access>,
    sync: AclSync,
) -> Vec<Finding> {
    // truemirror's own write fences say nothing about an application's permissions.
    let fences = BySide {
        source: recorded_fences(facts.pair_states, Some(facts.states)),
        destination: recorded_fences(Some(facts.states), facts.pair_states),
    };
    let destination_acls = access.destination.acls.as_ref();

    let settings = facts.details.authorizers.clone().map(Seen::into_value);

    let synced = synced_acls(facts);
    let known_settings = settings.clone().map(Option::unwrap_or_default);
    let compare_with = |synced: &BTreeSet<AclRule>, settings: &BySide<Settings>| {
        let settings = settings.clone();
        let authorizers = after_switch(source_acls, destination_acls, &fences, synced, settings);
        compare_principals(facts, topics, authorizers.as_ref(), access)
    };
    let mut comparison = compare_with(&synced, &known_settings);

    let without_login = comparison.without_login.as_ref();
    let mut findings = Vec::from_iter(without_login.map(|missing| missing_logins(facts, missing)));
    if let Some(missing) = &comparison.refused
        && let Some(mut finding) = missing_acls(facts, missing, &known_settings.destination)
    {
        // The cause may be a write fence that truemirror no longer knows, because the state topic
        // that recorded it was lost with its cluster.
        let rules = destination_acls.into_iter().flatten();
        let unrecorded = rules.filter(|rule| !fences.destination.contains(rule));
        if let Some(remedy) = fence_remedy(facts, missing, unrecorded) {
            finding.remedy = format!("{remedy}\notherwise, {}", finding.remedy);
        }
        findings.push(finding);
    }

    if sync == AclSync::Working
        && comparison.refused.is_none()
        && !synced.is_empty()
        && is_new(facts)
    {
        let refused_now = compare_with(&BTreeSet::new(), &known_settings).refused;
        findings.extend(refused_now.map(|missing| first_sync_finding(facts, &missing)));
    }

    if sync == AclSync::Failing {
        // The destination may only look open, because truemirror has its access from a role or from
        // IAM. So an application that needs an unsynced ACL on a closed cluster blocks the switch.
        let mut closed = known_settings.clone();
        closed.destination.without_acl = Decision::Denied;

        let none = BTreeSet::new();
        if let Some(missing) = compare_with(&none, &closed).refused {
            let refused_anyway = compare_with(&synced, &closed).refused;
            findings.extend(unsynced_acls(facts, &missing, refused_anyway.as_ref()));
        }
        comparison.warnings = compare_with(&none, &known_settings).warnings;
    }

    for (uncertainty, missing) in &comparison.warnings {
        findings.push(unverified_finding(
            facts,
            *uncertainty,
            missing,
            settings.as_ref(),
        ));
    }
    findings.extend(unknown_clients(facts, comparison.topics_without_client));
    findings
}

/// True if the first sync of ACLs may still be to come.
fn is_new(facts: &MirrorFacts<'_>) -> bool {
    let syncing = facts.states.noted_topics(NoteKind::FirstEnds, facts.mirror);
    !facts.measured.is_for_check && (!syncing.is_empty() || facts.copied_acls().is_empty())
}

fn first_sync_finding(facts: &MirrorFacts<'_>, refused: &MissingAccess) -> Finding {
    let text = format!(
        "the ACLs of {} are not on {} yet, so a failover now would lock them out",
        principals_in_words(refused),
        facts.destination.name()
    );
    let remedy = "wait for the first sync of ACLs";
    Finding::new(Severity::Wait, Code::SettingsDiffer, text, remedy).about(&refused.topics)
}

/// The ACLs that a working ACL sync gives the destination.
fn synced_acls(facts: &MirrorFacts<'_>) -> BTreeSet<AclRule> {
    let active_topics = facts.active_topics();
    let synced = facts.with_acl_scope(|scope| {
        let restriction = Restriction::new(&active_topics, scope);
        let mut wanted = scope.wanted();
        wanted.retain(|rule| restriction.may_create(rule));
        wanted
    });
    synced.unwrap_or_default()
}

fn compare_principals(
    facts: &MirrorFacts<'_>,
    topics: &BTreeSet<Arc<str>>,
    authorizers: BySide<&Authorizer>,
    access: BySide<&Access>,
) -> PermissionComparison {
    let users = access.source.users.iter().flat_map(BTreeMap::keys);
    let without_login = users
        .filter(|user| lacks_login(access, user))
        .map(|user| format!("User:{user}").into())
        .collect();
    let own_principals = BySide::from_fn(|side| facts.cluster(side).tools.own_principal());
    let ignored = &facts.setup.mirror.acls.ignore_principals;

    compare(&Facts {
        authorizers,
        topics,
        state_topic: &facts.setup.state_topic,
        own_principals: own_principals.as_ref().map(Option::as_deref),
        is_ignored: &|principal| ignored.matches_principal(principal),
        without_login: &without_login,
    })
}

/// Builds the finding for permissions that could be neither confirmed nor ruled out. `settings` is
/// `None` for a cluster whose broker configs could not be read.
fn unverified_finding(
    facts: &MirrorFacts<'_>,
    uncertainty: PermissionWarning,
    missing: &MissingAccess,
    settings: BySide<&Option<Settings>>,
) -> Finding {
    let source = facts.source.name();
    let destination = facts.destination.name();
    let first_permission = missing.permissions.first();
    let right = first_permission
        .map(permission_in_words)
        .unwrap_or_default();

    let reason = match uncertainty {
        PermissionWarning::OpenSource => format!(
            "with allow.everyone.if.no.acl.found, {source} may allow requests that \
             {destination} denies, such as {right}"
        ),
        PermissionWarning::OpenDestination => format!(
            "no ACL there allows {right}, and truemirror cannot read \
             allow.everyone.if.no.acl.found on {destination}"
        ),
        PermissionWarning::Hosts => format!(
            "its ACLs allow {right} only from some hosts, or from a subnet, which requires \
             Kafka 4.4"
        ),
        PermissionWarning::Narrowed => format!(
            "its ACLs cover only part of a wildcard or prefixed ACL on {source}, and do not \
             allow {right}"
        ),
        PermissionWarning::OtherOperation => {
            format!("its ACLs may be missing operations other than Read and Write, such as {right}")
        }
        PermissionWarning::Login => format!(
            "it does not have their SCRAM credentials, and the ACLs on {source} do not show \
             whether they are applications"
        ),
        PermissionWarning::OwnPrincipal => format!(
            "its ACLs do not allow {right}, but a principal that reads the state topic may be \
             truemirror itself"
        ),
    };
    let text = format!(
        "the permissions of {} on {destination} could not be verified: {reason}",
        principals_in_words(missing)
    );

    let mut remedy = format!(
        "test the applications on {destination}, or add principals that are not needed there \
         to mirror.acls.ignore_principals"
    );
    let unread = match uncertainty {
        PermissionWarning::OpenSource if settings.source.is_none() => Some(Side::Source),
        PermissionWarning::OpenDestination if settings.destination.is_none() => {
            Some(Side::Destination)
        }
        _ => None,
    };
    if let Some(side) = unread {
        let grant = facts.cluster_grant(side, "DescribeConfigs");
        remedy += &format!(", or allow truemirror to read this broker setting: {grant}");
    }
    Finding::new(Note, Code::NotChecked, text, remedy).about(&missing.topics)
}

fn unknown_clients(facts: &MirrorFacts<'_>, topics: BTreeSet<Arc<str>>) -> Option<Finding> {
    if topics.is_empty() {
        return None;
    }

    let topics = Vec::from_iter(topics);
    let reason = format!(
        "{} has no application ACLs for {}, so the clients may be superusers",
        facts.source.name(),
        in_words(&topics)
    );
    let remedy = format!(
        "make sure that each client has a user and permissions on {}",
        facts.destination.name()
    );
    Some(not_compared(&reason, remedy).about(topics))
}

/// Returns the remedy if a write fence among the destination's `unrecorded` ACLs keeps these
/// applications out.
fn fence_remedy<'r>(
    facts: &MirrorFacts<'_>,
    refused: &MissingAccess,
    unrecorded: impl Iterator<Item = &'r AclRule>,
) -> Option<String> {
    let mut fences = Vec::from_iter(unrecorded.filter(|rule| {
        let is_refused =
            &*rule.principal == EVERYBODY || refused.principals.contains(&rule.principal);
        is_refused && refused.topics.contains(&rule.resource_name) && is_denial(rule)
    }));
    let topics = BTreeSet::from_iter(fences.iter().map(|rule| &rule.resource_name));
    let last_named = topics.iter().take(TOPICS_IN_COMMAND).next_back()?;
    fences.retain(|rule| rule.resource_name <= **last_named);

    let commands = facts.destination.tools.remove_acls(fences).join("; ");
    Some(format!(
        "an ACL that no mirror manages denies Write; remove it: {commands}{}",
        rest_notice(topics.len())
    ))
}

fn missing_acls(
    facts: &MirrorFacts<'_>,
    refused: &MissingAccess,
    at_destination: &Settings,
) -> Option<Finding> {
    let grant = grant_command(facts, refused.permissions.first()?, &refused.topics);

    let source = facts.source.name();
    let destination = facts.destination.name();
    if is_revoked_after_move(facts, refused) {
        let text = format!(
            "{} lost permissions on {destination} after the switch, so failback is blocked",
            principals_in_words(refused)
        );
        let finish = topic_command(
            facts,
            "finish",
            &Vec::from_iter(refused.topics.iter().cloned()),
        );
        let remedy = format!(
            "if the applications are staying on {source}, stop mirroring their topics \
             permanently: {finish}\n\
             otherwise restore the permissions, starting with: {grant}"
        );
        return Some(
            Finding::new(ActionNeeded, Code::AccessRevoked, text, remedy).about(&refused.topics),
        );
    }

    let mut text = format!(
        "{} would be denied access on {destination}, which is missing {} of the permissions \
         granted on {source}",
        principals_in_words(refused),
        refused.permissions.len()
    );
    if at_destination.super_users.is_none() {
        text += " (superusers need no ACLs and were not checked)";
    }

    let sync_advice = if facts.setup.mirror.acls.filter.is_empty() {
        format!("sync the ACLs with include = {APPLICATION_ACLS} in [mirror.acls]")
    } else {
        "name the missing ACLs or their principal in mirror.acls.include".to_owned()
    };
    let remedy = format!(
        "remove any deny ACL, and {sync_advice}\n\
         or grant the permissions manually, starting with: {grant}\n\
         {}",
        on_purpose(facts, refused)
    );
    Some(Finding::new(Blocker, Code::RightsMissing, text, remedy).about(&refused.topics))
}

/// The blocker for the permissions in `refused` that only a working ACL sync would grant. Those in
/// `refused_anyway` have their own finding.
fn unsynced_acls(
    facts: &MirrorFacts<'_>,
    refused: &MissingAccess,
    refused_anyway: Option<&MissingAccess>,
) -> Option<Finding> {
    let is_unsynced = |right: &&AclRule| {
        refused_anyway.is_none_or(|missing| !missing.permissions.contains(right))
    };
    let unsynced = Vec::from_iter(refused.permissions.iter().filter(is_unsynced));
    let grant = grant_command(facts, unsynced.first()?, &refused.topics);

    let principals = BTreeSet::from_iter(unsynced.iter().map(|right| in_prose(&right.principal)));
    let text = format!(
        "{} would be denied access on {}, because the ACL sync cannot copy {} of the permissions \
         granted on {}",
        abridged(&Vec::from_iter(principals), 5),
        facts.destination.name(),
        unsynced.len(),
        facts.source.name()
    );
    let remedy = format!(
        "fix the ACL sync, or grant the permissions manually, starting with: {grant}\n\
         if this is intentional, {}",
        ignoring(facts, refused)
    );

    Some(Finding {
        is_retried_by_switch: true,
        ..Finding::new(Blocker, Code::SyncFailed, text, remedy).about(&refused.topics)
    })
}

/// True if an administrator has probably revoked the missing permissions on purpose, after the
/// applications left the destination. That is so if this mirror is the reverse direction of a
/// migration that is only partly done, and its ACL sync would otherwise have created these ACLs.
fn is_revoked_after_move(facts: &MirrorFacts<'_>, refused: &MissingAccess) -> bool {
    let Some((pairing, states)) = facts.pairing.zip(facts.pair_states) else {
        return false;
    };
    let is_failback = !facts.active_at_destination.is_empty()
        && facts
            .plan
            .is_some_and(|plan| plan.new_topics == Direction::Destination);
    let is_switched = |topic| states.is_switched(&pairing.names.pair, topic);
    let filter = &facts.setup.mirror.acls.filter;

    is_failback
        && !refused.topics.is_empty()
        && refused.topics.iter().all(is_switched)
        && refused
            .permissions
            .iter()
            .all(|right| filter.matches(right))
}

/// The command that grants the permission of this ACL on the destination. A prefix or `*` could
/// open the topics of other teams there, so the command names those of `topics` that it covers.
fn grant_command(facts: &MirrorFacts<'_>, acl: &AclRule, topics: &BTreeSet<Arc<str>>) -> String {
    let operation = if acl.operation == Operation::Read {
        "Read"
    } else {
        "Write"
    };

    let tools = &facts.destination.tools;
    let resources = if acl.resource_type == ResourceType::Topic {
        let covered = acl.covered_topics(topics).take(TOPICS_IN_COMMAND);
        let literal = |topic: &Arc<str>| tools.resource(Kind::Topic, topic, PatternType::Literal);
        Vec::from_iter(covered.map(literal))
    } else {
        Vec::from_iter(tools.resource_of(acl))
    };

    let grant = Grant {
        recipient: Recipient::Of(acl),
        ..Grant::new(&[operation], resources)
    };
    tools.grant_text(grant, &facts.guarded(Side::Destination))
}

fn missing_logins(facts: &MirrorFacts<'_>, missing: &MissingAccess) -> Finding {
    let users: Vec<_> = missing
        .principals
        .iter()
        .map(|principal| in_prose(principal.strip_prefix("User:").unwrap_or(principal)))
        .collect();

    let destination = facts.destination.name();
    let text = format!(
        "{destination} is missing the SCRAM credentials of {}",
        abridged(&users, 5)
    );
    let remedy = format!(
        "create the users with the commands from: truemirror plan\n{}",
        on_purpose(facts, missing)
    );
    Finding::new(Blocker, Code::RightsMissing, text, remedy).about(&missing.topics)
}

/// Returns the authorizers that applications face before a switch (on the source) and after it (on
/// the destination), ignoring each cluster's write `fences`. `synced` has the ACLs that the mirror
/// syncs.
fn after_switch(
    source_acls: &BTreeSet<AclRule>,
    destination_acls: Option<&BTreeSet<AclRule>>,
    fences: &BySide<BTreeSet<AclRule>>,
    synced: &BTreeSet<AclRule>,
    settings: BySide<Settings>,
) -> BySide<Authorizer> {
    let source = Authorizer {
        acls: Acls::new(source_acls.difference(&fences.source)),
        settings: settings.source,
    };

    let destination = match destination_acls {
        None => Authorizer::absent(),
        Some(acls) => {
            // A switch first copies the selected ACLs, so they count at the destination.
            let mut rules: BTreeSet<_> = acls.difference(&fences.destination).collect();
            rules.extend(synced.difference(&fences.source));
            Authorizer {
                acls: Acls::new(rules),
                settings: settings.destination,
            }
        }
    };

    BySide {
        source,
        destination,
    }
}

/// The setting that stops comparing the permissions of these principals.
fn ignoring(facts: &MirrorFacts<'_>, missing: &MissingAccess) -> String {
    let ignored = &facts.setup.mirror.acls.ignore_principals;
    let list = ignored.list_with_names(missing.principals.iter().map(|principal| &**principal));
    format!("set mirror.acls.ignore_principals = {list}")
}

fn on_purpose(facts: &MirrorFacts<'_>, missing: &MissingAccess) -> String {
    format!(
        "if this is intentional, or the application has another principal there, switch with \
         --ignore-rights, or {}",
        ignoring(facts, missing)
    )
}

fn principals_in_words(missing: &MissingAccess) -> String {
    let names: Vec<_> = missing
        .principals
        .iter()
        .map(|name| in_prose(name))
        .collect();
    abridged(&names, 5)
}

fn permission_in_words(right: &AclRule) -> String {
    let ending = match right.pattern_type {
        PatternType::Literal => "",
        PatternType::Prefixed => "*",
    };
    format!(
        "{} on {} {} for {}",
        right.operation,
        right.resource_type,
        in_prose(&format!("{}{ending}", right.resource_name)),
        in_prose(&right.principal)
    )
}

fn not_compared(reason: &str, remedy: String) -> Finding {
    let text = format!("application permissions were not compared: {reason}");
    Finding::new(Note, Code::NotChecked, text, remedy)
}

fn hidden_acls(cluster: &ClusterFacts, error: &Unread) -> Finding {
    let reason = format!("cannot list the ACLs on {}: {error}", cluster.name());
    if matches!(error, Unread::Incomplete(_)) {
        return not_compared(&reason, "compare them manually".to_owned());
    }
    if !matches!(error, Unread::Blocked(_)) {
        return not_compared(&reason, "run the command again".to_owned());
    }

    let tools = &cluster.tools;
    let grant = tools.grant_denied(&["Describe"], &["--cluster"]);
    not_compared(&reason, format!("compare them manually, or {grant}")).granted_by(tools)
}

/// Returns the cluster on which truemirror may not list the SCRAM users, if that prevents comparing
/// them.
fn side_with_hidden_users(access: BySide<&Access>) -> Option<Side> {
    match (&access.source.users, &access.destination.users) {
        (None, _) => Some(Side::Source),
        (Some(users), None) if !users.is_empty() => Some(Side::Destination),
        (Some(_), _) => None,
    }
}

/// True if the destination may reject a client of a source that has no authorizer.
fn may_refuse_unknown_principals(access: BySide<&Access>) -> bool {
    let mut users = access.source.users.iter().flat_map(BTreeMap::keys);
    access.destination.acls.is_some() || users.any(|user| lacks_login(access, user))
}

/// True if the user has SCRAM credentials at the source, and none at the destination. Another
/// mechanism is enough, because a client gets new settings when it moves. False if a cluster hides
/// its users.
fn lacks_login(access: BySide<&Access>, user: &str) -> bool {
    match (&access.source.users, &access.destination.users) {
        (Some(source), Some(destination)) => {
            source.contains_key(user) && !destination.contains_key(user)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::access::acls::Permission;

    use super::*;

    const SHA_256: &str = "SCRAM-SHA-256";
    const SHA_512: &str = "SCRAM-SHA-512";

    /// A cluster without an authorizer, at which `billing` has these mechanisms.
    fn with_user(mechanisms: &[&'static str]) -> Access {
        let user = (!mechanisms.is_empty()).then(|| ("billing".into(), mechanisms.to_vec()));
        Access {
            acls: None,
            users: Some(user.into_iter().collect()),
            lacks_alter: false,
        }
    }

    fn hiding_users() -> Access {
        Access {
            acls: None,
            users: None,
            lacks_alter: false,
        }
    }

    #[test]
    fn a_scram_user_needs_credentials_of_any_mechanism_on_the_destination() {
        let cases = [
            (with_user(&[SHA_256]), with_user(&[]), true),
            (with_user(&[SHA_256]), with_user(&[SHA_512]), false),
            (with_user(&[SHA_256, SHA_512]), with_user(&[SHA_512]), false),
            (with_user(&[]), with_user(&[]), false),
            (hiding_users(), with_user(&[]), false),
            (with_user(&[SHA_256]), hiding_users(), false),
        ];
        for (row, (source, destination, expected)) in cases.iter().enumerate() {
            let access = BySide {
                source,
                destination,
            };
            assert_eq!(lacks_login(access, "billing"), *expected, "row {row}");
            assert_eq!(
                may_refuse_unknown_principals(access),
                *expected,
                "row {row}"
            );
        }
    }

    #[test]
    fn unlistable_scram_users_are_reported_unless_the_source_has_none() {
        let cases = [
            (hiding_users(), with_user(&[]), Some(Side::Source)),
            (
                with_user(&[SHA_256]),
                hiding_users(),
                Some(Side::Destination),
            ),
            (with_user(&[]), hiding_users(), None),
            (with_user(&[SHA_256]), with_user(&[]), None),
        ];
        for (source, destination, expected) in &cases {
            let access = BySide {
                source,
                destination,
            };
            assert_eq!(side_with_hidden_users(access), *expected);
        }
    }

    #[test]
    fn a_destination_with_an_authorizer_may_deny_clients_of_a_source_without_one() {
        let destination = &Access {
            acls: Some(BTreeSet::new()),
            users: None,
            lacks_alter: false,
        };
        let source = &hiding_users();
        assert!(may_refuse_unknown_principals(BySide {
            source,
            destination
        }));
    }

    fn fence() -> AclRule {
        truemirror_domain::topics::read_only::rule(&"orders".into())
    }

    fn may_write(user: &str) -> AclRule {
        AclRule {
            principal: format!("User:{user}").into(),
            permission: Permission::Allow,
            ..fence()
        }
    }

    /// The ACLs around the topic `orders`, to which `billing` may write at the source.
    #[derive(Debug, Default)]
    struct Rules {
        more_at_source: Vec<AclRule>,
        destination: Option<Vec<AclRule>>,
        recorded_fences: BySide<BTreeSet<AclRule>>,
        are_copied: bool,
    }

    impl Rules {
        fn at_destination(rules: &[AclRule]) -> Self {
            Self {
                destination: Some(rules.to_vec()),
                ..Self::default()
            }
        }

        fn outcome_for_billing(self) -> &'static str {
            let mut source = BTreeSet::from_iter(self.more_at_source);
            source.insert(may_write("billing"));
            let destination = self.destination.map(BTreeSet::from_iter);
            let topics = BTreeSet::from(["orders".into()]);

            let authorizers = after_switch(
                &source,
                destination.as_ref(),
                &self.recorded_fences,
                &BTreeSet::from_iter(source.iter().filter(|_| self.are_copied).cloned()),
                BySide {
                    source: Settings::from_broker_configs(&BTreeMap::new()),
                    destination: Settings::default(),
                },
            );
            let comparison = compare(&Facts {
                authorizers: authorizers.as_ref(),
                topics: &topics,
                state_topic: "state",
                own_principals: BySide::default(),
                is_ignored: &|_| false,
                without_login: &BTreeSet::new(),
            });

            if comparison.refused.is_some() {
                "refused"
            } else if comparison
                .warnings
                .contains_key(&PermissionWarning::OpenDestination)
            {
                "depends on the brokers' default"
            } else if comparison == PermissionComparison::default() {
                "works"
            } else {
                assert_eq!(comparison.topics_without_client, topics);
                "no client"
            }
        }
    }

    #[test]
    fn acls_are_compared_as_they_would_be_after_a_switch() {
        let billing = || may_write("billing");
        let fenced_destination = || Rules::at_destination(&[billing(), fence()]);
        let fenced_source = || Rules {
            more_at_source: vec![fence()],
            ..Rules::at_destination(&[])
        };
        let at_source = BySide {
            source: BTreeSet::from([fence()]),
            destination: BTreeSet::new(),
        };
        let at_destination = at_source.clone().reversed();

        let cases = [
            (Rules::default(), "works"),
            (Rules::at_destination(&[billing()]), "works"),
            (
                Rules::at_destination(&[]),
                "depends on the brokers' default",
            ),
            (Rules::at_destination(&[may_write("shop")]), "refused"),
            (
                Rules {
                    are_copied: true,
                    ..Rules::at_destination(&[])
                },
                "works",
            ),
            (fenced_destination(), "refused"),
            (
                Rules {
                    recorded_fences: at_destination,
                    ..fenced_destination()
                },
                "works",
            ),
            (fenced_source(), "no client"),
            (
                Rules {
                    recorded_fences: at_source,
                    are_copied: true,
                    ..fenced_source()
                },
                "works",
            ),
        ];
        for (row, (acls, expected)) in cases.into_iter().enumerate() {
            assert_eq!(acls.outcome_for_billing(), expected, "row {row}");
        }
    }
}
