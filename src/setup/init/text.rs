//! Generates the text of the configuration file that `truemirror init` writes, including comments
//! that explain its settings and show what each topic pattern matches. It does no I/O.

use std::collections::BTreeMap;

use truemirror_config::{APPLICATION_ACLS, NamePatterns, TopicFilter};
use truemirror_coordinator::TopicSelector;
use truemirror_domain::topics::selection::TopicSelection;
use truemirror_terminal::output::{abridged, counted};

use super::decisions;
use super::draft::{Detected, Draft};
use super::site_text::{one_way_tables, pair_tables, process_tables, takeover_lines};
use crate::quoting::{list, value};

const NAMES_PER_COMMENT: usize = 20;

/// The configuration of the mirrors to one destination.
pub(super) fn configuration(destination: &Detected, mirrors: &[Draft]) -> String {
    let brokers = destination.metadata.brokers.iter();
    let brokers: Vec<String> = brokers
        .map(|(id, node)| format!("{id} at {}", node.address))
        .collect();

    // In a pair, each cluster has its takeover settings in its own `[site]` section instead.
    let is_pair = mirrors.iter().any(|draft| draft.settings.is_pair);
    let takeover = if is_pair {
        String::new()
    } else {
        takeover_lines(destination, "takeover.")
    };
    let last_tables = if is_pair { pair_tables } else { one_way_tables };
    let mirrors: Vec<String> = mirrors
        .iter()
        .map(|draft| {
            mirror_tables(draft) + &acl_table(draft, destination) + &last_tables(draft, destination)
        })
        .collect();

    format!(
        r#"# Written by truemirror init. truemirror.example.toml lists every setting with its default.
# After a change, run truemirror check. Changes to [[mirror]] sections apply without a restart.

{process}
[destination]   # initially the standby: {to}
{name}bootstrap_servers = {to_servers}
# broker_id = 1   # if each broker's host runs a process: the id of the local broker. Brokers: {brokers}
{takeover}
[destination.security]
{to_keys}
{mirrors}"#,
        process = process_tables(),
        name = name_line(destination),
        to = comment(&destination.summary()),
        to_servers = list(&destination.servers),
        brokers = comment(&shortened(&brokers)),
        to_keys = destination.keys.lines(),
        mirrors = mirrors.join("\n"),
    )
}

/// The tables of one mirror.
fn mirror_tables(draft: &Draft) -> String {
    let source = &draft.source;
    let settings = &draft.settings;
    let cluster_id = source.metadata.cluster_id.as_deref().map(|id| {
        format!(
            "cluster_id = {}   # truemirror rejects any other cluster at these addresses\n",
            value(id)
        )
    });

    let seconds = |number: u32| format!("\"{number}s\"");
    let patterns = |texts: &[String]| (!texts.is_empty()).then(|| list(texts));
    let topic_keys = lines([
        ("prefix", settings.prefix.as_deref().map(value)),
        ("start", settings.starts_at_end.then(|| value("latest"))),
        ("exclude", patterns(&settings.exclude)),
        ("config_exclude", patterns(&settings.config_exclude)),
        (
            "replication_factor",
            settings.replication_factor.map(|factor| factor.to_string()),
        ),
    ]);

    let interval = settings.groups_seconds.map(|number| {
        seconds(number)
            + "   # without this setting, the offsets of active groups are synced every second"
    });
    let mut groups = lines([
        ("sync", settings.skips_groups.then(|| "false".to_owned())),
        ("include", patterns(&settings.groups)),
        ("exclude", patterns(&settings.groups_exclude)),
        ("interval", interval),
    ]);
    if !groups.is_empty() {
        groups.insert_str(0, "\n[mirror.groups]\n");
    }

    format!(
        r#"[[mirror]]
name = {name}   # in metrics, and for --mirror
{refresh}
[mirror.source]   # initially the active cluster: {from}
{from_name}bootstrap_servers = {from_servers}
{cluster_id}
[mirror.source.security]
{from_keys}
[mirror.topics]
{topic_keys}# {new_topics}
# Each entry is a regular expression that must match the whole topic name. ".*" includes all topics, including future ones.
include = [
{included}]
{left_out}{groups}"#,
        name = value(&draft.name),
        refresh = lines([(
            "metadata_refresh_interval",
            settings.refresh_seconds.map(seconds)
        )]),
        from = comment(&source.summary()),
        from_name = name_line(source),
        from_servers = list(&source.servers),
        cluster_id = cluster_id.unwrap_or_default(),
        from_keys = source.keys.lines(),
        new_topics = decisions::new_topics(draft),
        included = included(draft),
        left_out = left_out(draft),
    )
}

