//! Checks that the files generated from the program's tables are up to date: the required
//! permissions in the manual and in the Helm chart, the chart's schema, and its copy of the alerts.
//! With `UPDATE_GENERATED=1` these tests rewrite them.

use std::collections::BTreeMap;
use std::fs;

use serde_json::{Value, json};
use truemirror_config::{KeyType, key_types};
use truemirror_kafka::admin::permissions::Operation;
use truemirror_preflight::check::{PERMISSIONS, Resource, When};

use super::kubernetes::root;

const WRITTEN_BY: &str = "# Written by tests/repository/packaging/generated.rs from";

fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap()
}

fn assert_content(name: &str, wanted: &str) {
    if std::env::var_os("UPDATE_GENERATED").is_some() {
        fs::write(root().join(name), wanted).unwrap();
    }
    assert!(
        read(name) == wanted,
        "{name} is old; run UPDATE_GENERATED=1 tests/run packaging::generated, and then \
         deploy/kubernetes/render"
    );
}

fn names(operations: &[Operation]) -> Vec<&str> {
    operations.iter().map(|operation| operation.name).collect()
}

#[test]
fn the_chart_has_the_alerts() {
    let origin = "deploy/prometheus/alerts.yml";
    let copy = format!("{WRITTEN_BY} {origin}.\n{}", read(origin));
    assert_content("deploy/helm/truemirror/files/alerts.yml", &copy);
}

#[test]
fn the_chart_has_the_current_table_of_permissions() {
    let mut yaml = format!("{WRITTEN_BY} src/preflight/check/grants/table.rs.\n");
    for right in PERMISSIONS {
        yaml += &format!(
            "- {{when: {:?}, resource: {:?}, source: [{}], destination: [{}]}}\n",
            right.when,
            right.on,
            names(right.source).join(", "),
            names(right.destination).join(", ")
        );
    }
    assert_content("deploy/helm/truemirror/files/rights.yaml", &yaml);
}

const fn work_in_words(when: When) -> &'static str {
    match when {
        When::Always => "every mirror",
        When::Markers => "control records, since Kafka 3.8",
        When::OldMarkers => "control records, before Kafka 3.8",
        When::SourceGroupConfigs => {
            "[group configs](groups.md#group-configs), with Kafka 4 on the source"
        }
        When::GroupConfigs => "group configs, with Kafka 4 on both",
        When::Acls => "synced [ACLs](acls.md), `read_only = \"acl\"`, `fence_standby`",
        When::Quotas => "[quotas](quotas.md)",
        When::CarriedCommits => {
            "[groups](groups.md#groups-that-move-between-two-active-clusters), with a `prefix`"
        }
        When::Commits => "offset sync, for deleted groups",
        When::SameNames => "[running clients](failover.md#running-clients), without a `prefix`",
        When::Repair => "`\"recreate\"`, `\"truncate\"`, failback",
        When::Rescue => "[rescue topics](divergence.md#rescue-topic)",
        When::Recreation => "`\"recreate\"`",
        When::KeepDeleted => "[`keep_deleted`](../guide/daily-operations.md#a-topic-is-deleted)",
        When::Takeover => "a [takeover](#takeover)",
        When::Switch => "`switch`",
        When::Replay => "`replay`",
        When::Drill => "`drill`",
        When::DrillCommits => "`drill`, with offset sync",
    }
}

const fn resource_in_words(resource: Resource) -> &'static str {
    match resource {
        Resource::Topics => "mirrored topics",
        Resource::Originals => "the topics of `include`, without the prefix",
        Resource::StateTopic => "state topic (`__mirror_state` and `__truemirror_state`)",
        Resource::RescueTopics => "topics `__truemirror_rescue.*`",
        Resource::ReplayJournal => "topic `__truemirror_replays`",
        Resource::DrillTopics => "topics `truemirror-drill-*`",
        Resource::AllTopics => "all topics",
        Resource::Groups => "synced groups",
        Resource::OwnGroup => "group `group.id` (`truemirror`)",
        Resource::DrillGroups => "groups `truemirror-drill-*`",
        Resource::AllGroups => "all groups",
        Resource::ReplayIds => "transactional ids `truemirror-replay-*`",
        Resource::AllTransactionalIds => "all transactional ids",
        Resource::Cluster => "cluster",
    }
}

