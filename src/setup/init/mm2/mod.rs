//! Translates the configuration of MirrorMaker 2 (dedicated mode) into mirrors. Must not read
//! files, nor look at the values of security keys: the configuration points at the file for them.

pub(super) mod converted;
pub(super) mod documents;
mod left_out;
mod strimzi;

use std::collections::BTreeMap;

use truemirror_config::{NamePatterns, split_list};
use truemirror_domain::address::Address;

use super::arguments::Servers;
use super::text::Settings;

/// The default of `topics.exclude` since Kafka 4.0, without the internal topics.
const TOPICS_EXCLUDE: &str = r".*\.replica";
const GROUPS_EXCLUDE: &str = "console-consumer-.*, connect-.*, __.*";

/// Configs that cannot work at another cluster, whatever `config.properties.exclude` says.
const NEVER_COPIED: [&str; 4] = [
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "remote.*",
    "local.retention.*",
];

/// truemirror's own interval, which also applies to leaders. A longer one is not taken.
const REFRESH_SECONDS: u32 = 30;

/// The flows to one cluster.
#[derive(Debug)]
pub(super) struct Import {
    pub(super) target: Cluster,
    /// At least one.
    pub(super) flows: Vec<Flow>,
    /// Settings without an equivalent, and differences in behaviour; a line each.
    pub(super) notes: Vec<String>,
}

/// An entry of `clusters`.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) alias: String,
    /// The addresses, or why the file gives none.
    pub(super) servers: Result<Vec<Address>, String>,
    /// The file has a `security.protocol` for the cluster. Without it the configuration needs
    /// nothing from the file later.
    pub(super) has_protocol: bool,
    /// The alias with its dot, if any key begins with it.
    pub(super) prefix: Option<String>,
}

/// `source->target`
#[derive(Debug)]
pub(super) struct Flow {
    /// The default name of the mirror.
    pub(super) name: String,
    pub(super) source: Cluster,
    /// The patterns of `topics`, or why they cannot be used.
    pub(super) topics: Result<Vec<String>, String>,
    pub(super) settings: Settings,
    /// The text in front of the names of MirrorMaker 2's copies; `None` if they keep their names.
    pub(super) prefix: Option<String>,
}

/// The keys of the file.
pub(super) type File<'f> = BTreeMap<&'f str, &'f str>;

/// Translates the enabled flows to `target`, or to the only target. The error says what to change.
pub(super) fn import(
    file: &File<'_>,
    target: Option<&str>,
    line_of: &dyn Fn(&str) -> Option<usize>,
) -> Result<Import, String> {
    let mut aliases = entries(file.get("clusters").copied().unwrap_or_default());
    aliases.sort_unstable();
    aliases.dedup();
    if aliases.is_empty() {
        return Err(
            "it has no key clusters, so it is not the file of connect-mirror-maker.sh; for the \
             file of a client use --source-security properties_file=FILE"
                .to_owned(),
        );
    }

    let enabled = enabled_flows(file, &aliases);
    if enabled.is_empty()
        && let Some(key) = first_enabling_key(file)
    {
        let line = line_of(key).unwrap_or(0);
        let known = aliases.join(" and ");
        return Err(format!(
            "line {line} has {key}, but the aliases in clusters are {known}"
        ));
    }

    let target = chosen_target(&enabled, target)?;
    let (taken, others): (Vec<_>, Vec<_>) =
        enabled.into_iter().partition(|flow| flow.target == target);
    let mut notes = Vec::new();
    let mut flows = Vec::new();
    for keys in &taken {
        flows.push(keys.flow(&aliases)?);
        keys.differences(&mut notes);
    }
    notes.extend(others.iter().map(|other| note_on_other_flow(other, &taken)));

    let sources: Vec<&str> = taken.iter().map(|keys| keys.source).collect();
    notes.extend(left_out::notes(
        file.keys().copied(),
        &aliases,
        &sources,
        target,
        line_of,
    ));
    Ok(Import {
        target: cluster(file, target),
        flows,
        notes,
    })
}

fn enabled_flows<'f>(file: &'f File<'f>, aliases: &[&'f str]) -> Vec<FlowKeys<'f>> {
    let mut enabled = Vec::new();
    for &source in aliases {
        for &target in aliases {
            let flow = FlowKeys {
                file,
                source,
                target,
            };
            if source != target && flow.flag("enabled") == Some(true) {
                enabled.push(flow);
            }
        }
    }
    enabled
}

