//! Tests the parsing of the configuration file: the error messages for invalid settings, and that
//! the example files in `config/` show the real settings and defaults.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use truemirror_config::{Acks, Config, LogFormat};
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::fill::Method;
use truemirror_domain::records::align::OnGap;
use truemirror_domain::topics::read_only::ReadOnlyPolicy;

const GOOD: &str = r#"
[destination]
bootstrap_servers = ["d:9092"]

[[mirror]]
name = "m"
[mirror.source]
bootstrap_servers = ["s:9092"]
[mirror.topics]
include = ["t"]
"#;

fn shipped(name: &str) -> (PathBuf, String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("config")
        .join(name);
    let text = std::fs::read_to_string(&path).unwrap();
    (path, text)
}

fn faults(text: &str) -> Vec<String> {
    let errors = Config::parse("f", text, None).expect_err("a fault");
    errors.to_string().lines().map(str::to_owned).collect()
}

/// `GOOD` with `from` replaced.
fn with(from: &str, to: &str) -> String {
    assert!(GOOD.contains(from), "{from}");
    GOOD.replacen(from, to, 1)
}

#[test]
fn bootstrap_servers_and_lists_are_accepted_in_kafkas_usual_formats() {
    let parsed = |from: &str, to: &str| Config::parse("f", &with(from, to), None).unwrap();
    let (servers, topics) = (r#"["d:9092"]"#, r#"include = ["t"]"#);
    for typed in [
        r#""a:1,[::1]:2""#,
        r#"" a:1 , [::1]:2, ""#,
        r#""a:1 [::1]:2""#,
        r#""PLAINTEXT://a:1,plaintext://[::1]:2""#,
        r#"["a:1,[::1]:2"]"#,
    ] {
        let wanted = parsed(servers, r#"["a:1", "[::1]:2"]"#);
        assert_eq!(parsed(servers, typed), wanted, "{typed}");
    }
    let command = |value: &str| {
        format!(
            "{topics}\n[mirror.source.security]\nprotocol = 'SASL_SSL'\nsasl_mechanism = 'OAUTHBEARER'\noauth_token_command = {value}"
        )
    };
    for (typed, wanted) in [
        ("include = 'a, b{1,2}'", "include = ['a', 'b{1,2}']"),
        (
            "include = 'a'\nexclude = ''",
            "include = ['a']\nexclude = []",
        ),
        (
            &command("'token  --for a,b'"),
            &command("['token', '--for', 'a,b']"),
        ),
    ] {
        assert_eq!(parsed(topics, typed), parsed(topics, wanted), "{typed}");
    }
    for (from, typed, wanted) in [
        (
            servers,
            "'SASL_SSL://d:9092'",
            "the SASL_SSL:// prefix of d:9092 contradicts the protocol PLAINTEXT in the security \
             section",
        ),
        (servers, "'a:1,b'", "found \"b\", allowed: host:port"),
        (servers, "[' ']", "found \" \", allowed: host:port"),
        (servers, "''", "is an empty list"),
        (
            servers,
            "'${BROKERS}'",
            "does not expand ${...}: write the value itself",
        ),
        (topics, "include = ' , '", "is an empty list"),
        (
            topics,
            "include = 'a'\n[mirror.acls]\ninclude = 'TOPIC;*;*;*;User:CN=a,OU=b'",
            "a principal with commas needs a list",
        ),
        (topics, &command("'a | b'"), "is not run by a shell"),
        (
            topics,
            &command("'a'\npassword = '${P}'"),
            "set password_env to the name",
        ),
    ] {
        let found = faults(&with(from, typed));
        assert!(
            matches!(&*found, [one] if one.contains(wanted)),
            "{found:?}"
        );
    }
}

#[test]
fn the_example_of_a_pair_has_a_mirror_for_each_site() {
    let (path, _) = shipped("truemirror.pair.toml");
    for (site, mirror, pair) in [
        ("west", "east-to-west", "west-to-east"),
        ("east", "west-to-east", "east-to-west"),
    ] {
        let loaded = Config::load(&path, Some(site)).unwrap().mirrors.remove(0);
        assert_eq!(
            (&*loaded.name, loaded.pair.as_deref()),
            (mirror, Some(pair))
        );
    }
}

#[test]
fn the_minimal_config_gets_the_expected_defaults() {
    let (path, _) = shipped("truemirror.minimal.toml");
    let config = Config::load(&path, None).unwrap();
    assert_eq!(config.destination.connection.client_id, "truemirror");
    assert_eq!(config.destination.connection.socket_buffer_bytes, None);
    assert_eq!(config.http.bind.to_string(), "127.0.0.1:9495");
    assert_eq!(config.listener.bind.to_string(), "127.0.0.1:9494");
    assert_eq!(config.listener.advertised, None);
    assert_eq!(config.limits.memory_bytes, 48 << 20);
    assert_eq!(config.limits.connections, 256);
    assert_eq!(config.limits.request_max_bytes, 1 << 20);
    assert_eq!(
        (config.log.level.as_str(), config.log.format),
        ("info", LogFormat::Text)
    );
    assert!(config.log.hide_records);
    let mirror = &config.mirrors[0];
    assert_eq!(mirror.topics.replication_factor, -1);
    assert_eq!(mirror.fetch.max_bytes, 4 << 20);
    assert_eq!(mirror.fetch.max_wait.as_millis(), 500);
    assert_eq!(
        (mirror.append.acks, mirror.append.max_in_flight),
        (Acks::Leader, 5)
    );
    assert_eq!(mirror.fill.prefix_limit, 10_000_000_000);
    assert_eq!(mirror.policy.on_gap, OnGap::Fill);
    assert_eq!(mirror.policy.on_divergence, OnDivergence::Fail);
    assert!(mirror.policy.rescue);
    assert_eq!(mirror.read_only, ReadOnlyPolicy::Detect);
    assert_eq!(mirror.retry.max_attempts, 100);
    assert!(!mirror.topics.filter.matches("__consumer_offsets"));
}

#[test]
fn the_defaults_shown_in_the_example_config_match_the_code() {
    let (path, text) = shipped("truemirror.example.toml");
    let mut shown = 0;
    let mut uncommented = String::new();
    for line in text.lines() {
        let key = line.strip_prefix("# ").filter(|rest| {
            let name = rest.split(" = ").next().unwrap_or_default();
            rest.contains(" = ")
                && name.chars().all(|c| c.is_ascii_lowercase() || c == '_')
                && !rest.contains("(no default)")
        });
        shown += usize::from(key.is_some());
        uncommented.push_str(key.unwrap_or(line));
        uncommented.push('\n');
    }
    assert_eq!(shown, 56, "the example shows every key that has a default");
    let (minimal, _) = shipped("truemirror.minimal.toml");
    let defaults = Config::load(&minimal, None).unwrap();
    assert_eq!(
        Config::load(&path, None).unwrap(),
        defaults,
        "the example as it is"
    );
    assert_eq!(
        Config::parse("uncommented", &uncommented, None).unwrap(),
        defaults,
        "uncommented"
    );
}

#[test]
fn the_fill_method_is_parsed_and_joining_as_a_broker_requires_its_config_table() {
    let text = |keys: &str| format!("{GOOD}[mirror.fill]\n{keys}\n");
    let table =
        "[destination.takeover]\ncontrollers = ['c:9093']\nbroker_id = 900\nbind = '10.0.0.5:9095'";
    let default = Config::parse("f", GOOD, None).unwrap().mirrors.remove(0);
    assert_eq!(default.fill.prefix_limit, 10_000_000_000);
    for (keys, method, seconds) in [
        ("threshold = '0s'".to_owned(), Method::Append, 0),
        (
            "method = 'control-records'".to_owned(),
            Method::ControlRecords,
            10,
        ),
        (
            format!("method = 'takeover'\n{table}"),
            Method::Takeover,
            10,
        ),
    ] {
        let mirror = Config::parse("f", &text(&keys), None)
            .unwrap()
            .mirrors
            .remove(0);
        assert_eq!(mirror.fill.method, method, "{keys}");
        assert_eq!(mirror.fill.threshold.as_secs(), seconds, "{keys}");
        assert_ne!(mirror.fingerprint(), default.fingerprint(), "{keys}");
    }
    for (keys, wanted) in [
        (
            "method = \"takeover\"",
            "mirror.fill.method: \"takeover\" requires [destination.takeover]",
        ),
        (
            "method = \"bulk\"",
            "allowed: \"append\" or \"takeover\" or \"control-records\"",
        ),
        (
            "threshold = 10",
            "allowed: a duration in quotes from \"0s\"",
        ),
    ] {
        let found = faults(&text(keys)).join("\n");
        assert!(found.contains(wanted), "{keys}: {found}");
    }
}

#[test]
fn the_example_config_mentions_every_setting() {
    let (_, text) = shipped("truemirror.example.toml");
    // An unknown key that resembles no other makes the parser list all the keys that it knows.
    for (table, header) in [
        ("", "zzzzzzzz = 1\n[destination]"),
        ("[destination]", "[destination]\nzzzzzzzz = 1"),
        (
            "[destination.security]",
            "[destination.security]\nzzzzzzzz = 1",
        ),
        ("[listener]", "[listener]\nzzzzzzzz = 1"),
        ("# [listener.tls]", "[listener.tls]\nzzzzzzzz = 1"),
        ("# [listener.sasl]", "[listener.sasl]\nzzzzzzzz = 1"),
        ("[peers.security]", "[peers]\nzzzzzzzz = 1"),
        ("[http]", "[http]\nzzzzzzzz = 1"),
        ("[state]", "[state]\nzzzzzzzz = 1"),
        ("[group]", "[group]\nzzzzzzzz = 1"),
        ("[limits]", "[limits]\nzzzzzzzz = 1"),
        ("[verify]", "[verify]\nzzzzzzzz = 1"),
        ("[log]", "[log]\nzzzzzzzz = 1"),
        ("[[mirror]]", "[[mirror]]\nzzzzzzzz = 1"),
        ("[mirror.source]", "[mirror.source]\nzzzzzzzz = 1"),
        ("[mirror.topics]", "[mirror.topics]\nzzzzzzzz = 1"),
        ("[mirror.groups]", "[mirror.groups]\nzzzzzzzz = 1"),
        ("[mirror.acls]", "[mirror.acls]\nzzzzzzzz = 1"),
        ("[mirror.quotas]", "[mirror.quotas]\nzzzzzzzz = 1"),
        ("[mirror.fetch]", "[mirror.fetch]\nzzzzzzzz = 1"),
        ("[mirror.append]", "[mirror.append]\nzzzzzzzz = 1"),
        ("[mirror.fill]", "[mirror.fill]\nzzzzzzzz = 1"),
        ("[mirror.policy]", "[mirror.policy]\nzzzzzzzz = 1"),
        ("[mirror.retry]", "[mirror.retry]\nzzzzzzzz = 1"),
    ] {
        let from = if table.is_empty() {
            "[destination]"
        } else {
            table
        };
        let all = faults(&text.replacen(from, header, 1));
        let listing = all
            .iter()
            .find_map(|fault| fault.split_once("allowed here: "));
        let (_, keys) = listing.unwrap();
        for key in keys.split(", ") {
            let shown = [
                format!("{key} = "),
                format!("[{key}]"),
                format!("[mirror.{key}]"),
                format!(".{key}]"),
                format!("[{key}."),
            ];
            assert!(
                shown.iter().any(|text_of| text.contains(text_of)),
                "{table} {key} is not in the example"
            );
        }
    }
}

#[test]
fn each_config_error_is_one_line_with_position_setting_and_allowed_values() {
    let cases: &[(String, &[&str])] = &[
        ("a = [".to_owned(), &["f:1:6: not valid TOML: "]),
        (
            with("\"m\"", "\"m\"\nname = \"n\""),
            &["f:7:1: not valid TOML: duplicate key"],
        ),
        (
            with("name", "metadata_refresh_intervall = \"1s\"\nname"),
            &[
                "f:6:1: mirror.metadata_refresh_intervall: unknown setting; did you mean \
                 metadata_refresh_interval?",
            ],
        ),
        (
            with("[[mirror]]", "[gateway]\n[[mirror]]"),
            &[
                "f:5:2: gateway: unknown setting; allowed here: destination, listener, http, \
                 state, group, peers, limits, verify, log, mirror",
            ],
        ),
        (
            with("[\"d:9092\"]", "5"),
            &[
                "f:3:21: destination.bootstrap_servers: found 5 (integer), allowed: a list of \
                 strings, such as [\"a\", \"b\"]",
            ],
        ),
        (
            with("[\"d:9092\"]", "[]"),
            &[
                "f:3:21: destination.bootstrap_servers: is an empty list, allowed: at least one entry, such as ",
            ],
        ),
        (
            with("[\"d:9092\"]", "[\"d:9092\", 7]"),
            &[
                "f:3:32: destination.bootstrap_servers: found 7 (integer), allowed: a quoted \
                 string",
            ],
        ),
        (
            with("d:9092", "d"),
            &["f:3:22: destination.bootstrap_servers: found \"d\", allowed: host:port, such as "],
        ),
        (
            with("d:9092", "d:0"),
            &["found \"d:0\", allowed: host:port"],
        ),
        (
            with("d:9092", "::1:9092"),
            &["found \"::1:9092\", allowed: host:port"],
        ),
        (
            with("d:9092", "http://d:9092"),
            &["found \"http://d:9092\", allowed: host:port"],
        ),
        (
            with("d:9092", "s:9092"),
            &[
                "f:8:22: mirror.source.bootstrap_servers: s:9092 is also a bootstrap server of [destination]",
            ],
        ),
        (
            with("d:9092", "S:9092"),
            &["s:9092 is also a bootstrap server of [destination]"],
        ),
        (
            with(
                "[[mirror]]",
                "[state]\ntopic = \"a/b\"\npartitions = 0\n[[mirror]]",
            ),
            &[
                "f:6:9: state.topic: found \"a/b\", allowed: a topic name",
                "f:7:14: state.partitions: found 0 (integer), allowed: 1 to 1000",
            ],
        ),
        (
            with("[[mirror]]", "[group]\nsession_timeout = 6\n[[mirror]]"),
            &["f:6:19: group.session_timeout: found 6 (integer), allowed: a duration"],
        ),
        (
            with("[destination]", "[destination]\nbroker_id = -2"),
            &[
                "f:3:13: destination.broker_id: found -2 (integer), allowed: the node.id of a broker",
            ],
        ),
        (
            with("[\"t\"]", "[\"a)|(b\"]"),
            &[
                "f:10:12: mirror.topics.include: found \"a)|(b\" (unopened group), allowed: a regular",
            ],
        ),
        (
            with("[\"t\"]", "[]"),
            &["f:10:11: mirror.topics.include: is an empty list"],
        ),
        (
            with(
                "[mirror.topics]",
                "[mirror.acls]\ninclude = [\"TOPIC;t\", \"TOPICS\"]\n[mirror.topics]",
            ),
            &[
                "f:10:23: mirror.acls.include: found \"TOPICS\" (unknown resource type \"TOPICS\", known: TOPIC, GROUP, CLUSTER, \
                 TRANSACTIONAL_ID, DELEGATION_TOKEN, USER), allowed: resourceType;resourceName;operation;permissionType;principal",
            ],
        ),
        (
            with("include", "exclude"),
            &["f:9:1: mirror.topics.include: is missing; it must be set, such as include = "],
        ),
        (
            with("name = \"m\"", ""),
            &["f:5:1: mirror.name: is missing; it must be set, such as name = "],
        ),
        (
            with("\"m\"", "\"\""),
            &["f:6:8: mirror.name: found \"\" (string), allowed: a non-empty string"],
        ),
        (
            with("\"m\"", "\"..\""),
            &["f:6:8: mirror.name: found \"..\", allowed: 1 to 249 of the characters"],
        ),
        (
            with("\"m\"", "\"a b\""),
            &["mirror.name: found \"a b\", allowed: 1 to 249 of the characters"],
        ),
        (
            with("\"m\"", &format!("{:?}", "x".repeat(250))),
            &["allowed: 1 to 249 of the characters"],
        ),
        (
            "[destination]\nbootstrap_servers = [\"d:1\"]".to_owned(),
            &["f:1:1: mirror: no mirror is configured; "],
        ),
        (
            "mirror = []\n[destination]\nbootstrap_servers = [\"d:1\"]".to_owned(),
            &["f:1:10: mirror: no mirror is configured; "],
        ),
        (
            with("[destination]", "[limits]\nmemory = \"0\"\n[destination]"),
            &["f:3:10: limits.memory: found \"0\" (string), allowed: a size"],
        ),
        (
            with(
                "[destination]",
                "[limits]\nmemory = \"-1MiB\"\n[destination]",
            ),
            &["limits.memory: found \"-1MiB\""],
        ),
        (
            with(
                "[destination]",
                "[limits]\nmemory = \"2MiB\"\n[destination]",
            ),
            &[
                "f:3:10: limits.memory: 2097152 bytes is less than a mirror.fetch.max_bytes of \
                 4194304",
            ],
        ),
        (
            with(
                "[destination]",
                "[http]\nbind = \"0.0.0.0:1\"\n[destination]",
            ),
            &["f:3:8: http.bind: other machines can reach 0.0.0.0:1"],
        ),
        (
            with(
                "[destination]",
                "[listener]\nbind = \"10.0.0.1:9494\"\n[destination]",
            ),
            &[
                "f:3:8: listener.bind: other machines can reach 10.0.0.1:9494 without TLS and \
                 authentication, allowed: a loopback address, or this address together with \
                 [listener.tls] with a client_ca_file or with [listener.sasl], or with insecure = \
                 true",
            ],
        ),
        (
            with(
                "[destination]",
                "[listener]\nadvertised = \"here\"\n[destination]",
            ),
            &["f:3:14: listener.advertised: found \"here\", allowed: host:port"],
        ),
        (
            with(
                "[destination]",
                "[listener]\nbind = \"127.0.0.1:9495\"\n[destination]",
            ),
            &["http.bind: 127.0.0.1:9495 is also the address of listener.bind"],
        ),
        (
            with(
                "[destination]",
                "[limits]\nconnections = 1\nrequest_max_bytes = \"1KiB\"\n[destination]",
            ),
            &[
                "f:3:15: limits.connections: found 1 (integer), allowed: a whole number from 2 to 65536",
                "f:4:21: limits.request_max_bytes: found 1024 bytes, allowed: from \"16KiB\" to \"100MiB\"",
            ],
        ),
        (
            with(
                "[destination]",
                "[http]\nbind = \"localhost\"\n[destination]",
            ),
            &["f:3:8: http.bind: found \"localhost\", allowed: an IP address with a port"],
        ),
        (
            with("[destination]", "[http]\ninsecure = \"yes\"\n[destination]"),
            &["f:3:12: http.insecure: found \"yes\" (string), allowed: true or false"],
        ),
        (
            with("[destination]", "[log]\nlevel = \"inof\"\n[destination]"),
            &["f:3:9: log.level: found \"inof\" (\"inof\" is not a level), allowed: off"],
        ),
        (
            with("[destination]", "[log]\nformat = \"xml\"\n[destination]"),
            &["f:3:10: log.format: found \"xml\" (string), allowed: \"text\" or \"json\""],
        ),
        (
            with("[destination]", "log = 3\n[destination]"),
            &["f:2:7: log: found 3 (integer), allowed: a table"],
        ),
        (
            with("[[mirror]]", "[mirror]"),
            &[
                "f:5:1: mirror: found [mirror] (table), allowed: a list of tables, each under its own [[mirror]]",
            ],
        ),
        (
            with(
                "[mirror.source]",
                "fetch.max_wait = \"0s\"\n[mirror.source]",
            ),
            &["f:7:18: mirror.fetch.max_wait: found \"0s\" (string), allowed: a duration"],
        ),
        (
            with(
                "[mirror.source]",
                "fetch.max_wait = \"-1s\"\n[mirror.source]",
            ),
            &["mirror.fetch.max_wait: found \"-1s\" (string), allowed: a duration"],
        ),
        (
            with("[mirror.source]", "fetch.max_wait = 500\n[mirror.source]"),
            &["mirror.fetch.max_wait: found 500 (integer), allowed: a duration"],
        ),
        (
            with(
                "[mirror.source]",
                "fetch.max_wait = \"30s\"\n[mirror.source]",
            ),
            &["f:7:18: mirror.fetch.max_wait: 30s is not below destination.request_timeout (30s)"],
        ),
        (
            with(
                "[mirror.source]",
                "fetch.max_bytes = \"2GiB\"\n[mirror.source]",
            ),
            &[
                "mirror.fetch.max_bytes: found \"2GiB\" (string), allowed: a size in quotes from \"1B\" to below \"2GiB\"",
            ],
        ),
        (
            with(
                "[mirror.source]",
                "fetch.partition_max_bytes = \"17MiB\"\n[mirror.source]",
            ),
            &["mirror.fetch.partition_max_bytes: 17825792 bytes are more than max_bytes (4194304)"],
        ),
        (
            with(
                "[mirror.source]",
                "append.max_in_flight = 6\n[mirror.source]",
            ),
            &[
                "f:7:24: mirror.append.max_in_flight: found 6 (integer), allowed: a whole number from 1 to 5",
            ],
        ),
        (
            with(
                "[mirror.source]",
                "append.max_in_flight = 0\n[mirror.source]",
            ),
            &["mirror.append.max_in_flight: found 0 "],
        ),
        (
            with("[mirror.source]", "append.acks = 0\n[mirror.source]"),
            &["mirror.append.acks: found 0 (integer), allowed: 1 or \"all\""],
        ),
        (
            with("[mirror.source]", "append.acks = \"1\"\n[mirror.source]"),
            &["mirror.append.acks: found \"1\" (string), allowed: 1 or \"all\""],
        ),
        (
            with(
                "[mirror.source]",
                "policy.on_divergence = \"repair\"\n[mirror.source]",
            ),
            &[
                "mirror.policy.on_divergence: found \"repair\" (string), allowed: \"fail\" or \"recreate\" or \"truncate\"",
            ],
        ),
        (
            with(
                "[mirror.source]",
                "policy.on_divergence = \"truncate\"\n[mirror.source]",
            ),
            &["mirror.policy.on_divergence: \"truncate\" requires [destination.takeover]"],
        ),
        (
            with(
                "[[mirror]]",
                "[destination.takeover]\nbroker_id = -1\nbind = \"0.0.0.0:9095\"\n[[mirror]]",
            ),
            &[
                "destination.takeover.controllers: is missing",
                "destination.takeover.broker_id: found -1 (integer), allowed: a node.id that no \
                 broker or controller uses",
                "destination.takeover.bind: found \"0.0.0.0:9095\", allowed: an IP address of this host",
            ],
        ),
        (
            with("[mirror.source]", "read_only = true\n[mirror.source]"),
            &["f:7:13: mirror.read_only: found true (boolean), allowed: \"detect\" or \"acl\""],
        ),
        (
            with(
                "[mirror.source]",
                "policy.on_gap = \"skip\"\nfill.prefix_limit = -1\n[mirror.source]",
            ),
            &[
                "f:7:17: mirror.policy.on_gap: found \"skip\" (string), allowed: \"fill\" or \"fail\"",
                "f:8:21: mirror.fill.prefix_limit: found -1 (integer), allowed: a whole number of offsets, 0 or more",
            ],
        ),
        (
            with(
                "[mirror.source]",
                "retry.initial = \"301s\"\n[mirror.source]",
            ),
            &["mirror.retry.max: 5m is below initial (5m 1s), allowed: at least that"],
        ),
        (
            with("include", "replication_factor = 0\ninclude"),
            &["f:10:22: mirror.topics.replication_factor: found 0, allowed: -1 "],
        ),
        (
            with("[mirror.source]", "source = 1\n[mirror.sourc]"),
            &[
                "f:7:10: mirror.source: found 1 (integer), allowed: a table",
                "f:8:9: mirror.sourc: unknown setting; did you mean source?",
            ],
        ),
    ];
    for (text, wanted) in cases {
        let found = faults(text);
        assert_eq!(found.len(), wanted.len(), "{text}\n{found:#?}");
        for (line, part) in found.iter().zip(*wanted) {
            assert!(line.contains(part), "{text}\nfound  {line}\nwanted {part}");
        }
    }
}

#[test]
fn a_duplicate_mirror_name_is_rejected() {
    let second = GOOD.split_once("[[mirror]]").unwrap().1;
    let text = format!("{GOOD}[[mirror]]{second}");
    assert_eq!(
        faults(&text),
        ["f:12:8: mirror.name: \"m\" is the name of an earlier mirror, allowed: a unique name"]
    );
    assert!(Config::parse("f", &text.replacen("\"m\"", "\"n\"", 1), None).is_ok());
}

#[test]
fn valid_addresses_log_levels_and_sizes_are_accepted() {
    for (from, to) in [
        ("d:9092", "[::1]:9092"),
        ("d:9092", "kafka_1.example-2.org:65535"),
        ("[destination]", "[http]\nbind = \"[::1]:0\"\n[destination]"),
        (
            "[destination]",
            "[http]\nbind = \"0.0.0.0:1\"\ninsecure = true\n[destination]",
        ),
        (
            "[destination]",
            "[log]\nlevel = \"warn,truemirror::kafka=trace\"\n[destination]",
        ),
        (
            "[destination]",
            "[limits]\nmemory = 50331648\n[destination]",
        ),
        ("[mirror.source]", "append.acks = \"all\"\n[mirror.source]"),
    ] {
        let text = with(from, to);
        if let Err(errors) = Config::parse("f", &text, None) {
            panic!("{text}\n{errors}");
        }
    }
}

fn run(config: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_truemirror"))
        .args(["run", "--config"])
        .arg(config)
        .env_remove("RUST_LOG")
        .output()
        .unwrap()
}

#[test]
fn run_lists_all_config_errors_at_once_and_exits_with_78() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(
        b"[destination]
bootstrap_servers = [\"one\", \"s:9092\"]
client = \"x\"
request_timeout = \"0s\"
[http]
bind = \"10.0.0.1:80\"
[limits]
memory = \"lots\"
[[mirror]]
name = \"a/b\"
append.max_in_flight = 9
[mirror.source]
bootstrap_servers = [\"s:9092\"]
[mirror.topics]
include = [\"(\"]
",
    )
    .unwrap();
    let output = run(file.path());
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(78), "{stderr}");
    let keys: Vec<_> = stderr
        .lines()
        .map(|line| {
            let rest = line
                .strip_prefix(file.path().to_str().unwrap())
                .expect("the file's name");
            let mut parts = rest.splitn(5, ':');
            (
                parts.nth(1).unwrap().parse::<usize>().unwrap(),
                parts.nth(1).unwrap().trim().to_owned(),
            )
        })
        .collect();
    let wanted = [
        (2, "destination.bootstrap_servers"),
        (3, "destination.client"),
        (4, "destination.request_timeout"),
        (6, "http.bind"),
        (8, "limits.memory"),
        (10, "mirror.name"),
        (11, "mirror.append.max_in_flight"),
        (13, "mirror.source.bootstrap_servers"),
        (15, "mirror.topics.include"),
    ];
    assert_eq!(
        keys,
        wanted.map(|(line, key)| (line, key.to_owned())),
        "{stderr}"
    );
    assert!(output.stdout.is_empty());
}

#[test]
fn an_unreadable_config_file_exits_with_78() {
    let dir = tempfile::tempdir().unwrap();
    for (path, part) in [
        (
            dir.path().join("absent.toml"),
            "cannot be read: No such file",
        ),
        (dir.path().to_owned(), "cannot be read: Is a directory"),
        (PathBuf::from("/dev/zero"), "larger than 1 MiB"),
    ] {
        let output = run(&path);
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(78), "{stderr}");
        assert!(
            stderr.contains(path.to_str().unwrap()) && stderr.contains(part),
            "{stderr}"
        );
        assert_eq!(stderr.lines().count(), 1, "{stderr}");
    }
}

#[test]
fn inconsistent_security_settings_are_rejected() {
    let security = |keys: &str| {
        with(
            "[mirror.topics]",
            &format!("[mirror.source.security]\n{keys}\n[mirror.topics]"),
        )
    };
    let port = |table: &str| format!("{table}\n{GOOD}");
    let cases: &[(String, &[&str])] = &[
        (
            security("protocol = \"TLS\""),
            &[
                "found \"TLS\" (string), allowed: \"PLAINTEXT\" or \"SSL\" or \"SASL_PLAINTEXT\" or \"SASL_SSL\"",
            ],
        ),
        (
            security("ca_file = \"x\""),
            &[
                "mirror.source.security.ca_file: has no effect without protocol = \"SSL\" or \"SASL_SSL\"",
            ],
        ),
        (
            security("protocol = \"SSL\"\nusername = \"x\""),
            &[
                "security.username: has no effect without protocol = \"SASL_PLAINTEXT\" or \"SASL_SSL\"",
            ],
        ),
        (
            security("protocol = \"SASL_SSL\""),
            &[
                "security.username: is missing",
                "security.password_file: is missing",
            ],
        ),
        (
            security("protocol = \"SSL\"\ncert_file = \"x\""),
            &["security.key_file: is missing"],
        ),
        (
            security("protocol = \"SASL_SSL\"\nusername = \"x\"\npassword = \"hunter2\""),
            &[
                "security.password_file: is missing",
                "security.password: unknown setting; did you mean password_",
            ],
        ),
        (
            security(
                "protocol = \"SASL_SSL\"\nusername = \"x\"\npassword_file = \"x\"\npassword_env = \"X\"",
            ),
            &["security.password_env: password_file is also set, allowed: only one of the two"],
        ),
        (
            security(
                "protocol = \"SASL_SSL\"\nsasl_mechanism = \"OAUTHBEARER\"\noauth_token_url = \"idp\"",
            ),
            &[
                "oauth_token_url: found \"idp\", allowed: a URL",
                "oauth_client_id: is missing",
                "oauth_client_secret_file: is missing",
            ],
        ),
        (
            security(
                "protocol = \"SASL_SSL\"\nsasl_mechanism = \"OAUTHBEARER\"\noauth_token_url = \"http://idp\"\noauth_token_file = \"x\"\n\
                 oauth_extensions = [\"lkc-1\", \"auth=x\"]",
            ),
            &[
                "oauth_token_file: oauth_token_url is also set, allowed: only one token source",
                "oauth_extensions: found \"lkc-1\", allowed: name=value",
                "oauth_extensions: found \"auth=x\", allowed: name=value",
            ],
        ),
        (
            security(
                "protocol = \"SASL_SSL\"\nsasl_mechanism = \"OAUTHBEARER\"\noauth_token_command = []",
            ),
            &["oauth_token_command: has no program, allowed: a program and its arguments"],
        ),
        (
            security("protocol = \"SASL_SSL\"\nsasl_mechanism = \"NTLM\""),
            &["sasl_mechanism: found \"NTLM\" (string), allowed: \"SCRAM-SHA-512\""],
        ),
        (
            port("[listener]\nbind = \"0.0.0.0:1\"\n[listener.sasl]\nusers_file = \"x\""),
            &["other machines can reach 0.0.0.0:1 without TLS and authentication"],
        ),
        (
            port("[listener.tls]\n[listener.sasl]"),
            &[
                "listener.tls.cert_file: is missing",
                "listener.tls.key_file: is missing",
                "listener.sasl.users_file: is missing",
            ],
        ),
        (
            port("[http]\nbind = \"0.0.0.0:1\"\ntoken_file = \"x\""),
            &["together with [http.tls] and a token_file, or with insecure = true"],
        ),
    ];
    for (text, wanted) in cases {
        let found = faults(text).join("\n");
        for words in *wanted {
            assert!(found.contains(words), "{words}\nis not in\n{found}");
        }
    }
    let secured = "[listener]\nbind = \"0.0.0.0:1\"\n[listener.tls]\ncert_file = \"c\"\nkey_file = \"k\"\nclient_ca_file = \"a\"\n\
                   [http]\nbind = \"0.0.0.0:2\"\ntoken_file = \"t\"\n[http.tls]\ncert_file = \"c\"\nkey_file = \"k\"";
    let config = Config::parse("f", &port(secured), None).unwrap();
    assert!(!config.listener.insecure && config.http.tls.is_some());
}

#[test]
fn the_broker_id_environment_variable_is_validated() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let here = GOOD
        .replace("d:9092", "127.0.0.1:1")
        .replace("s:9092", "127.0.0.1:2");
    file.write_all(here.as_bytes()).unwrap();
    for (id, code) in [("-1", 78), ("one", 78), ("", 78), ("7", 1)] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_truemirror"));
        command
            .args(["plan", "--json", "--config"])
            .arg(file.path());
        let output = command.env("TRUEMIRROR_BROKER_ID", id).output();
        let output = output.unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(code), "{id}: {said}");
        let refused = said.contains("TRUEMIRROR_BROKER_ID: found");
        assert_eq!(refused, code == 78, "{id}: {said}");
    }
}

