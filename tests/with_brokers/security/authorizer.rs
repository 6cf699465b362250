//! Checks that truemirror's model of Kafka's authorizer (`domain::access::authorizer`) makes the
//! same decisions as a real broker, using random sets of ACLs. Each set has its own namespace. The
//! ACLs for `*` apply to all sets, so they change from round to round.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use truemirror_config::Config;
use truemirror_domain::access::acls::{AclRule, Operation, PatternType, Permission, ResourceType};
use truemirror_domain::access::authorizer::{Acls, Authorizer, Decision, Settings};
use truemirror_domain::access::hosts::Origin;
use truemirror_domain::side::Side;
use truemirror_kafka::admin::acls::may_describe_group;
use truemirror_kafka::admin::permissions::allowed;
use truemirror_kafka::cluster::{Cluster, ClusterOptions, Lane};
use truemirror_kafka::network::dial::Secured;

use crate::security::acls::{Rule, create, delete, guarded_pair, wait_rules};
use crate::support::daemon::config;
use crate::support::kafka::KafkaCluster;
use crate::support::security::{PASSWORD, secret_file};
use crate::support::status::{scaled, seed};

const SETS_IN_ROUND: usize = 100;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The names that are asked for in each namespace. The ACLs have the same names.
const ENDINGS: [&str; 4] = ["a", "ab", "abc", "b"];

/// The client is `User:mirror` at 127.0.0.1.
const PRINCIPALS: [&str; 5] = [
    "User:mirror",
    "User:mirror",
    "User:*",
    "User:other",
    "Team:mirror",
];

const HOSTS: [&str; 9] = [
    "*",
    "*",
    "*",
    "127.0.0.1",
    "127.0.0.9",
    "localhost",
    "127.0.0.0/8",
    "127.0.0.2/31",
    "::/0",
];

const TOPIC_OPERATIONS: [Operation; 8] = [
    Operation::Read,
    Operation::Write,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];

fn random_rule(random: &mut StdRng, name: &str, pattern_type: PatternType) -> AclRule {
    let kinds = [
        ResourceType::Topic,
        ResourceType::Topic,
        ResourceType::Group,
    ];
    let permissions = [Permission::Allow, Permission::Allow, Permission::Deny];
    let operation = if random.random_bool(0.25) {
        Operation::All
    } else {
        *TOPIC_OPERATIONS.choose(random).unwrap()
    };

    AclRule {
        resource_type: *kinds.choose(random).unwrap(),
        resource_name: name.into(),
        pattern_type,
        principal: (*PRINCIPALS.choose(random).unwrap()).into(),
        host: (*HOSTS.choose(random).unwrap()).into(),
        operation,
        permission: *permissions.choose(random).unwrap(),
    }
}

/// An even round has no ACL for `*`, so some of its resources have no ACL at all.
fn random_rules(random: &mut StdRng, round: usize) -> BTreeSet<AclRule> {
    let mut rules = BTreeSet::new();
    for _ in 0..(round % 2) * 6 {
        rules.insert(random_rule(random, "*", PatternType::Literal));
    }

    for set in 0..SETS_IN_ROUND {
        for _ in 0..random.random_range(1..12) {
            let name = format!("set{set}.{}", ENDINGS.choose(random).unwrap());
            let pattern_type = *PatternType::ALL.choose(random).unwrap();
            rules.insert(random_rule(random, &name, pattern_type));
        }
    }
    rules
}

fn in_numbers(rule: &AclRule) -> Rule {
    (
        rule.resource_type.number(),
        rule.resource_name.to_string(),
        rule.pattern_type.number(),
        rule.principal.to_string(),
        rule.host.to_string(),
        rule.operation.number(),
        rule.permission.number(),
    )
}

/// A client that authenticates as `mirror`, who is not a superuser.
fn ordinary_client(kafka: &KafkaCluster) -> Cluster {
    let password = secret_file(kafka.directory(), PASSWORD);
    let login = format!(
        "[destination.security]\nprotocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"PLAIN\"\n\
         username = \"mirror\"\npassword_file = {password:?}\n"
    );
    let file = password.with_extension("toml");
    let text = config(
        &kafka.direct_bootstrap(),
        &kafka.bootstrap(),
        &["t"],
        &login,
    );
    std::fs::write(&file, text).unwrap();
    let security = Config::load(&file, None).unwrap().destination.security;

    let options = ClusterOptions {
        secured: Secured::for_command(&security, "test", TIMEOUT),
        ..ClusterOptions::new(Side::Destination, vec![kafka.bootstrap()])
    };
    Cluster::new(options).unwrap()
}

async fn assert_equal_decisions(kafka: &KafkaCluster, without_acl: Decision) {
    let mut random = StdRng::seed_from_u64(seed());
    let client = ordinary_client(kafka);
    let connection = client.any(Lane::Control).await.unwrap();
    let origin = Origin::Address([127, 0, 0, 1].into());
    let names: Vec<Arc<str>> = (0..SETS_IN_ROUND)
        .flat_map(|set| ENDINGS.map(|ending| format!("set{set}.{ending}").into()))
        .collect();

    for round in 0..scaled(4, 40) {
        let rules = random_rules(&mut random, round);
        create(kafka, &Vec::from_iter(rules.iter().map(in_numbers))).await;
        let authorizer = Authorizer {
            acls: Acls::new(&rules),
            settings: Settings {
                without_acl,
                super_users: None,
            },
        };
        let is_allowed = |kind, name: &str, operation| {
            let granted = authorizer.permissions("User:mirror", kind, name);
            granted.authorize(operation, origin) == Decision::Allowed
        };

        let operations = allowed(&connection, &names, TIMEOUT).await.unwrap();
        for name in &names {
            // A broker lists no operations to a user who may not describe the topic.
            let kind = ResourceType::Topic;
            let is_listed = is_allowed(kind, name, Operation::Describe);
            for operation in TOPIC_OPERATIONS {
                assert_eq!(
                    is_listed && is_allowed(kind, name, operation),
                    (operations[name] >> operation.number()) & 1 == 1,
                    "{operation} on topic {name}: {:#?}",
                    authorizer.acls.on(kind, name)
                );
            }

            let kind = ResourceType::Group;
            assert_eq!(
                is_allowed(kind, name, Operation::Describe),
                may_describe_group(&connection, name, TIMEOUT)
                    .await
                    .unwrap(),
                "group {name}: {:#?}",
                authorizer.acls.on(kind, name)
            );
        }

        delete(kafka, None).await;
        wait_rules(kafka, &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_authorizer_model_agrees_with_a_real_broker() {
    let lent = guarded_pair().await;
    assert_equal_decisions(lent.destination, Decision::Denied).await;
}

/// For `tests/run full`: the test starts a cluster.
mod long {
    use super::*;
    use crate::support::kafka;
    use crate::support::security::with_sasl;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_authorizer_model_agrees_with_a_broker_that_allows_everyone_by_default() {
        let options = with_sasl(kafka::ClusterOptions {
            client_protocol: "SASL_PLAINTEXT".into(),
            ..kafka::ClusterOptions::new("open")
        });
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let options = options
            .with("authorizer.class.name", authorizer)
            .with("super.users", "User:ANONYMOUS")
            .with("allow.everyone.if.no.acl.found", "true");

        let kafka = KafkaCluster::start(options).await;
        assert_equal_decisions(&kafka, Decision::Allowed).await;
    }
}
