//! The write fence of a switch: an ACL that denies all users Write on a source topic, so that
//! producers cannot write to the old cluster. This file decides when the fence stays, and how the
//! reverse mirror takes it over. That mirror must write to the topic itself, so it denies each
//! producer by name instead.
//!
//! Each fence has a random ID, which is stored in the topic's state record. The mirror that takes a
//! fence over stores this ID too, and the mirror that set the fence then drops it. So exactly one
//! mirror removes the ACL, and no mirror mistakes the fence of a later switch for an earlier one.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::read_only::rule;
use crate::access::acls::{AclRule, Operation, ResourceType};
use crate::access::authorizer::{Acls, CLUSTER_NAME, EVERYBODY, allows};
use crate::access::own_principals::state_topic_users;
use crate::names::abridged;
use crate::state_topic::state::{DesiredState, PartitionState};
use crate::state_topic::values::TopicValue;

/// The ACL that denies Write on a topic to one principal.
pub fn denial(topic: &Arc<str>, principal: &Arc<str>) -> AclRule {
    AclRule {
        principal: Arc::clone(principal),
        ..rule(topic)
    }
}

/// True for an ACL of [`denial`].
pub fn is_denial(rule: &AclRule) -> bool {
    *rule == denial(&rule.resource_name, &rule.principal)
}

/// Returns true while the mirror is halfway through taking over a fence on its destination: its
/// state record lists the fence as its own, but it has not removed the ACL for all users yet.
pub fn is_taking_over(topic: &TopicValue) -> bool {
    let mut denied = topic.write_fences.denied.iter();
    denied.any(|principal| &**principal == EVERYBODY)
}

/// Returns true if the mirror may take a fence over, which requires that mirroring of the topic has
/// not been stopped. Stopping removes the mirror's ACLs from the topic, so that must still lie
/// ahead.
pub fn may_take_over(topic: &TopicValue) -> bool {
    topic.desired_of(PartitionState::Unknown) != DesiredState::Stopped
}

/// The state of a recorded fence at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceState {
    /// The reverse mirror has taken the fence over, and will remove the ACL. This mirror only has
    /// to drop the fence from its state record.
    Taken,
    /// The fence belongs to a running switch.
    Switching,
    /// Mirroring of the topic is stopped, and its clients belong on the destination. The fence
    /// stays.
    Standing,
    /// The topic is mirrored again, or its switch was aborted. Its clients should use the source,
    /// so the fence must be removed.
    Abandoned,
}

impl FenceState {
    pub fn of(desired: DesiredState, is_switching: bool, is_taken: bool) -> Self {
        match desired {
            _ if is_taken => Self::Taken,
            DesiredState::Stopped => Self::Standing,
            _ if is_switching => Self::Switching,
            DesiredState::Mirroring | DesiredState::Paused => Self::Abandoned,
        }
    }
}

/// What identifies truemirror on a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Identity<'i> {
    pub state_topic: &'i str,
    /// The principal of this process, as far as the configuration tells. Brokers can map it to
    /// another name.
    pub principal: Option<&'i str>,
    /// True if this process is known to be a superuser, and so needs no ACL.
    pub is_superuser: bool,
}

/// The principals other than truemirror that a cluster's ACLs allow an operation on a topic.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Applications {
    /// The principals to deny.
    pub named: BTreeSet<Arc<str>>,
    /// Principals with all of truemirror's permissions, on a cluster where no ACL identifies
    /// truemirror. Unless it is a superuser it is one of them, so none may be denied.
    pub lookalikes: BTreeSet<Arc<str>>,
    /// Other applications have access too, but no deny ACL could keep them out and still let
    /// truemirror in: an ACL allows all users, or there are several lookalikes.
    pub has_unnamed: bool,
}

/// The ACLs of a cluster, with the queries that fencing needs.
#[derive(Debug, Default)]
pub struct ClusterAcls(Acls);

impl ClusterAcls {
    pub fn new(rules: BTreeSet<AclRule>) -> Self {
        Self::default().with(rules)
    }

    /// Adds ACLs.
    pub fn with(mut self, rules: BTreeSet<AclRule>) -> Self {
        for rule in rules {
            self.0.insert(rule);
        }
        self
    }

