//! Decides which mirrored topics on the destination get an ACL that denies Write, so that clients
//! cannot write to them (`mirror.read_only = "acl"`). The caller creates and removes the ACLs.
//!
//! An ACL is ours if the topic's state record says so ([`TopicValue::write_denied`]). truemirror
//! sets that flag before it creates the ACL, unless the ACL already exists, and clears it after
//! removing the ACL. A crash can therefore leave a flag without an ACL, but never an ACL without a
//! flag. ACLs created by operators are kept.
//!
//! DENY wins over ALLOW, and `User:*` means all users. Only superusers can still write, because
//! brokers do not check ACLs for them. So truemirror denies nothing unless its own principal is a
//! superuser.

use std::sync::Arc;

use crate::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::TopicValue;

/// Protection against other writers (`mirror.read_only`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadOnlyPolicy {
    /// Detect other writers: the partition becomes FAILED.
    #[default]
    Detect,
    /// An ACL denies Write to other writers.
    Acl,
}

/// The reason that is shown for a partition whose mirroring has ended, but whose topic still has
/// the deny ACL. Such a partition is shown as STOPPING ([`TopicValue::shown`]).
pub const LIFTING: &str =
    "all records are copied; waiting for the removal of the ACL that denies Write";

/// The name prefix of unused groups. truemirror creates an ACL on such a group to test whether its
/// principal is a superuser.
const PROBE: &str = "truemirror-probe-";

/// The ACL that denies Write on a topic to all users.
pub fn rule(topic: &Arc<str>) -> AclRule {
    AclRule {
        resource_type: ResourceType::Topic,
        resource_name: Arc::clone(topic),
        pattern_type: PatternType::Literal,
        principal: "User:*".into(),
        host: "*".into(),
        operation: Operation::Write,
        permission: Permission::Deny,
    }
}

/// The topic of this ACL, if the ACL denies Write to all users.
pub fn topic_of(rule: &AclRule) -> Option<&Arc<str>> {
    (*rule == self::rule(&rule.resource_name)).then_some(&rule.resource_name)
}

/// The name of an unused group; `number` is random.
pub fn probe_group(number: u64) -> Arc<str> {
    format!("{PROBE}{number:016x}").into()
}

/// The ACL that denies Describe on a group to everyone but superusers.
pub fn probe(group: &Arc<str>) -> AclRule {
    AclRule {
        resource_type: ResourceType::Group,
        resource_name: Arc::clone(group),
        pattern_type: PatternType::Literal,
        principal: "User:*".into(),
        host: "*".into(),
        operation: Operation::Describe,
        permission: Permission::Deny,
    }
}

/// True for an ACL of [`probe`].
pub fn is_probe(rule: &AclRule) -> bool {
    rule.resource_name.starts_with(PROBE) && *rule == probe(&rule.resource_name)
}

/// The next step for the ACL of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclAction {
    /// Create the ACL and record it as ours.
    Deny,
    /// Keep our ACL, or create it again.
    Keep,
    /// Remove our ACL while the topic is mirrored.
    Lift,
    /// Do nothing: either the ACL is not ours, or the `stop` command removes it when it restores
    /// the topic's configs.
    Nothing,
}

/// Returns the next step for the ACL of a topic. `denies` is true if the mirror is configured to
/// deny Write. `is_held` is true if the topic belongs to this mirror: if two mirrors select the
/// same topic, only one gets it.
pub fn acl_action(denies: bool, topic: &TopicValue, is_held: bool) -> AclAction {
    match (topic.desired, topic.write_denied, denies) {
        (DesiredState::Stopped, _, _) => AclAction::Nothing,
        (_, true, true) => AclAction::Keep,
        // A planned switch has set this ACL to keep producers off the old cluster, and this mirror
        // has inherited it. It stays, whatever `mirror.read_only` says.
        (_, true, false) if topic.write_fences.taken.is_some() => AclAction::Nothing,
        // The state record says that the ACL is ours, and the configuration no longer asks for it.
        (_, true, false) => AclAction::Lift,
        (DesiredState::Mirroring, false, true) if is_held && topic.is_held() => AclAction::Deny,
        (DesiredState::Paused, false, true) if topic.may_be_denied() => AclAction::Deny,
        (DesiredState::Mirroring | DesiredState::Paused, false, _) => AclAction::Nothing,
    }
}

/// All cluster operations (Kafka's `AclEntry.supportedOperations` of CLUSTER). A superuser has all
/// of them.
const OF_CLUSTER: [Operation; 7] = [
    Operation::Create,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
    Operation::Alter,
    Operation::Describe,
];

