//! `truemirror reverse`: prints the configuration of the reverse mirror, for failing back after a
//! failover. It swaps the two clusters, and marks the settings that the operator must fill in or
//! review. It sends no requests; `check` tests the result.

use std::net::SocketAddr;

use clap::Args;
use toml::{Table, Value};
use truemirror_config::{
    Config, ConfigError, ConfigErrors, HTTP_BIND, LISTENER_BIND, reverse_mirror_name,
    reverse_mirror_tables,
};
use truemirror_preflight::mirrors::{NotOneMirror, only};
use truemirror_terminal::arguments::ConfigArgs;

use super::tables::{FillIn, Marks, mirror_table, written};

/// Arguments of `reverse`.
#[derive(Debug, Args)]
pub struct ReverseArgs {
    /// The configuration.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// The mirror to reverse; optional if there is only one
    #[arg(long, short, value_name = "NAME")]
    pub mirror: Option<String>,
}

/// The errors of `reverse`.
#[derive(Debug, thiserror::Error)]
pub enum ReverseError {
    /// The configuration has errors.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// The command line does not name exactly one mirror of the file.
    #[error(transparent)]
    Mirror(#[from] NotOneMirror),
}

/// Settings that are specific to one host or direction, with the comment that replaces them.
const FILL_IN: [FillIn; 3] = [
    FillIn {
        table: "destination",
        key: "broker_id",
        comment: "# broker_id = 1     # FILL IN: node.id of the broker on this host, if there is \
                  one",
    },
    FillIn {
        table: "listener",
        key: "advertised",
        comment: "# advertised = \"HOST:PORT\"     # FILL IN with several processes: the address \
                  at which the others reach this host",
    },
    FillIn {
        table: "group",
        key: "member_id",
        comment: "# member_id = \"NAME\"     # FILL IN with several processes on one host: a \
                  unique name",
    },
];

/// Comments placed before sections.
const NOTES: [(&str, &str); 4] = [
    (
        "destination.security",
        "# CHECK: these credentials came from the old source. They now need destination \
         permissions (docs/reference/permissions.md).\n\
         # Copy the files that they refer to onto this host.",
    ),
    (
        "mirror.source.security",
        "# CHECK: these credentials came from the old destination. Copy the files that they refer \
         to onto this host.",
    ),
    (
        "mirror.topics",
        "# CHECK: include must match every topic that you stopped. Other topics are not mirrored \
         back.",
    ),
    (
        "mirror.policy",
        "# An existing topic is reused if the source has all of its records, as after a switch. \
         \"recreate\" DELETES any other topic\n\
         # and mirrors it from scratch. Records that exist only on this cluster are first saved to \
         a topic __truemirror_rescue.NAME.TIME.\n\
         # truemirror plan shows which topics are reused. \"truncate\" removes only these records \
         (docs/reference/divergence.md).",
    ),
];

const MARKS: Marks<'static> = Marks {
    notes: &NOTES,
    fill_in: &FILL_IN,
};

/// The configuration of the reverse mirror, as TOML with comments on what must be filled in or
/// checked.
///
/// # Errors
/// See [`ReverseError`].
pub fn reverse(args: &ReverseArgs, site: Option<&str>) -> Result<String, ReverseError> {
    let (config, tables) = Config::load_tables(&args.config.config, site)?;
    let mirror = only(&config, args.mirror.as_deref())?;
    if !mirror.topics.filter.prefix.is_empty() {
        let message = "a mirror with a prefix cannot be reversed, because its topics have \
                       different names on the two clusters"
            .to_owned();
        let fault = ConfigError {
            file: args.config.config.display().to_string(),
            place: None,
            key: "mirror.topics.prefix".to_owned(),
            message,
        };
        return Err(ConfigErrors {
            faults: vec![fault],
        }
        .into());
    }

    Ok(reversed(&tables, &mirror.name, site)?)
}