    /// The ACLs that apply to a topic.
    pub fn on_topic(&self, topic: &str) -> Vec<&AclRule> {
        self.0.on(ResourceType::Topic, topic)
    }

    /// True if an ACL denies Write on exactly this topic to all users.
    pub fn has_fence(&self, topic: &Arc<str>) -> bool {
        self.on_topic(topic).contains(&&rule(topic))
    }

    /// Returns a sentence for the operator that names the principals, other than `own`, that an ACL
    /// allows to write to `topics`. `None` if there are none.
    pub fn writers_in_words(&self, topics: &[Arc<str>], own: Option<&str>) -> Option<String> {
        let writers = topics
            .iter()
            .flat_map(|topic| allowed(&self.on_topic(topic), &[Operation::Write]));
        let others = writers.filter(|principal| Some(&**principal) != own);
        let names: BTreeSet<_> = others.map(|principal| format!("{principal:?}")).collect();

        (!names.is_empty()).then(|| {
            format!(
                "principals with Write permission: {}",
                abridged(&Vec::from_iter(names), 10)
            )
        })
    }

    /// The principals that are known to be truemirror's: the configured one, and those that an ACL
    /// allows to write to the state topic by its name. Broad permissions prove nothing, because
    /// applications and administrators have them too.
    pub fn own_principals(&self, identity: Identity<'_>) -> BTreeSet<Arc<str>> {
        let mut own = self.state_topic_users(identity, Operation::Write);
        own.extend(identity.principal.map(Arc::from));
        own
    }

    pub(super) fn state_topic_users(
        &self,
        identity: Identity<'_>,
        operation: Operation,
    ) -> BTreeSet<Arc<str>> {
        let rules = self.on_topic(identity.state_topic);
        let users = state_topic_users(rules, identity.state_topic, operation);
        users.into_iter().map(Arc::from).collect()
    }

    /// Returns the applications that may perform `operation` on a topic.
    pub fn applications(
        &self,
        topic: &Arc<str>,
        operation: Operation,
        identity: Identity<'_>,
    ) -> Applications {
        let on_topic = self.on_topic(topic);
        let mut named = &allowed(&on_topic, &[operation]) - &self.own_principals(identity);
        let has_wildcard = named.remove(EVERYBODY);

        let lookalikes = self.lookalikes(&named, &on_topic, identity);
        let is_denied = |principal: &&Arc<str>| {
            let rule = AclRule {
                operation,
                ..denial(topic, principal)
            };
            on_topic.contains(&&rule)
        };
        let undenied = lookalikes.iter().filter(|one| !is_denied(one)).count();

        Applications {
            named: &named - &lookalikes,
            lookalikes,
            has_unnamed: has_wildcard || undenied > 1,
        }
    }

    /// Those of `principals` that could be this process under a name that the brokers have mapped.
    fn lookalikes(
        &self,
        principals: &BTreeSet<Arc<str>>,
        on_topic: &[&AclRule],
        identity: Identity<'_>,
    ) -> BTreeSet<Arc<str>> {
        let writers = allowed(on_topic, &[Operation::Write]);
        let is_identified = identity.is_superuser
            || identity.principal.is_some_and(|own| writers.contains(own))
            || !self
                .state_topic_users(identity, Operation::Write)
                .is_empty();
        if is_identified {
            return BTreeSet::new();
        }

        // truemirror writes to the topic and to the state topic, and it writes control records.
        let on_state_topic = self.on_topic(identity.state_topic);
        let on_cluster = self.0.on(ResourceType::Cluster, CLUSTER_NAME);
        let needs: [(&[&AclRule], &[Operation]); 3] = [
            (on_topic, &[Operation::Write]),
            (&on_state_topic, &[Operation::Write]),
            (&on_cluster, &[Operation::Alter, Operation::ClusterAction]),
        ];

        let mut lookalikes = principals.clone();
        for (rules, operations) in needs {
            // With allow.everyone.if.no.acl.found, a resource without ACLs is open to all.
            let holders = allowed(rules, operations);
            if !rules.is_empty() && !holders.contains(EVERYBODY) {
                lookalikes.retain(|principal| holders.contains(principal));
            }
        }
        lookalikes
    }
}

