//! Derives the configuration for the temporary truemirror instance that `truemirror drill` runs. It
//! keeps the settings of the real mirror, but selects only the drill's temporary topic and consumer
//! group (the canary), so that the drill cannot affect any others.

use toml::{Table, Value};
use truemirror_config::{Config, NamePatterns};
use truemirror_domain::address::Address;
use truemirror_domain::state_topic::late_start::Start;
use truemirror_setup::tables::{Marks, mirror_table, written};

/// The configuration of the drill: the settings of the real mirror, with a topic, groups, a state
/// topic and ports of its own. ACLs and quotas are not copied, because they belong to other topics
/// and clients.
pub(super) fn drill_config_text(
    tables: &Table,
    mirror: &str,
    name: &str,
    listener: &Address,
) -> String {
    let mirror = canary_mirror(mirror_table(tables, mirror), name);

    let mut tables = tables.clone();
    tables.retain(|key, _| ["destination", "state", "group", "limits"].contains(&key));
    if let Some(destination) = tables.get_mut("destination").and_then(Value::as_table_mut) {
        destination.remove("broker_id");
    }

    set(&mut tables, "state", "topic", format!("{name}.state"));
    set(&mut tables, "state", "partitions", 1);
    // This must differ from the canary group, whose offsets are synced.
    set(&mut tables, "group", "id", format!("{name}.members"));
    set(&mut tables, "listener", "bind", listener.to_string());
    set(&mut tables, "http", "bind", "127.0.0.1:0");
    set(&mut tables, "verify", "enabled", false);

    written(&tables, &mirror, &Marks::default())
}

/// The real mirror's TOML table, changed to mirror only the topic and the group called `name`.
fn canary_mirror(mut mirror: Table, name: &str) -> Table {
    mirror.retain(|key, _| !["acls", "quotas"].contains(&key));
    mirror.insert("name".to_owned(), name.into());
    if let Some(topics) = mirror.get_mut("topics").and_then(Value::as_table_mut) {
        topics.retain(|key, _| !["prefix", "start"].contains(&key));
    }

    for table in ["topics", "groups"] {
        set(&mut mirror, table, "include", vec![regex::escape(name)]);
        set(&mut mirror, table, "exclude", Value::Array(Vec::new()));
    }
    set(&mut mirror, "groups", "interval", "200ms");
    mirror
}

/// Sets a key of a table, and keeps its other keys.
fn set(parent: &mut Table, table: &str, key: &str, value: impl Into<Value>) {
    let table = parent.entry(table).or_insert_with(|| Table::new().into());
    if let Some(table) = table.as_table_mut() {
        table.insert(key.to_owned(), value.into());
    }
}

/// Resets the settings that apply only to the real topics. The canary is mirrored from its first
/// record, and in one direction only.
pub(super) fn reset_settings_of_real_topics(config: &mut Config) {
    config.destination.name = None;
    config.other_site = None;
    config.first_active = None;

    for mirror in &mut config.mirrors {
        mirror.source.name = None;
        mirror.topics.start = Start::Earliest;
        mirror.topics.join_exclude = NamePatterns::default();
        mirror.acls.ignore_principals = NamePatterns::default();
        mirror.acls.public_topics = NamePatterns::default();
        mirror.policy.fence_standby = false;
        mirror.policy.shared_address = false;
        mirror.policy.keep_deleted = None;
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::topics::drill::canary_topic;
    use truemirror_domain::topics::read_only::ReadOnlyPolicy;

    use super::*;

    #[test]
    fn a_drill_uses_the_settings_of_the_mirror_but_none_of_its_topics() {
        let tables = toml::from_str(
            r#"
            [destination]
            bootstrap_servers = ["us:9092"]
            broker_id = 3
            [destination.security]
            protocol = "SSL"
            [state]
            replication_factor = 2
            topic = "__mirror_state"
            [listener]
            bind = "0.0.0.0:9494"
            insecure = true
            [[mirror]]
            name = "other"
            [mirror.source]
            bootstrap_servers = ["ap:9092"]
            [mirror.topics]
            include = [".*"]
            [[mirror]]
            name = "eu-to-us"
            read_only = "acl"
            [mirror.source]
            bootstrap_servers = ["eu:9092"]
            [mirror.topics]
            include = [".*"]
            exclude = ["t.*"]
            replication_factor = 2
            [mirror.acls]
            include = ["*"]
            "#,
        )
        .unwrap();
        let name = canary_topic("eu-to-us");
        let text = drill_config_text(&tables, "eu-to-us", &name, &"127.0.0.1:7".parse().unwrap());
        let config =
            Config::parse("drill", &text, None).unwrap_or_else(|error| panic!("{error}\n{text}"));
        assert_eq!(config.destination.broker_id, None);
        assert_eq!(config.listener.bind.to_string(), "127.0.0.1:7");
        assert_eq!(
            (&*config.state.topic, config.state.replication_factor),
            (&*format!("{name}.state"), 2)
        );
        assert_eq!(config.group.id, format!("{name}.members"));
        let [mirror] = &config.mirrors[..] else {
            panic!("{text}");
        };
        assert_eq!(
            (
                &*mirror.name,
                mirror.source.bootstrap_servers[0].to_string()
            ),
            (&*name, "eu:9092".to_owned())
        );
        assert_eq!(mirror.read_only, ReadOnlyPolicy::Acl);
        assert_eq!(mirror.topics.replication_factor, 2);
        assert!(mirror.acls.filter.is_empty());
        assert!(mirror.topics.filter.matches(&name) && !mirror.topics.filter.matches("orders"));
        assert!(mirror.groups.filter.matches(&name) && !mirror.groups.filter.matches("billing"));
    }
}