fn name_line(cluster: &Detected) -> String {
    lines([("name", cluster.name.chosen.as_deref().map(value))])
}

/// Returns the `[mirror.acls]` section, which is commented out if ACLs are not synced.
fn acl_table(draft: &Draft, destination: &Detected) -> String {
    let decision = decisions::acls(draft, destination);
    let mark = if draft.settings.copies_acls { "" } else { "# " };
    format!("\n# {decision}\n{mark}[mirror.acls]\n{mark}include = {APPLICATION_ACLS}\n")
}

/// A line for each key that has a value.
fn lines<'k>(keys: impl IntoIterator<Item = (&'k str, Option<String>)>) -> String {
    let lines = keys.into_iter();
    lines
        .filter_map(|(key, value)| Some(format!("{key} = {}\n", value?)))
        .collect()
}

/// Compiles a topic filter. An invalid pattern matches nothing here, and is reported later, when
/// the configuration is parsed.
pub(super) fn filter(include: &[String], exclude: &[String]) -> TopicFilter {
    let compile = |texts: &[String]| {
        let mut patterns = NamePatterns::default();
        for text in texts {
            patterns.push(text).ok();
        }
        patterns
    };
    TopicFilter {
        include: compile(include),
        exclude: compile(exclude),
        ..TopicFilter::default()
    }
}

/// Replaces control characters, so that text from a cluster cannot break out of a comment.
fn comment(text: &str) -> String {
    text.replace(char::is_control, "?")
}

/// The first names, and the number of the others.
pub(super) fn shortened(names: &[impl AsRef<str>]) -> String {
    abridged(names, NAMES_PER_COMMENT)
}