fn reversed(tables: &Table, name: &str, site: Option<&str>) -> Result<String, ConfigErrors> {
    let forth = mirror_table(tables, name);
    let pair_name = forth.get("pair").and_then(Value::as_str).map(str::to_owned);
    let back = pair_name.unwrap_or_else(|| reverse_mirror_name(name));

    // Suggest truncating a diverged topic only if `destination.takeover` is configured. Truncating
    // a log needs a takeover on the cluster that loses the records.
    let has_takeover = tables
        .get("destination")
        .is_some_and(|table| table.get("takeover").is_some());
    let suggested_policy = if has_takeover { "truncate" } else { "recreate" };

    let mut tables =
        reverse_mirror_tables(name, &written(tables, &forth, &Marks::default()), site)?;
    let mut mirror = mirror_table(&tables, &back);

    let start = forth
        .get("topics")
        .and_then(|topics| topics.get("start")?.as_str());
    if start.is_some_and(|start| start != "earliest") {
        return Ok(after_late_start(name, tables, mirror));
    }

    let mut policy = take_table(&mut mirror, "policy");
    policy.insert("on_divergence".to_owned(), "recreate".into());

    mirror.insert("policy".to_owned(), Value::Table(policy));

    move_ports(&mut tables);
    let header = header(name, &forth, &back, suggested_policy);
    Ok(header + &written(&tables, &mirror, &MARKS))
}

/// Returns the comment at the top of the file, including the settings that the original mirror
/// still needs. `name` is that mirror's name and `forth` its table; `back` is the reverse mirror's
/// name.
fn header(name: &str, forth: &Table, back: &str, suggested_policy: &str) -> String {
    let mut out = format!(
        "# The reverse mirror of {name}. Run truemirror with this file near the brokers of the old \
         source.\n\
         # Review the lines marked FILL IN and CHECK. Then run truemirror check with this file to \
         see what is missing.\n\
         # Keep both mirrors running. When one of them stops a topic, the other starts mirroring \
         it back.\n"
    );

    if forth.get("pair").and_then(Value::as_str).is_none() {
        out.push_str(&format!(
            "# CHECK: the [[mirror]] section of {name} also needs the line pair = \"{back}\". \
             Without it, reverse mirroring starts\n\
             # automatically only the first time, and after that needs: truemirror start --mirror \
             {back} --all\n"
        ));
    }

    let on_divergence = forth
        .get("policy")
        .and_then(|policy| policy.get("on_divergence"));
    if on_divergence.is_none_or(|policy| policy.as_str() == Some("fail")) {
        out.push_str(&format!(
            "# CHECK: [mirror.policy] of {name} needs on_divergence = \"{suggested_policy}\". \
             Without it, only this\n\
             # direction recovers from a failover. Then grant the permissions from: truemirror \
             check --grants --for drill,failback,switch,replay\n"
        ));
    }
    out
}

/// Returns the reverse of a mirror that skipped older records (`mirror.topics.start`). It gets
/// neither `pair` nor `policy`, which could make it delete the original topics. Only those have the
/// older records.
fn after_late_start(name: &str, mut tables: Table, mut mirror: Table) -> String {
    let mut topics = take_table(&mut mirror, "topics");
    topics.remove("start");
    mirror.insert("topics".to_owned(), Value::Table(topics));
    mirror.retain(|key, _| !["pair", "policy"].contains(&key));

    move_ports(&mut tables);
    let text = written(&tables, &mirror, &MARKS);
    format!(
        "# The reverse mirror of {name}, which skipped older records. Run it near the old source \
         after you have stopped {name}.\n\
         {text}"
    )
}

/// Changes the listener's port and the HTTP port, so that both directions can run on one host. Port
/// 0 stays.
fn move_ports(tables: &mut Table) {
    let binds = [("listener", LISTENER_BIND), ("http", HTTP_BIND)].map(|(table, default)| {
        let bind = tables
            .get(table)
            .and_then(|table| table.get("bind")?.as_str());
        let bind = bind.unwrap_or(default).parse::<SocketAddr>().ok();
        bind.filter(|bind| bind.port() != 0)
            .map(|bind| (table, bind))
    });

    // Both ports move by the first step that keeps them valid and away from the old ports.
    let ports: Vec<u16> = binds
        .iter()
        .flatten()
        .map(|(_, bind)| bind.port())
        .collect();
    let moved = |port: u16, step: i16| {
        port.checked_add_signed(step)
            .filter(|new| *new != 0 && !ports.contains(new))
    };
    let fits = |step: &i16| ports.iter().all(|port| moved(*port, *step).is_some());
    let step = [2, 3, -2, -3].into_iter().find(fits).unwrap_or(0);

    for (name, mut bind) in binds.into_iter().flatten() {
        bind.set_port(bind.port().saturating_add_signed(step));
        let mut table = take_table(tables, name);
        table.insert("bind".to_owned(), bind.to_string().into());
        tables.insert(name.to_owned(), Value::Table(table));
    }
}