/// The first key of the form `A->B.enabled` that is true, whatever its aliases are.
fn first_enabling_key<'f>(file: &File<'f>) -> Option<&'f str> {
    let is_enabling = |key: &str| {
        let flow = key.strip_suffix(".enabled");
        flow.is_some_and(|flow| flow.contains("->") && !flow.contains('.'))
    };
    let mut entries = file.iter();
    let (key, _) =
        entries.find(|(key, value)| is_enabling(key) && value.eq_ignore_ascii_case("true"))?;
    Some(key)
}

/// The note about a flow to another target than that of the `taken` flows.
fn note_on_other_flow(other: &FlowKeys<'_>, taken: &[FlowKeys<'_>]) -> String {
    let is_reverse =
        |flow: &FlowKeys<'_>| flow.target == other.source && flow.source == other.target;
    let warning = if taken.iter().any(is_reverse) {
        ". Without --keep-prefix, truemirror mirrors a topic in one direction at a time: use one \
         file with --pair"
    } else {
        ""
    };
    format!(
        "{}->{}: a configuration has one destination; for this flow run init again with --target \
         {} and another --config{warning}",
        other.source, other.target, other.target
    )
}

fn chosen_target<'f>(enabled: &[FlowKeys<'f>], requested: Option<&str>) -> Result<&'f str, String> {
    let mut targets: Vec<&str> = enabled.iter().map(|flow| flow.target).collect();
    targets.sort_unstable();
    targets.dedup();
    let choices = targets.join(", ");

    match (targets.as_slice(), requested) {
        ([], _) => Err(
            "no flow is enabled: add a line such as A->B.enabled = true, with two aliases of \
             clusters"
                .to_owned(),
        ),
        ([only], None) => Ok(*only),
        (_, None) => Err(format!(
            "it copies to several clusters, and a configuration has one destination: add --target \
             with one of {choices}"
        )),
        (_, Some(requested)) => {
            let mut targets = targets.iter().copied();
            targets.find(|target| *target == requested).ok_or_else(|| {
                format!("no enabled flow copies to {requested}: add --target with one of {choices}")
            })
        }
    }
}

fn cluster(file: &File<'_>, alias: &str) -> Cluster {
    let key = format!("{alias}.bootstrap.servers");
    let value = file
        .get(key.as_str())
        .or_else(|| file.get("bootstrap.servers"));
    let servers = match value {
        None => Err(format!("{key} is missing")),
        Some(text) if text.contains("${") => Err(format!(
            "{key} has a placeholder that cannot be resolved here"
        )),
        Some(text) => {
            // Kafka's clients ignore the name of a listener in front of an address.
            let words = text.split(|c: char| c == ',' || c.is_whitespace());
            let bare = words.map(|word| word.split_once("://").map_or(word, |(_, rest)| rest));
            let parsed = Servers::parse(&bare.collect::<Vec<_>>().join(","));
            let addresses = parsed.map(|servers| servers.addresses);
            addresses.map_err(|error| format!("{key}: {error}"))
        }
    };

    let prefix = format!("{alias}.");
    let is_protocol = |key: &str| {
        key == "security.protocol"
            || (key.starts_with(&prefix) && key.ends_with(".security.protocol"))
    };
    Cluster {
        alias: alias.to_owned(),
        servers,
        has_protocol: file.keys().any(|key| is_protocol(key)),
        prefix: file
            .keys()
            .any(|key| key.starts_with(&prefix))
            .then_some(prefix),
    }
}

fn entries(list: &str) -> Vec<&str> {
    split_list(list).filter(|entry| !entry.is_empty()).collect()
}

/// The keys of one flow.
struct FlowKeys<'f> {
    file: &'f File<'f>,
    source: &'f str,
    target: &'f str,
}

