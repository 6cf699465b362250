//! Damages the standby of two clusters that mirror to each other, in one way at a time and without
//! truemirror's knowledge. Afterward, either the standby is back in sync, or `status` reports the
//! damage, whichever cluster's truemirror process it asks.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;
use truemirror_domain::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use truemirror_domain::types::TopicPartition;
use truemirror_host::simulated;

use super::stage::{Host, Stage, produce};
use super::table::{EAST, WEST, configure_pair};
use crate::chance::{chance, millis_below, offset_between};
use crate::kafka::log::Log;
use crate::kafka::{APPLICATIONS, Configs, Kafka, State};
use crate::seeds;

/// The time that truemirror gets to notice a damage. It is longer than the grace period before a
/// difference between the clusters is reported, plus two of the periodic comparisons.
const NOTICING_TIME: Duration = Duration::from_secs(220);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    DeletedTopic,
    ReplacedTopic,
    AddedPartition,
    LostLeader,
    LostReplica,
    LostFirstRecords,
    LostLastRecords,
    AddedRecords,
    RemovedOffset,
    LoweredOffset,
    RaisedOffset,
    MemberOfGroup,
    LostGroupCoordinator,
    RemovedAcl,
    DenyingAcl,
    ChangedConfig,
    ChangedRetention,
}

impl Damage {
    const ALL: [Self; 17] = [
        Self::DeletedTopic,
        Self::ReplacedTopic,
        Self::AddedPartition,
        Self::LostLeader,
        Self::LostReplica,
        Self::LostFirstRecords,
        Self::LostLastRecords,
        Self::AddedRecords,
        Self::RemovedOffset,
        Self::LoweredOffset,
        Self::RaisedOffset,
        Self::MemberOfGroup,
        Self::LostGroupCoordinator,
        Self::RemovedAcl,
        Self::DenyingAcl,
        Self::ChangedConfig,
        Self::ChangedRetention,
    ];

    /// Applies the damage. `amount` varies its size, and must be below 40.
    fn apply(self, standby: &mut State, amount: i64) {
        match self {
            Self::DeletedTopic => standby.delete_topic("orders"),
            Self::ReplacedTopic => {
                standby.delete_topic("orders");
                standby.create_topic("orders", 2, Configs::new());
            }
            Self::AddedPartition => standby.add_partitions_up_to("orders", 3),
            Self::LostLeader => standby.partition("orders", 0).unwrap().lose_leader(),
            Self::LostReplica => standby.partition("orders", 0).unwrap().lose_follower(),
            Self::LostFirstRecords => orders(standby).expire(40 + amount),
            Self::LostLastRecords => standby.partition("orders", 0).unwrap().lose_tail(100),
            Self::AddedRecords => {
                let (batch, _) = orders(standby).read(0..100, 1);
                orders(standby).append(&batch);
            }
            Self::RemovedOffset => standby.group("billing").offsets.clear(),
            Self::LoweredOffset => set_offset(standby, amount),
            Self::RaisedOffset => set_offset(standby, 60 + amount),
            Self::MemberOfGroup => standby.group("billing").has_consumers = true,
            Self::LostGroupCoordinator => standby.group("billing").has_lost_coordinator = true,
            Self::RemovedAcl => standby
                .acls
                .retain(|rule| *rule != read_acl(Permission::Allow)),
            Self::DenyingAcl => standby.acls.extend([read_acl(Permission::Deny)]),
            Self::ChangedConfig => set_config(standby, "min.compaction.lag.ms", amount),
            Self::ChangedRetention => set_config(standby, "retention.ms", amount * 86_400_000),
        }
    }

    /// True if another program could apply this damage again as soon as truemirror has corrected
    /// it.
    fn can_recur(self) -> bool {
        matches!(
            self,
            Self::RemovedOffset
                | Self::LoweredOffset
                | Self::RemovedAcl
                | Self::ChangedConfig
                | Self::ChangedRetention
        )
    }

    /// Returns a word that the message of `status` about this damage must contain.
    fn subject(self) -> &'static str {
        match self {
            Self::RemovedOffset
            | Self::LoweredOffset
            | Self::RaisedOffset
            | Self::MemberOfGroup
            | Self::LostGroupCoordinator => "billing",
            Self::RemovedAcl | Self::DenyingAcl => APPLICATIONS,
            _ => "orders",
        }
    }
}

fn orders(cluster: &mut State) -> &mut Log {
    &mut cluster.partition("orders", 0).unwrap().log
}

pub(super) fn set_offset(cluster: &mut State, offset: i64) {
    let offsets = &mut cluster.group("billing").offsets;
    offsets
        .entry(TopicPartition::new("orders", 0))
        .or_default()
        .offset = offset;
}

pub(super) fn offset(cluster: &mut State) -> Option<i64> {
    Some(cluster.group("billing").offsets.values().next()?.offset)
}