/// Why deny ACLs for the named producers may not keep a standby read-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceWeakness {
    /// The cluster's ACLs could not be read.
    UnknownAcls,
    /// An ACL allows all users to write.
    WildcardWriter,
    /// Strimzi's User Operator removes the ACLs that it has not created.
    Strimzi,
}

impl FenceWeakness {
    /// Returns the first weakness that applies to `topics` on the cluster with the bootstrap
    /// address `server`. Strimzi is recognised by the name of its bootstrap service. If another
    /// tool removes the fence, `truemirror status` reports that when it happens.
    pub fn find(acls: Option<&ClusterAcls>, topics: &[Arc<str>], server: &str) -> Option<Self> {
        let Some(acls) = acls else {
            return Some(Self::UnknownAcls);
        };

        let is_open = |topic: &Arc<str>| {
            allowed(&acls.on_topic(topic), &[Operation::Write]).contains(EVERYBODY)
        };
        if topics.iter().any(is_open) {
            return Some(Self::WildcardWriter);
        }
        (server.contains("-kafka-") && server.contains("-bootstrap")).then_some(Self::Strimzi)
    }
}

/// Returns the principals that these ACLs allow one of the operations. Deny ACLs are ignored: the
/// fence itself is one, and a denial for one host still lets the principal in from other hosts.
fn allowed(rules: &[&AclRule], operations: &[Operation]) -> BTreeSet<Arc<str>> {
    let fitting = rules
        .iter()
        .filter(|rule| operations.iter().any(|operation| allows(rule, *operation)));
    fitting.map(|rule| Arc::clone(&rule.principal)).collect()
}

/// What to do if [`Applications::has_unnamed`].
pub const NAME_PRINCIPALS: &str = "allow access only to named principals, and allow truemirror to \
                                   write to its state topic with an ACL for exactly that topic";

/// How to opt out of the fence of the standby.
pub const NO_FENCE: &str = "Set mirror.policy.fence_standby = false";