impl<'f> FlowKeys<'f> {
    /// `source->target.key` wins over `key`.
    fn get(&self, key: &str) -> Option<&'f str> {
        let own = format!("{}->{}.{key}", self.source, self.target);
        let value = self.file.get(own.as_str()).or_else(|| self.file.get(key));
        value.copied()
    }

    fn flag(&self, key: &str) -> Option<bool> {
        self.get(key)
            .map(|value| value.eq_ignore_ascii_case("true"))
    }

    /// A number from 1.
    fn positive(&self, key: &str) -> Option<u32> {
        self.get(key)?.parse().ok().filter(|number| *number > 0)
    }

    /// The patterns of the first of `keys` that the file has. The other keys are former names.
    fn patterns(&self, keys: &[&str], default: &str) -> Result<Vec<String>, String> {
        let entry = keys.iter().find_map(|key| Some((*key, self.get(key)?)));
        let (key, list) = entry.unwrap_or(("", default));

        let checked = entries(list).into_iter().map(|text| {
            if text.contains("${") {
                return Err(format!(
                    "{key} has a placeholder that cannot be resolved here"
                ));
            }
            let pushed = NamePatterns::default().push(text);
            pushed.map_err(|why| {
                format!("{key}: truemirror cannot use the pattern {text:?} ({why})")
            })?;
            Ok(text.to_owned())
        });
        checked.collect()
    }

    /// The text between the alias and the name of a copy.
    fn separator(&self) -> &'f str {
        self.get("replication.policy.separator").unwrap_or(".")
    }

    fn has_default_policy(&self) -> bool {
        self.get("replication.policy.class")
            .is_none_or(|class| class.ends_with("DefaultReplicationPolicy"))
    }

    fn keeps_names(&self) -> bool {
        let policy = self.get("replication.policy.class").unwrap_or_default();
        // Before Kafka 3.0 an empty alias with an empty separator was the way to keep names.
        let has_no_prefix =
            self.separator().is_empty() && self.get("source.cluster.alias") == Some("");
        has_no_prefix
            || policy.ends_with("IdentityReplicationPolicy")
            || policy.ends_with("LegacyReplicationPolicy")
    }

    fn flow(&self, aliases: &[&str]) -> Result<Flow, String> {
        let topics = self.patterns(&["topics"], ".*").and_then(|topics| {
            if topics.is_empty() {
                return Err("topics is empty".to_owned());
            }
            Ok(topics)
        });
        let mut exclude = self.patterns(&["topics.exclude", "topics.blacklist"], TOPICS_EXCLUDE)?;
        append_new(&mut exclude, self.never_mirrored(aliases));

        let config_keys = ["config.properties.exclude", "config.properties.blacklist"];
        let mut config_exclude = self.patterns(&config_keys, "")?;
        if config_keys.iter().any(|key| self.get(key).is_some()) {
            append_new(&mut config_exclude, NEVER_COPIED.map(str::to_owned));
        }

        let groups = self.patterns(&["groups"], ".*")?;
        let refresh = self.positive("refresh.topics.interval.seconds");

        let name = format!("{}-to-{}", self.source, self.target);
        let is_forbidden = |c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c);

        // MirrorMaker 4 ignores topics.blacklist.
        let not_copied = [
            self.patterns(&["topics.exclude"], TOPICS_EXCLUDE)?,
            self.never_mirrored(aliases),
        ]
        .concat();
        let copied_today = super::text::filter(topics.as_deref().unwrap_or_default(), &not_copied);

        Ok(Flow {
            name: name.replace(is_forbidden, "_"),
            source: cluster(self.file, self.source),
            topics,
            settings: Settings {
                pair: None,
                prefix: None,
                copied_today,
                copies_acls: false,
                refresh_seconds: refresh.filter(|seconds| *seconds < REFRESH_SECONDS),
                exclude,
                config_exclude,
                replication_factor: self.positive("replication.factor"),
                skips_groups: groups.is_empty()
                    || self.flag("sync.group.offsets.enabled") == Some(false),
                groups,
                groups_exclude: self
                    .patterns(&["groups.exclude", "groups.blacklist"], GROUPS_EXCLUDE)?,
                groups_seconds: self.positive("sync.group.offsets.interval.seconds"),
            },
            prefix: (self.has_default_policy() && !self.keeps_names())
                .then(|| format!("{}{}", self.source, self.separator())),
        })
    }

    /// The topics of MirrorMaker 2 itself, and its copies of the target's topics.
    fn never_mirrored(&self, aliases: &[&str]) -> Vec<String> {
        let separator = escaped(self.separator());
        let aliases: Vec<String> = aliases.iter().map(|alias| escaped(alias)).collect();
        let aliases = aliases.join("|");
        let mut patterns = vec![
            "__.*".to_owned(),
            "mm2-.*internal".to_owned(),
            format!(".*{separator}checkpoints{separator}internal"),
            format!("(({aliases}){separator})*heartbeats"),
        ];

        // Without a separator the pattern for the alias "us" would match "users".
        if !self.keeps_names() && !separator.is_empty() {
            let target = escaped(self.target);
            patterns.push(format!("(({aliases}){separator})*{target}{separator}.*"));
        }
        patterns
    }

    /// Notes where the mirror acts differently from the flow, also by their defaults.
    fn differences(&self, notes: &mut Vec<String>) {
        let mut note = |applies: bool, text: &str| {
            if applies && !notes.iter().any(|known| known == text) {
                notes.push(text.to_owned());
            }
        };
        let is_off = |key: &str| self.flag(key) == Some(false);

        note(
            self.get("topics.exclude").is_none() && self.get("topics.blacklist").is_some(),
            "topics.blacklist: truemirror applies this key, but MirrorMaker 4 ignores it and \
             copies these topics",
        );
        note(
            !self.has_default_policy() && !self.keeps_names(),
            "replication.policy.class: truemirror runs no Java class; topics keep their names",
        );
        note(
            self.get("sync.group.offsets.enabled").is_none(),
            "sync.group.offsets.enabled: truemirror copies the offsets of groups, because it \
             writes no checkpoints; mirror.groups.sync = false switches this off",
        );
        note(
            is_off("sync.group.offsets.enabled"),
            "sync.group.offsets.enabled: it is false, and truemirror writes no checkpoints, so \
             groups have no offsets after a failover; to copy them, set mirror.groups.sync = true",
        );
        note(
            !is_off("sync.topic.acls.enabled"),
            "sync.topic.acls.enabled: truemirror copies no ACL until mirror.acls.include selects \
             it, and then also Write",
        );
        note(
            is_off("sync.topic.configs.enabled"),
            "sync.topic.configs.enabled: truemirror copies all topic configs but those in \
             mirror.topics.config_exclude",
        );
        note(
            is_off("refresh.topics.enabled") || is_off("refresh.groups.enabled"),
            "refresh.topics.enabled, refresh.groups.enabled: truemirror always finds new topics \
             and groups that match",
        );
    }
}