/// One line for each pattern, with what it matches now.
fn included(draft: &Draft) -> String {
    let source = &draft.source.metadata;
    let name_filter = filter(&draft.topics, &draft.settings.exclude);

    // Keyed by topic name, so that a pattern that is given twice does not count its topics twice.
    let mut by_pattern: BTreeMap<&str, BTreeMap<_, _>> = BTreeMap::new();
    for (name, topic) in TopicSelector::new(&draft.name, &name_filter).selected(source) {
        for text in name_filter.include.matching(name) {
            by_pattern.entry(text).or_default().insert(name, topic);
        }
    }

    let mut lines = String::new();
    for text in &draft.topics {
        let topics = by_pattern.get(text.as_str()).into_iter().flatten();
        let matched: Vec<_> = topics.map(|(name, topic)| (*name, *topic)).collect();
        let remark = match &*matched {
            [] if draft.source.may_have_authorizer() => "not visible so far".to_owned(),
            [] => "no matching topic yet".to_owned(),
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
fn left_out(draft: &Draft) -> String {
    let source = &draft.source.metadata;
    let selector = TopicSelector::new(&draft.name, &filter(&draft.topics, &draft.settings.exclude));
    let names: Vec<&str> = source
        .topics
        .keys()
        .map(|name| &**name)
        .filter(|name| selector.selection(name, source) == TopicSelection::NotConfigured)
        .collect();
    if names.is_empty() {
        return String::new();
    }
    format!("# Not included: {}\n", comment(&shortened(&names)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use truemirror_kafka::admin::acls::AclSupport;

    use truemirror_config::Config;
    use truemirror_domain::address::Address;
    use truemirror_domain::side::Side;
    use truemirror_domain::types::{BrokerId, LeaderEpoch};
    use truemirror_kafka::cluster::{Metadata, Node, PartitionMetadata, TopicMetadata};
    use truemirror_takeover::probes::Support;
    use truemirror_wire::error_code::ErrorCode;

    use super::*;
    use crate::init::draft::{Settings, user_topics};
    use crate::init::names::ClusterName;
    use crate::init::security::Keys;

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
            has_tiered_storage: false,
            name: ClusterName {
                side: Side::Source,
                chosen: Some(host.to_owned()),
            },
            servers: vec![address],
            keys: Keys::new(&[
                ("username".into(), "it's".into()),
                ("password_env".into(), "P".into()),
            ]),
            metadata: Arc::new(metadata),
            protocol: "SASL_PLAINTEXT",
            principal: "User:it's".to_owned(),
            acl_support: AclSupport::Acls,
            has_iam: false,
            takeover_support: Support::Unknown,
            takeover: None,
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
        let names: Vec<&str> = user_topics(&source.metadata).into_keys().collect();
        assert_eq!(names, ["orders-eu", "orders.eu", "payments"]);

        assert_eq!(source.no_topics_note(), None);
        let draft = Draft {
            name: "a-to-b".to_owned(),
            source,
            topics: vec![r"orders\.eu".to_owned(), "pay.*|x".to_owned()],
            settings: Settings::default(),
            prefix: None,
        };
        let text = configuration(&destination, &[draft]);
        let config = Config::parse("test", &text, None).unwrap_or_else(|e| panic!("{e}\n{text}"));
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
            "  'orders\\.eu',   # 3 partitions\n",
            "  \"pay.*|x\",   # 2 partitions\n",
            "# Not included: __audit, orders-eu\n",
            "the id of the local broker. Brokers: 1 at us:9092\n",
        ] {
            assert!(text.contains(line), "{line}{text}");
        }
    }

    #[test]
    fn each_mirror_in_the_generated_file_has_its_own_settings() {
        let texts = |text: &str| vec![text.to_owned()];
        let draft = |name: &str, settings| Draft {
            name: name.to_owned(),
            source: found(name, name, &[("orders", 1), ("a.tmp", 1)]),
            topics: texts(".*"),
            settings,
            prefix: None,
        };
        let settings = Settings {
            is_pair: false,
            copies_acls: false,
            refresh_seconds: Some(5),
            exclude: texts(r".*\.tmp"),
            config_exclude: texts("retention.ms"),
            replication_factor: Some(2),
            skips_groups: true,
            groups: texts("g.*"),
            groups_exclude: texts("gone"),
            groups_seconds: Some(7),
            ..Settings::default()
        };
        let drafts = [draft("eu", settings), draft("asia", Settings::default())];
        let text = configuration(&found("us", "us", &[]), &drafts);
        let config = Config::parse("test", &text, None).unwrap_or_else(|e| panic!("{e}\n{text}"));
        let eu = &config.mirrors[0];
        let asia = &config.mirrors[1];
        assert_eq!(eu.metadata_refresh_interval.as_secs(), 5);
        assert_eq!(
            (eu.topics.replication_factor, eu.groups.interval.as_secs()),
            (2, 7)
        );
        assert!(eu.topics.config_exclude.matches("retention.ms") && !eu.groups.sync);
        assert!(eu.groups.filter.matches("g1") && !eu.groups.filter.matches("gone"));
        assert!(!eu.topics.filter.matches("a.tmp") && text.contains("# Not included: a.tmp\n"));
        assert!(asia.topics.filter.matches("a.tmp") && asia.groups.sync);
    }

    #[test]
    fn a_source_without_visible_topics_gets_a_note_on_whether_acls_may_hide_them() {
        let mut source = found("eu", "one", &[("__consumer_offsets", 1)]);
        let why = source.no_topics_note().unwrap();
        assert!(
            why.contains("User:it's is not allowed to describe"),
            "{why}"
        );
        source.acl_support = AclSupport::NoAuthorizer;
        assert!(source.no_topics_note().unwrap().contains("no authorizer"));
    }

    #[test]
    fn long_name_lists_in_comments_are_abridged() {
        let names: Vec<String> = (0..22).map(|number| number.to_string()).collect();
        assert!(shortened(&names).ends_with("18, 19 and 2 more"));
        assert_eq!(shortened(&names[..2]), "0, 1");
    }
}