/// The advice that ends each message about a fence that has been removed or may be removed by
/// another tool.
pub const KEEP_FENCE: &str = "If a tool manages the ACLs of that cluster, have it ignore User:* \
                              (Strimzi: STRIMZI_IGNORED_USERS_PATTERN), make truemirror a \
                              superuser there (Strimzi: superUsers), and set mirror.read_only to \
                              acl: docs/guide/kubernetes.md#keep-the-write-fence";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::acls::{PatternType, Permission};

    /// `principal operation resource`, with a leading `!` for a DENY. `@` is the cluster, and a
    /// name that ends with `-` is a prefix.
    fn acl(text: &str) -> AclRule {
        let words: Vec<&str> = text.trim_start_matches('!').split(' ').collect();
        AclRule {
            resource_type: match words[2] {
                "@" => ResourceType::Cluster,
                _ => ResourceType::Topic,
            },
            resource_name: words[2].replace('@', CLUSTER_NAME).into(),
            pattern_type: match words[2].ends_with('-') {
                true => PatternType::Prefixed,
                false => PatternType::Literal,
            },
            principal: format!("User:{}", words[0]).into(),
            host: "*".into(),
            operation: Operation::from_name(words[1]).unwrap(),
            permission: match text.starts_with('!') {
                true => Permission::Deny,
                false => Permission::Allow,
            },
        }
    }

    fn acls(text: &str) -> ClusterAcls {
        ClusterAcls::new(text.split(", ").map(acl).collect())
    }

    /// The producers of `t-1`, then the lookalikes, and a `?` if there are unnamed producers.
    fn producers(rules: &str, principal: &str, is_superuser: bool) -> String {
        let identity = Identity {
            state_topic: "state",
            principal: Some(principal),
            is_superuser,
        };
        let found = acls(rules).applications(&"t-1".into(), Operation::Write, identity);

        let names = |names| Vec::from_iter(names).join(" ").replace("User:", "");
        let mark = if found.has_unnamed { "?" } else { "" };
        format!("{}/{}{mark}", names(found.named), names(found.lookalikes))
    }

    #[test]
    fn the_write_fence_denies_all_writers_except_truemirror() {
        let ours = "tm all t-1, tm write state, tm alter @, !* write t-1";
        for (more, configured, expected) in [
            ("a read t-1, b write other", "User:tm", "/"),
            ("a write t-1, b all t-, c write *", "User:tm", "a b c/"),
            // The brokers map the name of the certificate.
            ("a write t-1", "User:CN=tm", "a/"),
            ("two write t-1, two write state", "User:tm", "/"),
            ("* write t-, a write t-1", "User:tm", "a/?"),
            ("a write t-1, * write state, * alter @", "User:tm", "a/"),
            ("broad all *, broad all @", "User:tm", "broad/"),
            ("broad all *, broad all @", "User:CN=tm", "broad/"),
        ] {
            let found = producers(&format!("{ours}, {more}"), configured, false);
            assert_eq!(found, expected, "{more}");
        }
    }

    #[test]
    fn a_principal_that_could_be_truemirror_is_not_denied() {
        let one = "tm all *, tm all @, a write t-1";
        let two = &format!("{one}, b all *, b all @");
        for (rules, configured, is_superuser, expected) in [
            (one, "User:CN=tm", false, "a/tm"),
            (two, "User:CN=tm", false, "a/b tm?"),
            (
                &format!("{two}, !b write t-1"),
                "User:CN=tm",
                false,
                "a/b tm",
            ),
            (two, "User:tm", false, "a b/"),
            (two, "User:root", true, "a b tm/"),
            ("tm write t-1, a write t-1", "User:tm", false, "a/"),
            ("tm write t-1, a write t-1", "User:CN=tm", false, "/a tm?"),
        ] {
            let found = producers(rules, configured, is_superuser);
            assert_eq!(found, expected, "{rules} as {configured}");
        }
    }

    #[test]
    fn only_a_deny_write_acl_for_all_users_on_one_topic_is_a_fence() {
        let all = acls("!* write a, !u write b, !* write c-, * write d");
        let found = ["a", "b", "c-", "d"].map(|topic| all.has_fence(&topic.into()));
        assert_eq!(found, [true, false, false, false]);
        assert_eq!(all.on_topic("c-1").len(), 1);
        assert!(all.on_topic("e").is_empty());
        let denials = ["!* write a", "!u write b", "!* write c-", "* write d"];
        let found = denials.map(|text| is_denial(&acl(text)));
        assert_eq!(found, [true, true, false, false]);
    }

    #[test]
    fn a_write_fence_is_kept_only_during_a_switch_or_after_mirroring_has_stopped() {
        use DesiredState::{Mirroring, Paused, Stopped};
        for (desired, is_switching, is_taken, wanted) in [
            (Mirroring, true, false, FenceState::Switching),
            (Mirroring, false, false, FenceState::Abandoned),
            (Paused, false, false, FenceState::Abandoned),
            (Stopped, false, false, FenceState::Standing),
            (Stopped, true, false, FenceState::Standing),
            (Stopped, false, true, FenceState::Taken),
            // This mirror was down during the whole failback, so it still has the fence in its
            // state record although the topic is mirrored again.
            (Mirroring, false, true, FenceState::Taken),
        ] {
            assert_eq!(FenceState::of(desired, is_switching, is_taken), wanted);
        }
    }

    #[test]
    fn a_write_fence_may_not_last_with_a_wildcard_writer_strimzi_or_unknown_acls() {
        use FenceWeakness::{Strimzi, UnknownAcls, WildcardWriter};

        let topics = [Arc::from("orders")];
        let writable_by = |principal: &str| {
            let allow = AclRule {
                permission: Permission::Allow,
                ..denial(&topics[0], &principal.into())
            };
            ClusterAcls::new([allow].into())
        };

        for (writer, server, expected) in [
            (Some("User:app"), "kafka-east:9092", None),
            (Some("User:*"), "kafka-east:9092", Some(WildcardWriter)),
            (Some("User:app"), "east-kafka-bootstrap:9092", Some(Strimzi)),
            (None, "kafka-east:9092", Some(UnknownAcls)),
        ] {
            let acls = writer.map(writable_by);
            assert_eq!(
                FenceWeakness::find(acls.as_ref(), &topics, server),
                expected
            );
        }
    }
}