#[test]
fn init_without_a_terminal_reports_missing_arguments_and_writes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("truemirror.toml");
    let absent = directory.path().join("absent/truemirror.toml");
    let init = |file: &Path, arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_truemirror"));
        command.arg("init").arg("--config").arg(file);
        let output = command.args(arguments).stdin(Stdio::null()).output();
        let output = output.unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    for (file, arguments, code, words) in [
        (&file, &[][..], 2, "--source is missing"),
        (&file, &["--source", "host"], 2, "host:port"),
        (&file, &["--source-security", "username"], 2, "KEY=VALUE"),
        (&absent, &[], 1, "choose another path with --config"),
        (
            &file,
            &["--source", "s:1", "--source-security", "user=x"],
            1,
            "user: unknown setting",
        ),
    ] {
        let (found, said) = init(file, arguments);
        assert_eq!(found, Some(code), "{arguments:?}: {said}");
        assert!(said.contains(words), "{arguments:?}: {said}");
    }
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn init_reports_the_errors_of_both_the_plaintext_and_the_tls_attempt() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_truemirror"))
        .args(["init", "--source", &address, "--config"])
        .arg(directory.path().join("truemirror.toml"))
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    let (plain, tls) = said.split_once("a second attempt with TLS").expect(&said);
    assert!(
        plain.contains("does not respond to Kafka requests"),
        "{said}"
    );
    assert!(
        tls.contains("closed the connection during the TLS handshake"),
        "{said}"
    );
}
