//! The part of `truemirror plan` that covers `read_only = "acl"`. It lists the ACLs that would deny
//! Write on the mirrored topics, each with the command that removes it manually.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::access::acls::{AclRule, ResourceType};
use truemirror_domain::access::authorizer::Acls;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::read_only::{AclAction, ReadOnlyPolicy, acl_action, rule, topic_of};
use truemirror_kafka::cluster::tools::Tools;
use truemirror_readiness::Finding;

use super::rows::{Action, Row};
use crate::survey::topics::MirrorTopics;
use crate::survey::{MirrorClusters, read_only};

const WHAT: &str = "read-only acl";

/// One row for each topic that has truemirror's Deny ACL, or would get it.
pub(super) async fn rows(clusters: &MirrorClusters<'_>, topics: &MirrorTopics) -> Vec<Row> {
    let denies = clusters.mirror.read_only == ReadOnlyPolicy::Acl;
    let known = clusters
        .states
        .topics(&clusters.mirror.name.as_str().into());
    let recorded: BTreeMap<Arc<str>, TopicValue> = known
        .into_iter()
        .filter(|(_, topic)| topic.write_denied)
        .collect();
    if !denies && recorded.is_empty() {
        return Vec::new();
    }

    let failure = |error: Finding| {
        let action = if error.is(Code::NotFenced) {
            Action::Refused
        } else {
            Action::Unknown
        };
        clusters.note(WHAT, action, error.in_one_line())
    };
    let rules = match read_only::acls(clusters.destination).await {
        Ok(rules) => rules,
        Err(error) => return vec![failure(error)],
    };

    let mirror = clusters.mirror.name.as_str();
    let tools = &clusters.destination.tools;
    let mut rows: Vec<Row> = recorded
        .iter()
        .map(|(name, topic)| {
            let is_held = true;
            let action = acl_action(denies, topic, is_held);
            recorded_row(mirror, name, action, &rules, tools)
        })
        .collect();

    let unrecorded: Vec<_> = topics
        .iter()
        .filter(|(name, topic)| denies && topic.is_mirrored() && !recorded.contains_key(*name))
        .collect();
    if unrecorded.is_empty() {
        return rows;
    }

    if let Err(error) = read_only::may_be_superuser(clusters.destination).await {
        rows.push(failure(error));
        return rows;
    }

    let acls = Acls::new(&rules);
    for (name, topic) in unrecorded {
        rows.push(if topic.has_write_fence {
            write_fence_row(mirror, name)
        } else {
            new_row(mirror, name, &acls, tools)
        });
    }
    rows
}

/// Returns the row for a topic whose Deny ACL truemirror created, according to the state topic.
fn recorded_row(
    mirror: &str,
    topic: &Arc<str>,
    planned: AclAction,
    rules: &BTreeSet<AclRule>,
    tools: &Tools,
) -> Row {
    let rule = rule(topic);
    let exists = rules.contains(&rule);
    let (action, message) = match planned {
        AclAction::Keep | AclAction::Deny if exists => (
            Action::Leave,
            "created by truemirror, which removes it on switch or failover",
        ),
        AclAction::Keep | AclAction::Deny => (
            Action::Create,
            "another tool removed it; truemirror removes it on switch or failover",
        ),
        AclAction::Lift => (Action::Remove, "mirror.read_only is now \"detect\""),
        AclAction::Nothing => (
            Action::Remove,
            "when all partitions of the topic are stopped",
        ),
    };

    let by_hand = tools.allow_writes_to_each(&[topic]);
    Row::new(mirror, WHAT, rule.to_string(), action)
        .remark(format!("{message}; to remove it manually, run: {by_hand}"))
}

fn write_fence_row(mirror: &str, topic: &Arc<str>) -> Row {
    let message = "the write fence of a switch; truemirror takes it over, and removes it on the \
                   next switch or failover";
    Row::new(mirror, WHAT, rule(topic).to_string(), Action::Leave).remark(message)
}

/// Returns the row for a topic on which truemirror has not created a Deny ACL yet.
fn new_row(mirror: &str, topic: &Arc<str>, acls: &Acls, tools: &Tools) -> Row {
    let rule = rule(topic);
    let on_topic = acls.on(ResourceType::Topic, topic);
    if on_topic.contains(&&rule) {
        let message =
            "another tool created it; truemirror does not remove it on switch or failover";
        return Row::new(mirror, WHAT, rule.to_string(), Action::Leave).remark(message);
    }

    let lockout_warning = if on_topic.iter().any(|other| topic_of(other).is_none()) {
        ""
    } else {
        "only if the cluster is known to be closed, because with \
         allow.everyone.if.no.acl.found=true the first ACL on the topic locks out consumers; "
    };
    let by_hand = tools.allow_writes_to_each(&[topic]);
    Row::new(mirror, WHAT, rule.to_string(), Action::Create).remark(format!(
        "{lockout_warning}truemirror removes it on switch or failover; to remove it manually, run: \
         {by_hand}"
    ))
}

#[cfg(test)]
mod tests {
    use truemirror_domain::access::acls::example_rule as allow_read;
    use truemirror_domain::side::Side;

    use super::*;

    const COMMAND: &str = "kafka-acls.sh --bootstrap-server b:9092 --remove --force \
                           --deny-principal 'User:*' --operation Write --topic t";

    fn tools() -> Tools {
        Tools::example(Side::Destination)
    }

    #[test]
    fn a_new_acl_shows_its_removal_command_and_a_lockout_warning() {
        let topic: Arc<str> = "t".into();
        for (there, shut_out) in [(vec![], true), (vec![allow_read("t")], false)] {
            let row = new_row("m", &topic, &Acls::new(&there), &tools());
            assert_eq!(
                row.name,
                "DENY WRITE on TOPIC t (LITERAL) for User:* from *"
            );
            assert_eq!(row.action, Action::Create);
            assert!(row.remark.ends_with(COMMAND), "{}", row.remark);
            assert_eq!(row.remark.contains("locks out"), shut_out, "{}", row.remark);
        }
        let theirs = new_row("m", &topic, &Acls::new(&[rule(&topic)]), &tools());
        assert_eq!(theirs.action, Action::Leave);
        assert!(theirs.remark.contains("another tool created it"));
    }

    #[test]
    fn a_deny_acl_of_truemirror_is_kept_recreated_or_removed_and_shows_its_removal_command() {
        let topic: Arc<str> = "t".into();
        let there = BTreeSet::from([rule(&topic)]);
        for (step, there, action) in [
            (AclAction::Keep, &there, Action::Leave),
            (AclAction::Keep, &BTreeSet::new(), Action::Create),
            (AclAction::Lift, &there, Action::Remove),
            (AclAction::Nothing, &there, Action::Remove),
        ] {
            let row = recorded_row("m", &topic, step, there, &tools());
            assert_eq!(row.action, action, "{step:?}");
            assert!(row.remark.ends_with(COMMAND), "{}", row.remark);
        }
    }
}