/// The cluster operations that are missing in `allowed`, which has one bit per operation. Empty if
/// the cluster does not report our authorized operations.
pub fn denied_of_cluster(allowed: i32) -> Vec<Operation> {
    let is_known = allowed != i32::MIN;
    let lacks = |operation: &Operation| (allowed >> operation.number()) & 1 == 0;
    OF_CLUSTER
        .into_iter()
        .filter(|operation| is_known && lacks(operation))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::acls;
    use crate::types::TopicId;

    #[test]
    fn the_read_only_acl_is_recognized_only_if_all_fields_match() {
        let topic: Arc<str> = "t".into();
        assert_eq!(
            rule(&topic).to_string(),
            "DENY WRITE on TOPIC t (LITERAL) for User:* from *"
        );
        assert_eq!(topic_of(&rule(&topic)), Some(&topic));
        let one = rule(&topic);
        for other in [
            acls::example_rule("t"),
            AclRule {
                pattern_type: PatternType::Prefixed,
                ..one.clone()
            },
            AclRule {
                principal: "User:u".into(),
                ..one.clone()
            },
            AclRule {
                host: "10.0.0.1".into(),
                ..one.clone()
            },
            AclRule {
                operation: Operation::All,
                ..one.clone()
            },
            AclRule {
                permission: Permission::Allow,
                ..one
            },
        ] {
            assert_eq!(topic_of(&other), None, "{other}");
        }
        let group = probe_group(255);
        assert_eq!(&*group, "truemirror-probe-00000000000000ff");
        assert!(is_probe(&probe(&group)));
        assert!(!is_probe(&probe(&"another".into())));
        assert!(!is_probe(&rule(&group)));
    }

    /// A topic whose config overrides have been applied.
    fn topic(desired: DesiredState, write_denied: bool) -> TopicValue {
        TopicValue {
            desired,
            write_denied,
            restored_configs: vec![("retention.ms".into(), None)],
            ..TopicValue::default()
        }
    }

    #[test]
    fn mirrored_topics_get_a_read_only_acl_and_stopped_topics_do_not() {
        use DesiredState::{Mirroring, Paused, Stopped};
        // (desired state, ACL is already ours; the action with and without `read_only = "acl"`)
        for (desired, ours, with, without) in [
            (Mirroring, false, AclAction::Deny, AclAction::Nothing),
            (Mirroring, true, AclAction::Keep, AclAction::Lift),
            (Paused, false, AclAction::Deny, AclAction::Nothing),
            (Paused, true, AclAction::Keep, AclAction::Lift),
            (Stopped, false, AclAction::Nothing, AclAction::Nothing),
            (Stopped, true, AclAction::Nothing, AclAction::Nothing),
        ] {
            let topic = topic(desired, ours);
            assert_eq!(acl_action(true, &topic, true), with, "{desired:?} {ours}");
            assert_eq!(
                acl_action(false, &topic, true),
                without,
                "{desired:?} {ours}"
            );
        }
        // No ACL is created for a topic that may belong to another mirror, or whose config
        // overrides have not been applied yet.
        assert_eq!(
            acl_action(true, &topic(Mirroring, false), false),
            AclAction::Nothing
        );
        assert_eq!(
            acl_action(true, &topic(Mirroring, true), false),
            AclAction::Keep
        );
        for desired in [Mirroring, Paused] {
            let unheld = TopicValue {
                restored_configs: Vec::new(),
                ..topic(desired, false)
            };
            assert_eq!(acl_action(true, &unheld, true), AclAction::Nothing);
            let recreated = |ours| TopicValue {
                recreating: Some(TopicId([1; 16])),
                ..topic(desired, ours)
            };
            assert_eq!(
                acl_action(true, &recreated(false), true),
                AclAction::Nothing
            );
            assert_eq!(acl_action(true, &recreated(true), true), AclAction::Keep);
        }
    }

    #[test]
    fn a_principal_missing_a_cluster_operation_is_not_a_superuser() {
        let all = OF_CLUSTER
            .iter()
            .fold(0, |bits, operation| bits | (1 << operation.number()));
        assert_eq!(denied_of_cluster(all), []);
        assert_eq!(denied_of_cluster(i32::MIN), [], "not known is not missing");
        let without = all & !(1 << Operation::ClusterAction.number());
        assert_eq!(denied_of_cluster(without), [Operation::ClusterAction]);
        assert_eq!(denied_of_cluster(0).len(), OF_CLUSTER.len());
    }

    #[test]
    fn the_deny_write_acl_of_a_switch_is_kept_even_if_read_only_is_set_to_detect() {
        let mut topic = TopicValue {
            desired: DesiredState::Mirroring,
            write_denied: true,
            ..TopicValue::default()
        };
        topic.write_fences.taken = Some(7);
        assert_eq!(acl_action(false, &topic, true), AclAction::Nothing);
    }
}