/// Removes a table and returns it; empty if there is none.
fn take_table(from: &mut Table, key: &str) -> Table {
    match from.remove(key) {
        Some(Value::Table(table)) => table,
        _ => Table::new(),
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::fill::Method;

    use super::*;

    const FORTH: &str = r#"
[destination]
bootstrap_servers = ["us-1:9092", "us-2:9092"]
broker_id = 3
client_id = "tm"
takeover = { controllers = ["us-1:9093"], broker_id = 900, bind = "10.0.0.5:9095" }
[destination.security]
protocol = "SASL_SSL"
username = "writer"
password_file = "/etc/us"
[listener]
advertised = "us-1:9494"
[group]
member_id = "one"
id = "tm"
[[mirror]]
name = "other"
[mirror.source]
bootstrap_servers = ["ap:9092"]
[mirror.topics]
include = ["x"]
[[mirror]]
name = "eu-to-us"
[mirror.source]
bootstrap_servers = ["eu:9092"]
cluster_id = "abc"
[mirror.topics]
include = ["orders", "a\\.b \"ü\""]
[mirror.policy]
on_gap = "fail"
[mirror.fill]
method = "takeover"
"#;

    #[test]
    fn the_reverse_configuration_swaps_the_clusters_and_is_valid() {
        let there: Table = toml::from_str(FORTH).unwrap();
        let text = reversed(&there, "eu-to-us", None).unwrap();
        let config =
            Config::parse("back", &text, None).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let servers = |all: &[truemirror_domain::address::Address]| {
            all.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let destination = &config.destination;
        assert_eq!(servers(&destination.bootstrap_servers), ["eu:9092"]);
        assert_eq!(destination.broker_id, None);
        assert_eq!(destination.takeover, None);
        assert_eq!(config.mirrors[0].fill.method, Method::Append);
        assert_eq!(destination.connection.client_id, "tm");
        assert_eq!(
            (config.group.id.as_str(), &config.group.member_id),
            ("tm", &None)
        );
        let [mirror] = &config.mirrors[..] else {
            panic!("{text}");
        };
        assert_eq!(mirror.name, "us-to-eu");
        assert_eq!(mirror.pair.as_deref(), Some("eu-to-us"));
        assert!(
            text.contains("needs the line pair = \"us-to-eu\""),
            "{text}"
        );
        assert_eq!(
            (config.listener.bind.port(), config.http.bind.port()),
            (9496, 9497)
        );
        assert_eq!(
            mirror.topics.on_unselected,
            truemirror_config::OnUnselected::Keep
        );
        let source = &mirror.source;
        assert_eq!(
            servers(&source.bootstrap_servers),
            ["us-1:9092", "us-2:9092"]
        );
        assert_eq!(source.cluster_id, None);
        assert!(mirror.topics.filter.matches("a.b \"ü\""));
        assert!(
            text.contains("on_divergence = \"recreate\"\non_gap = \"fail\""),
            "{text}"
        );
        // The credentials move with their cluster.
        let there = text.find("[mirror.source.security]").unwrap();
        assert!(text[there..].contains("username = \"writer\""), "{text}");
        assert_eq!(
            text.matches("FILL IN:").count() + text.matches("FILL IN with").count(),
            3
        );

        // Reversing twice gives the original direction.
        let again: Table = toml::from_str(&text).unwrap();
        let again = reversed(&again, "us-to-eu", None).unwrap();
        let again = Config::parse("forth", &again, None).unwrap();
        assert_eq!(again.mirrors[0].name, "eu-to-us");
        assert_eq!(servers(&again.destination.bootstrap_servers).len(), 2);
    }

    #[test]
    fn the_reverse_mirror_name_swaps_the_cluster_names_or_gets_the_suffix_back() {
        for (name, back) in [
            ("a-to-b", "b-to-a"),
            ("plain", "plain-back"),
            ("-to-b", "-to-b-back"),
        ] {
            assert_eq!(reverse_mirror_name(name), back);
        }
    }
}