fn set_config(cluster: &mut State, key: &str, value: i64) {
    let configs = &mut cluster.topics.get_mut("orders").unwrap().configs;
    configs.insert(key.to_owned(), value.to_string());
}

pub(super) fn read_acl(permission: Permission) -> AclRule {
    AclRule {
        resource_type: ResourceType::Topic,
        resource_name: "orders".into(),
        pattern_type: PatternType::Literal,
        principal: APPLICATIONS.into(),
        host: "*".into(),
        operation: Operation::Read,
        permission,
    }
}

/// Everything that an application would see on a cluster, except the offset of its group.
fn visible_state(cluster: &Kafka) -> String {
    let state = cluster.state();
    let topic = state.topics.get("orders").map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let log = &partition.log;
            (
                partition.serving_replicas(),
                log.start()..log.end(),
                log.committed(),
            )
        });
        (&topic.configs, Vec::from_iter(partitions))
    });
    format!("{topic:?} {:?}", state.acls)
}

/// Returns the exit code of `status`, and the codes of the reported problems whose text contains
/// `word`.
async fn findings_about(stage: &Stage, host: Host, word: &str) -> (u8, BTreeSet<String>) {
    let printed = stage.run(host, "status --json").await;
    let status: Value = serde_json::from_str(&printed.stdout).unwrap();

    let verdicts = status["mirrors"].as_array().unwrap().iter();
    let codes = verdicts
        .flat_map(|verdict| verdict["findings"].as_array().unwrap())
        .filter(|finding| finding["text"].as_str().unwrap().contains(word))
        .map(|finding| finding["code"].as_str().unwrap().to_owned());
    (printed.exit_code, codes.collect())
}

async fn healthy_pair() -> Stage {
    let mut stage = Stage::with_brokers(2);
    stage.east.state().acls.insert(read_acl(Permission::Allow));
    configure_pair(&stage, "acls.include = ['TOPIC;orders']");
    stage.start_together(&[WEST, EAST]).await;

    // Sometimes switch to west and back first. truemirror treats the log start offsets and the
    // consumer groups of a standby differently if it has once been active.
    if chance(25) {
        stage.operate(WEST, "switch --to west --yes").await;
        stage.operate(EAST, "switch --to east --yes").await;
    }
    produce(&stage.east, "orders", 10);
    sleep(Duration::from_secs(5) + millis_below(30_000)).await;
    stage
}

async fn damage_and_judge(damage: Damage, recurs: bool) {
    simulated::start();
    let stage = healthy_pair().await;
    let healthy = visible_state(&stage.west);
    assert_eq!(
        findings_about(&stage, EAST, damage.subject()).await,
        (0, BTreeSet::new())
    );

    let amount = offset_between(1, 39);
    stage.west.change(|state| damage.apply(state, amount));
    stage.east.change(|state| set_offset(state, 50));
    assert!(
        visible_state(&stage.west) != healthy || damage.subject() == "billing",
        "{damage:?} has no effect"
    );

    let again = stage.west.wait_for(2 * NOTICING_TIME, |state| {
        damage.apply(state, amount);
        None::<()>
    });
    let asking = async {
        sleep(NOTICING_TIME).await;
        let at_west = findings_about(&stage, WEST, damage.subject()).await;
        (
            at_west,
            findings_about(&stage, EAST, damage.subject()).await,
        )
    };
    let (at_west, at_east) = tokio::select! {
        _ = again, if recurs => panic!("status does not end"),
        both = Box::pin(asking) => both,
    };

    let is_healed =
        visible_state(&stage.west) == healthy && offset(&mut stage.west.state()) == Some(50);
    println!("{damage:?}, recurs: {recurs}, healed: {is_healed}, status: {at_west:?}");
    assert!(
        at_west == at_east,
        "{damage:?}: the sites differ: {at_west:?} {at_east:?}"
    );

    // The configuration may ask for fewer replicas on the standby, so `status` reports a lost
    // replica only as a note, with exit code 0.
    let (exit_code, codes) = at_west;
    let is_named = !codes.is_empty() && (exit_code != 0 || damage == Damage::LostReplica);
    assert!(
        is_healed || is_named,
        "{damage:?} is neither healed nor named"
    );
}

#[test]
fn status_reports_any_damage_to_the_standby_that_is_not_repaired() {
    let once = Damage::ALL.map(|damage| (damage, false));
    let recurring = Damage::ALL.into_iter().filter(|damage| damage.can_recur());
    let cases: Vec<_> = once
        .into_iter()
        .chain(recurring.map(|damage| (damage, true)))
        .collect();

    let seeds = seeds::from_env("TRUEMIRROR_DAMAGES", cases.len().try_into().unwrap());
    seeds::assert_all_pass(seeds, |seed| {
        let (damage, recurs) = cases[usize::try_from(seed).unwrap() % cases.len()];
        seeds::run(seed, Box::pin(damage_and_judge(damage, recurs)))
    });
}
