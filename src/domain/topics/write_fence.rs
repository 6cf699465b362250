//! The *write fence* of a switch: an ACL that denies all users Write on a source topic, so that
//! producers cannot write to the old cluster. This file decides when the fence stays, and how the
//! reverse mirror takes it over. That mirror must write to the topic itself, so it denies each
//! producer by name instead.
//!
//! Each fence has a random ID, which is stored in the topic's *state record* in truemirror's state
//! topic. The mirror that takes a fence over stores this ID too, and the mirror that set the fence
//! then drops it. So exactly one mirror removes the ACL, and no mirror mistakes the fence of a
//! later switch for an earlier one.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::read_only::rule;
use crate::access::acls::{AclRule, Operation, ResourceType};
use crate::access::authorizer::{Acls, CLUSTER_NAME, EVERYBODY, allows};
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

/// The principals that a cluster's ACLs allow to write to a topic.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Writers {
    /// The principals of truemirror, which no fence may deny.
    pub own: Vec<Arc<str>>,
    /// The other named principals. Leaves out a principal that an administrator has denied already.
    pub named: Vec<Arc<str>>,
    /// An ACL allows all users to write. The writers then have no known names, so no deny ACL can
    /// keep them out and still let truemirror in.
    pub has_wildcard: bool,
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

    /// Returns the principals that may write to a topic, split into truemirror's and the others.
    ///
    /// `configured` is the principal of this process. Other truemirror processes can have different
    /// principals, and brokers can map names. So a principal also counts as truemirror's if it may
    /// both write to the state topic and write control records, and an ACL grants it one of these
    /// permissions by name. Returns `None` if truemirror may be among the writers, but cannot be
    /// distinguished from them.
    pub fn writers(
        &self,
        topic: &Arc<str>,
        state_topic: &str,
        configured: Option<&str>,
    ) -> Option<Writers> {
        let on_topic = self.on_topic(topic);
        let mut writers = allowed(&on_topic, &[Operation::Write]);
        let has_wildcard = writers.remove(EVERYBODY);
        let is_named = configured.is_some_and(|principal| writers.remove(principal));

        let on_cluster = self.0.on(ResourceType::Cluster, CLUSTER_NAME);
        let marker_operations = [Operation::Alter, Operation::ClusterAction];
        let own_permissions = [
            Holders::of(&self.on_topic(state_topic), &[Operation::Write], is_named),
            Holders::of(&on_cluster, &marker_operations, is_named),
        ];
        let is_own = |principal: &Arc<str>| {
            let has_by_name = |right: &Holders| right.named.contains(principal);
            own_permissions.iter().any(has_by_name)
                && own_permissions
                    .iter()
                    .all(|right| right.is_everybody || has_by_name(right))
        };
        let (mut own, mut others): (Vec<_>, Vec<_>) = writers.into_iter().partition(is_own);
        // Leave out the principals that are already denied. Their ACLs are then not recorded as
        // ours, and truemirror does not remove them when it stops mirroring the topic.
        others.retain(|principal| !on_topic.contains(&&denial(topic, principal)));

        let is_recognised = is_named || !own.is_empty();
        let may_be_anybody = own_permissions.iter().all(|right| right.is_everybody);
        if !is_recognised && may_be_anybody && !others.is_empty() {
            return None;
        }
        own.extend(configured.map(Arc::from));
        Some(Writers {
            own,
            named: others,
            has_wildcard,
        })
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

/// The principals that have a permission which truemirror needs.
struct Holders {
    named: BTreeSet<Arc<str>>,
    is_everybody: bool,
}

impl Holders {
    /// `is_own_named` says that truemirror's configured principal is among the topic's writers.
    fn of(rules: &[&AclRule], operations: &[Operation], is_own_named: bool) -> Self {
        let named = allowed(rules, operations);
        // With allow.everyone.if.no.acl.found, a resource without ACLs is open to all.
        let is_everybody = (rules.is_empty() && !is_own_named) || named.contains(EVERYBODY);
        Self {
            named,
            is_everybody,
        }
    }
}

/// Returns the principals that these ACLs allow one of the operations. Deny ACLs are ignored: the
/// fence itself is one, and a denial for one host still lets the principal in from other hosts.
pub(super) fn allowed(rules: &[&AclRule], operations: &[Operation]) -> BTreeSet<Arc<str>> {
    let fitting = rules
        .iter()
        .filter(|rule| operations.iter().any(|operation| allows(rule, *operation)));
    fitting.map(|rule| Arc::clone(&rule.principal)).collect()
}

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

    #[test]
    fn the_write_fence_denies_all_writers_except_truemirror() {
        let ours = "tm all t-1, tm write state, tm alter @";
        for (more, configured, named, has_wildcard) in [
            ("a read t-1, b write other", "tm", "", false),
            ("a write t-1, b all t-, c write *", "tm", "abc", false),
            // The brokers map the name of the certificate.
            ("a write t-1", "CN=tm", "a", false),
            ("two write *, two cluster_action @", "tm", "", false),
            ("a write t-1, !a write t-1, b write t-1", "tm", "b", false),
            ("* write t-, a write t-1", "tm", "a", true),
        ] {
            let configured = format!("User:{configured}");
            let all = acls(&format!("{ours}, !* write t-1, {more}"));
            let named = named.chars().map(|name| format!("User:{name}").into());
            let found = all
                .writers(&"t-1".into(), "state", Some(&configured))
                .unwrap();
            assert_eq!(found.named, Vec::<Arc<str>>::from_iter(named), "{more}");
            assert_eq!(found.has_wildcard, has_wildcard, "{more}");
            assert!(found.own.contains(&configured.into()), "{more}");
        }
    }

    #[test]
    fn without_state_topic_acls_truemirror_is_known_only_by_its_configured_name() {
        let all = acls("tm write t, a write t");
        let writers = |configured| all.writers(&"t".into(), "state", configured);
        assert_eq!(
            writers(Some("User:tm")).unwrap().named,
            [Arc::<str>::from("User:a")]
        );
        assert_eq!(writers(Some("User:CN=tm")), None);
        assert_eq!(writers(None), None);
    }

    #[test]
    fn wildcard_permissions_do_not_identify_a_writer_as_truemirror() {
        let all = acls("tm write t, a write t, * write state, * alter @");
        let writers = all.writers(&"t".into(), "state", Some("User:tm"));
        assert_eq!(writers.unwrap().named, [Arc::<str>::from("User:a")]);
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
