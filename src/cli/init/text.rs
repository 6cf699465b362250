//! The text of the configuration that `init` writes. Must not read or write files.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::security::Keys;
use crate::cli::output::{abridged, counted};
use crate::cli::quoting::value;
use crate::config::NamePatterns;
use crate::domain::address::Address;
use crate::domain::topics::desired::may_be_mirrored;
use crate::kafka::cluster::{Metadata, TopicMetadata};

/// The most names in one comment.
const NAMED: usize = 20;

/// One cluster: its connection settings and its metadata.
#[derive(Debug)]
pub(super) struct Detected {
    pub(super) servers: Vec<Address>,
    pub(super) keys: Keys,
    pub(super) metadata: Arc<Metadata>,
}

impl Detected {
    /// The cluster in one line.
    pub(super) fn summary(&self) -> String {
        let id = self.metadata.cluster_id.as_deref().unwrap_or("without id");
        format!(
            "cluster {id}, {}, {}",
            counted(self.metadata.brokers.len(), "broker"),
            self.keys.protocol()
        )
    }
}

/// The topics of the source that a mirror can have. Names with two underscores in front belong to programs, such as truemirror.
pub(super) fn usual(source: &Metadata) -> BTreeMap<&str, &TopicMetadata> {
    let topics = source.topics.iter().map(|(name, topic)| (&**name, topic));
    topics
        .filter(|(name, topic)| may_be_mirrored(name, topic.is_internal) && !name.starts_with("__"))
        .collect()
}

/// The configuration of one mirror. `topics` are patterns.
pub(super) fn configuration(
    mirror: &str,
    source: &Detected,
    destination: &Detected,
    topics: &[String],
) -> String {
    let brokers = destination.metadata.brokers.iter();
    let brokers: Vec<String> = brokers
        .map(|(id, node)| format!("{id} at {}", node.address))
        .collect();
    let cluster_id = source.metadata.cluster_id.as_deref().map(|id| {
        format!(
            "cluster_id = {}   # truemirror refuses another cluster at these addresses\n",
            value(id)
        )
    });
    format!(
        r#"# Written by truemirror init. truemirror.example.toml has every key with its default.
# After a change, run truemirror check. A running truemirror puts changed [[mirror]] tables in force at once.

[destination]   # truemirror copies to {to}
bootstrap_servers = {to_servers}
# broker_id = 1   # for one process beside each broker: the id of its broker. Here: {brokers}

[destination.security]
{to_keys}
[[mirror]]
name = {name}   # in commands and metrics

[mirror.source]   # truemirror copies from {from}
bootstrap_servers = {from_servers}
{cluster_id}
[mirror.source.security]
{from_keys}
[mirror.topics]
on_unselected = "keep"   # a topic that drops out of include stays read-only until truemirror stop
# Regular expressions that match whole names. ".*" also includes topics of the future.
include = [
{included}]
{left_out}"#,
        to = comment(&destination.summary()),
        to_servers = servers(&destination.servers),
        brokers = comment(&shortened(&brokers)),
        to_keys = destination.keys.lines(),
        name = value(mirror),
        from = comment(&source.summary()),
        from_servers = servers(&source.servers),
        cluster_id = cluster_id.unwrap_or_default(),
        from_keys = source.keys.lines(),
        included = included(topics, &source.metadata),
        left_out = left_out(topics, &source.metadata),
    )
}

fn servers(servers: &[Address]) -> String {
    let quoted = servers.iter().map(|server| value(&server.to_string()));
    format!("[{}]", quoted.collect::<Vec<_>>().join(", "))
}

/// Text of a cluster in a comment must not begin a new line.
fn comment(text: &str) -> String {
    text.replace(char::is_control, "?")
}

/// The first names, and the number of the others.
pub(super) fn shortened(names: &[impl AsRef<str>]) -> String {
    abridged(names, NAMED)
}

/// One line for each pattern, with what it matches now.
fn included(topics: &[String], source: &Metadata) -> String {
    let mut lines = String::new();
    for text in topics {
        let mut one = NamePatterns::default();
        // An invalid pattern matches nothing. Parsing the configuration reports it later.
        one.push(text).ok();
        let matched: Vec<_> = source
            .topics
            .iter()
            .filter(|(name, topic)| one.matches(name) && may_be_mirrored(name, topic.is_internal))
            .collect();
        let remark = match &*matched {
            [] => "no topic now".to_owned(),
            [(_, topic)] => counted(topic.partitions.len(), "partition"),
            several => {
                let names: Vec<&str> = several.iter().map(|(name, _)| &***name).collect();
                comment(&shortened(&names))
            }
        };
        lines.push_str(&format!("  {},   # {remark}\n", value(text)));
    }
    lines
}