/// A pattern for exactly this text. A hyphen needs no backslash outside of brackets.
fn escaped(text: &str) -> String {
    regex::escape(text).replace(r"\-", "-")
}

fn append_new(list: &mut Vec<String>, more: impl IntoIterator<Item = String>) {
    for text in more {
        if !list.contains(&text) {
            list.push(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: &str = "clusters=eu, us;eu.bootstrap.servers=INTERNAL://a:1, \
                       b:2;us.bootstrap.servers=c:3;eu->us.enabled=True";

    fn imported(more: &str, target: Option<&str>) -> Result<Import, String> {
        let lines = TWO.split(';').chain(more.split(';'));
        let file: File<'_> = lines.filter_map(|line| line.split_once('=')).collect();
        import(&file, target, &|_| None)
    }

    fn flow(more: &str) -> Flow {
        imported(more, None).unwrap().flows.remove(0)
    }

    #[test]
    fn a_flow_without_keys_has_the_defaults_of_mirrormaker() {
        let flow = flow("");
        assert_eq!(
            (&*flow.name, flow.prefix.as_deref()),
            ("eu-to-us", Some("eu."))
        );
        let servers = ["a:1", "b:2"].map(|text| text.parse::<Address>().unwrap());
        assert_eq!(flow.source.servers.unwrap(), servers);
        assert_eq!(flow.topics.unwrap(), [".*"]);
        let settings = flow.settings;
        assert_eq!(
            settings.groups_exclude,
            ["console-consumer-.*", "connect-.*", "__.*"]
        );
        assert!(!settings.skips_groups && settings.config_exclude.is_empty());
        let mut exclude = NamePatterns::default();
        for text in &settings.exclude {
            exclude.push(text).unwrap();
        }
        for (name, wanted) in [
            ("heartbeats", true),
            ("us.heartbeats", true),
            ("mm2-offsets.us.internal", true),
            ("us.checkpoints.internal", true),
            ("us.orders", true),
            ("orders.replica", true),
            ("orders", false),
            ("users", false),
            ("device.heartbeats", false),
        ] {
            assert_eq!(exclude.matches(name), wanted, "{name}");
        }
    }

    #[test]
    fn keys_of_the_flow_win_over_keys_for_all_flows() {
        let flow = flow(
            "topics=x;eu->us.topics=orders, \
             pay-.*;us->eu.topics=y;topics.blacklist=tmp;groups=g;groups.exclude=;replication.\
             factor=3;sync.group.offsets.interval.seconds=5;refresh.topics.interval.seconds=600;\
             config.properties.exclude=retention.ms;replication.policy.class=org.apache.kafka.\
             connect.mirror.IdentityReplicationPolicy",
        );
        assert_eq!(flow.topics.unwrap(), ["orders", "pay-.*"]);
        assert_eq!(flow.prefix, None);
        let settings = flow.settings;
        assert_eq!(settings.exclude[..2], ["tmp", "__.*"]);
        assert_eq!(settings.config_exclude[0], "retention.ms");
        assert_eq!(settings.groups, ["g"]);
        assert!(settings.groups_exclude.is_empty());
        let numbers = [
            settings.replication_factor,
            settings.groups_seconds,
            settings.refresh_seconds,
        ];
        assert_eq!(numbers, [Some(3), Some(5), None]);
    }

    #[test]
    fn an_empty_separator_excludes_no_topic_that_begins_like_the_target() {
        for (more, prefix) in [("", Some("eu")), ("source.cluster.alias=", None)] {
            let flow = flow(&format!("replication.policy.separator=;{more}"));
            assert_eq!(flow.prefix.as_deref(), prefix);
            let mut exclude = NamePatterns::default();
            for text in &flow.settings.exclude {
                exclude.push(text).unwrap();
            }
            assert!(!exclude.matches("users") && exclude.matches("heartbeats"));
        }
    }

    #[test]
    fn only_a_cluster_with_a_protocol_needs_the_file_later() {
        for (more, wanted) in [
            ("us.security.protocol=SSL", false),
            ("security.protocol=SSL", true),
            ("eu.security.protocol=SSL", true),
            ("eu.consumer.security.protocol=SSL", true),
        ] {
            assert_eq!(flow(more).source.has_protocol, wanted, "{more}");
        }
    }

    #[test]
    fn all_flows_to_one_target_are_taken_and_others_are_named() {
        let more = "clusters=eu,us,asia;asia->us.enabled=true;us->eu.enabled=true";
        let import = imported(more, Some("us")).unwrap();
        let names: Vec<&str> = import.flows.iter().map(|flow| &*flow.name).collect();
        assert_eq!(names, ["asia-to-us", "eu-to-us"]);
        let missing = import.flows[0].source.servers.as_ref().unwrap_err();
        assert_eq!(missing, "asia.bootstrap.servers is missing");
        let notes = import.notes.join("\n");
        for wanted in [
            "us->eu: a configuration has one destination",
            "one direction at a time",
        ] {
            assert!(notes.contains(wanted), "{wanted}: {notes}");
        }
        assert_eq!(
            notes.matches("sync.topic.acls.enabled").count(),
            1,
            "{notes}"
        );
    }

    #[test]
    fn a_file_that_gives_no_mirror_is_refused_with_the_remedy() {
        for (more, target, wanted) in [
            ("clusters=", None, "it has no key clusters"),
            ("eu->us.enabled=false", None, "no flow is enabled"),
            ("enabled=true", None, "add --target with one of eu, us"),
            ("", Some("eu"), "no enabled flow copies to eu"),
            (
                "topics.exclude=(?!a).*",
                None,
                "topics.exclude: truemirror cannot use",
            ),
            ("groups=${env:G}", None, "groups has a placeholder"),
        ] {
            let error = imported(more, target).unwrap_err();
            assert!(error.contains(wanted), "{more}: {error}");
        }
        // An argument can replace these keys.
        assert!(flow("topics=").topics.is_err() && flow("topics=(?!a).*").topics.is_err());
        assert!(
            flow("eu.bootstrap.servers=${env:B}")
                .source
                .servers
                .is_err()
        );
    }
}
