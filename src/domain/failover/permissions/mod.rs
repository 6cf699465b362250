//! Compares the permissions of applications on both clusters, to find clients that would be denied
//! after a switch or failover. `access::authorizer` evaluates the individual requests.
//!
//! ACLs show what a principal may do, not what it actually does. A lost permission therefore counts
//! as a denial only if a source ACL grants it to a named principal that uses the topics, or if no
//! principal keeps it, so that the real clients must be affected. Any other loss is only a warning,
//! a [`PermissionWarning`].

mod client;
mod names;
mod outcome;
mod tally;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use self::client::Client;
use self::names::Names;
pub use self::outcome::PermissionWarning;
use self::tally::{LostPermission, Tally};
pub use self::tally::{MissingAccess, PermissionComparison};
use crate::access::acls::{Operation, ResourceType};
use crate::access::authorizer::{Authorizer, EVERYBODY};
use crate::access::own_principals::state_topic_users;
use crate::side::{BySide, Side};

/// The input of a comparison.
pub struct Facts<'f> {
    /// The authorizers of both clusters, with the ACLs as they would be after a switch.
    pub authorizers: BySide<&'f Authorizer>,
    pub topics: &'f BTreeSet<Arc<str>>,
    pub state_topic: &'f str,
    /// The principals that truemirror authenticates as. Brokers may map them to other principals.
    pub own_principals: BySide<Option<&'f str>>,
    /// True for a principal that need not work at the destination.
    pub is_ignored: &'f dyn Fn(&str) -> bool,
    /// The principals that have credentials on the source, but not on the destination.
    pub without_login: &'f BTreeSet<Arc<str>>,
}

/// Finds the permissions that the applications of `facts.topics` would lose in a switch.
pub fn compare(facts: &Facts<'_>) -> PermissionComparison {
    let topics = Names::new(ResourceType::Topic, facts.topics, facts.authorizers);
    let groups = Names::all_possible(ResourceType::Group, facts.authorizers);
    let ids = Names::all_possible(ResourceType::TransactionalId, facts.authorizers);
    let own = OwnPrincipals::of(facts);

    // `User:*` stands for all users that no ACL names.
    let mut principals = BTreeSet::from([EVERYBODY]);
    principals.extend(topics.principals());
    principals.extend(groups.principals());
    principals.extend(ids.principals());
    principals.extend(facts.without_login.iter().map(|principal| &**principal));

    let mut tally = Tally::default();
    for principal in principals.difference(&own.certain).copied() {
        let refusal = if own.possible.contains(principal) {
            LostPermission::Uncertain(PermissionWarning::OwnPrincipal)
        } else {
            LostPermission::Refused
        };
        let mut client = Client::new(principal, refusal);

        if (facts.is_ignored)(principal) {
            client.judge_topics(&topics, &mut Tally::default());
        } else {
            client.judge_topics(&topics, &mut tally);
            client.judge_groups(&groups, &mut tally);
            client.judge_transactional_ids(&ids, &mut tally);
            if facts.without_login.contains(principal) {
                client.judge_missing_login(&mut tally);
            }
        }
        tally.account_for(&client.topics());
    }

    // The clients of a topic may be unknown, because no ACL names them. That is harmless if
    // everybody may read and write the topic on the destination.
    let mut harmless = topics.runs(EVERYBODY);
    if !(facts.is_ignored)(EVERYBODY) {
        harmless.retain(|run| {
            let permissions = topics.permissions(EVERYBODY, run);
            permissions.is_open_at_destination(Operation::Read)
                && permissions.is_open_at_destination(Operation::Write)
        });
    }
    tally.account_for(&harmless);

    tally.finish(&topics)
}

/// The principals that belong to truemirror, and not to an application.
struct OwnPrincipals<'f> {
    certain: BTreeSet<&'f str>,
    possible: BTreeSet<&'f str>,
}

impl<'f> OwnPrincipals<'f> {
    /// Finds truemirror's principals from the ACLs of the state topic. Only truemirror writes to
    /// that topic, so a principal that is allowed to by name is `certain` to be truemirror's, even
    /// if the broker has mapped its name. On a source, truemirror may need only Read. Other tools
    /// can have that too, so such a principal is only `possible`.
    fn of(facts: &Facts<'f>) -> Self {
        let users_on = |side: Side, operation| -> BTreeSet<&'f str> {
            let authorizer: &'f Authorizer = facts.authorizers[side];
            let rules = authorizer.acls.on(ResourceType::Topic, facts.state_topic);
            state_topic_users(rules, facts.state_topic, operation)
        };

        let mut at = BySide::from_fn(|side| users_on(side, Operation::Write));
        at.source.extend(facts.own_principals.source);
        at.destination.extend(facts.own_principals.destination);

        // An application on the source can have the name that truemirror has on the destination. So
        // that name counts as truemirror's only if no topic ACL of the source names it.
        let source_acls = facts.authorizers.source.acls.of_type(ResourceType::Topic);
        let named_at_source: BTreeSet<&str> = source_acls.map(|rule| &*rule.principal).collect();
        let only_at_destination = at.destination.difference(&named_at_source);

        let is_recognised = !at.source.is_disjoint(&named_at_source);
        let possible = if is_recognised {
            BTreeSet::new()
        } else {
            users_on(Side::Source, Operation::Read)
        };

        Self {
            certain: at
                .source
                .iter()
                .chain(only_at_destination)
                .copied()
                .collect(),
            possible,
        }
    }
}