/// A comment with the topics of the source that no pattern matches.
fn left_out(topics: &[String], source: &Metadata) -> String {
    let mut all = NamePatterns::default();
    for text in topics {
        all.push(text).ok();
    }
    let names: Vec<&str> = source
        .topics
        .iter()
        .filter(|(name, topic)| may_be_mirrored(name, topic.is_internal) && !all.matches(name))
        .map(|(name, _)| &**name)
        .collect();
    if names.is_empty() {
        return String::new();
    }
    format!("# Not included: {}\n", comment(&shortened(&names)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::domain::types::{BrokerId, LeaderEpoch};
    use crate::kafka::cluster::{Node, PartitionMetadata};
    use crate::wire::error_code::ErrorCode;

    fn found(host: &str, id: &str, topics: &[(&str, i32)]) -> Detected {
        let address: Address = format!("{host}:9092").parse().unwrap();
        let partition = || PartitionMetadata {
            leader: None,
            leader_epoch: LeaderEpoch(0),
            replicas: Vec::new(),
            isr: Vec::new(),
            error: ErrorCode::NONE,
        };
        let topics = topics.iter().map(|(name, count)| {
            let topic = TopicMetadata {
                topic_id: Default::default(),
                is_internal: *name == "__consumer_offsets",
                error: ErrorCode::NONE,
                partitions: (0..*count).map(|index| (index, partition())).collect(),
            };
            (Arc::from(*name), topic)
        });
        let node = Node {
            address: address.clone(),
            rack: None,
        };
        let metadata = Metadata {
            brokers: [(BrokerId(1), node)].into(),
            cluster_id: Some(id.into()),
            controller: None,
            topics: topics.collect(),
        };
        Detected {
            servers: vec![address],
            keys: Keys::new(&[
                ("username".into(), "it's".into()),
                ("password_env".into(), "P".into()),
            ]),
            metadata: Arc::new(metadata),
        }
    }

    #[test]
    fn the_configuration_loads_and_includes_only_the_found_topics() {
        let topics = [
            ("__consumer_offsets", 50),
            ("__audit", 1),
            ("orders.eu", 3),
            ("orders-eu", 1),
            ("payments", 2),
        ];
        let source = found("eu", "one\n[http]", &topics);
        let destination = found("us", "two", &[]);
        let names: Vec<&str> = usual(&source.metadata).into_keys().collect();
        assert_eq!(names, ["orders-eu", "orders.eu", "payments"]);

        let chosen = [r"orders\.eu".to_owned(), "pay.*|x".to_owned()];
        let text = configuration("a-to-b", &source, &destination, &chosen);
        let config = Config::parse("test", &text).unwrap_or_else(|e| panic!("{e}\n{text}"));
        let mirror = config.mirrors.first().unwrap();
        assert_eq!(mirror.name, "a-to-b");
        assert_eq!(mirror.source.cluster_id.as_deref(), Some("one\n[http]"));
        assert_eq!(mirror.source.security, config.destination.security);
        assert_eq!(mirror.source.security.protocol(), "SASL_PLAINTEXT");
        for (name, wanted) in [
            ("orders.eu", true),
            ("orders-eu", false),
            ("payments", true),
        ] {
            assert_eq!(mirror.topics.filter.matches(name), wanted, "{name}");
        }
        for line in [
            "on_unselected = \"keep\"",
            "  'orders\\.eu',   # 3 partitions\n",
            "  \"pay.*|x\",   # 2 partitions\n",
            "# Not included: __audit, orders-eu\n",
            "the id of its broker. Here: 1 at us:9092\n",
        ] {
            assert!(text.contains(line), "{line}{text}");
        }
    }

    #[test]
    fn a_comment_has_few_names() {
        let names: Vec<String> = (0..22).map(|number| number.to_string()).collect();
        assert!(shortened(&names).ends_with("18, 19 and 2 more"));
        assert_eq!(shortened(&names[..2]), "0, 1");
    }
}