#[test]
fn the_manual_has_the_current_table_of_permissions() {
    const PAGE: &str = "docs/reference/permissions.md";
    const HEAD: &str = "| Needed for | Resource | Source | Destination |\n|---|---|---|---|";
    let cell = |operations: &[Operation]| match operations {
        [] => "–".to_owned(),
        _ => format!("`{}`", names(operations).join("`, `")),
    };

    let mut table = HEAD.to_owned();
    for right in PERMISSIONS {
        table += &format!(
            "\n| {} | {} | {} | {} |",
            work_in_words(right.when),
            resource_in_words(right.on),
            cell(right.source),
            cell(right.destination)
        );
    }

    let page = read(PAGE);
    let (before, rest) = page.split_once(HEAD).unwrap();
    let (_, after) = rest.split_once("\n\n").unwrap();
    assert_content(PAGE, &format!("{before}{table}\n\n{after}"));
}

/// All security tables have the same keys, so they share a definition.
fn definition_of(table: &str) -> &str {
    if table.ends_with(".security") {
        "security"
    } else {
        table
    }
}

/// Each setting can be null, which is how Helm removes a value of an earlier file.
fn schema_of(path: &str, key_type: &KeyType) -> Value {
    const DURATION: &str = r"^\s*(0|([0-9][0-9. ]*[a-zA-Zµ]+\s*)+)$";
    const SIZE: &str = r"^\s*[0-9.]+\s*([kKmMgGtTpP][iI]?)?[bB]?\s*$";

    match key_type {
        KeyType::Table => json!({"$ref": format!("#/definitions/{}", definition_of(path))}),
        KeyType::Text => json!({"minLength": 1, "type": ["string", "null"]}),
        KeyType::Texts => json!({"items": {"type": "string"}, "type": ["array", "string", "null"]}),
        KeyType::Flag => json!({"type": ["boolean", "null"]}),
        KeyType::Integer => json!({"type": ["integer", "null"]}),
        KeyType::Duration => json!({"pattern": DURATION, "type": ["string", "null"]}),
        KeyType::Size => json!({"pattern": SIZE, "type": ["string", "integer", "null"]}),
        KeyType::Choice(choices) => {
            let values = choices
                .iter()
                .map(|choice| choice.parse::<Value>().unwrap());
            json!({"enum": Vec::from_iter(values.chain([Value::Null]))})
        }
    }
}

#[test]
fn the_chart_schema_has_all_settings_of_the_program() {
    const SCHEMA: &str = "deploy/helm/truemirror/values.schema.json";
    const START: &str = "  \"definitions\": {\n";

    let keys = key_types().unwrap();
    let sites = json!({"additionalProperties": {"$ref": "#/definitions/file"}, "type": "object"});
    let mut tables = BTreeMap::from([("file", BTreeMap::from([("site", sites)]))]);
    for (path, key_type) in &keys {
        let (table, key) = path.rsplit_once('.').unwrap_or(("file", path));
        let properties = tables.entry(definition_of(table)).or_default();
        properties.insert(key, schema_of(path, key_type));
    }

    let mut definitions = Vec::new();
    for (table, properties) in tables {
        let lines = properties
            .iter()
            .map(|(key, schema)| format!("        \"{key}\": {schema}"));
        let lines = Vec::from_iter(lines).join(",\n");
        definitions.push(format!(
            r#"    "{table}": {{
      "type": ["object", "null"],
      "additionalProperties": false,
      "properties": {{
{lines}
      }}
    }}"#
        ));
    }

    let schema = read(SCHEMA);
    let (by_hand, _) = schema.split_once(START).unwrap();
    let definitions = definitions.join(",\n");
    assert_content(
        SCHEMA,
        &format!("{by_hand}{START}{definitions}\n  }}\n}}\n"),
    );
}

/// The config parser might read a setting only if another one has a certain value. It would then be
/// missing from the schema, which would reject it.
#[test]
fn every_setting_of_the_example_config_is_in_the_schema() {
    let keys = key_types().unwrap();
    let assignment = regex::Regex::new(r"(?m)^(?:# )?([a-z_]+) = ").unwrap();
    for found in assignment.captures_iter(&read("config/truemirror.example.toml")) {
        let ending = format!(".{}", &found[1]);
        assert!(keys.keys().any(|path| path.ends_with(&ending)), "{ending}");
    }
}
