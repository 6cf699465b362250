//! Imports a MirrorMaker 2 configuration for `truemirror init --from`. `input` normalizes all
//! supported formats into the settings of one `mm2.properties`. This file chooses the replication
//! flows to import, each of which becomes a mirror.

pub(super) mod cluster;
mod connector;
mod converted;
mod documents;
mod fields;
mod file;
mod flow;
pub(super) mod input;
mod json;
mod left_out;
mod reasons;
pub(super) mod strimzi;
mod yaml;

use self::cluster::Cluster;
use self::file::{Entry, File, Usage, items};
use self::flow::{Flow, FlowKeys};
use self::left_out::{DAMAGED, FIX_LINE, Roles, is_plausible_key};
use super::arguments::InitArgs;
use super::notes::Notes;

/// The maximum number of cluster aliases. Every ordered pair of them is checked for a flow.
const MAX_CLUSTERS: usize = 500;

/// The flows to one cluster.
#[derive(Debug)]
pub(super) struct Import {
    pub(super) target: Cluster,
    /// The enabled flows to `target`. There is at least one.
    pub(super) flows: Vec<Flow>,
}

/// Translates the enabled flows to one target, and adds a note for each setting that it does not
/// use. The error says what to change.
pub(super) fn import(file: &File, args: &InitArgs, notes: &mut Notes) -> Result<Import, String> {
    let aliases = aliases(file)?;
    let enabled = enabled_flows(file, &aliases)?;
    if enabled.is_empty() {
        return Err(why_no_flow(file, &aliases));
    }

    let target = chosen_target(&enabled, args)?;
    let (taken, others): (Vec<_>, Vec<_>) =
        enabled.into_iter().partition(|flow| flow.target == target);
    let sources: Vec<&str> = taken.iter().map(|keys| keys.source).collect();
    if let Some(pair) = &args.pair
        && pair.source == target
        && sources.contains(&pair.destination.as_str())
    {
        let source = &pair.destination;
        return Err(format!(
            "the flow is {source}->{target}, so --pair would swap the cluster names: use --pair \
             {source},{target}"
        ));
    }

    let flows = taken.iter().map(|keys| keys.flow(&aliases, args, notes));
    let import = Import {
        flows: flows.collect::<Result<_, _>>()?,
        target: Cluster::take(file, target),
    };

    // The `config.providers` settings were used to resolve placeholders, so do not report them as
    // ignored.
    for entry in file.entries() {
        if entry.key.starts_with("config.providers") && !entry.key.contains(".param.") {
            file.take(&[&entry.key]);
        }
    }
    refuse_disputed(file)?;

    let roles = Roles {
        aliases: &aliases,
        sources: &sources,
        target,
        is_pair: args.pair.is_some(),
    };
    left_out::refuse_narrowed_flows(file, &roles)?;
    for other in &others {
        note_other_flow(other, &roles, notes);
    }
    left_out::note(file, &roles, notes);
    Ok(import)
}

fn aliases(file: &File) -> Result<Vec<&str>, String> {
    let list = file.take(&["clusters"]).map(Entry::text).transpose()?;
    let mut aliases = items(list.unwrap_or_default());
    aliases.sort_unstable();
    aliases.dedup();

    match aliases.len() {
        0 => Err(
            "it has neither MirrorMaker 2's clusters setting nor connector.class; for a client \
             properties file, use --source-security properties_file=FILE"
                .to_owned(),
        ),
        1..=MAX_CLUSTERS => Ok(aliases),
        _ => Err(format!("clusters has more than {MAX_CLUSTERS} aliases")),
    }
}

fn enabled_flows<'f>(file: &'f File, aliases: &[&'f str]) -> Result<Vec<FlowKeys<'f>>, String> {
    let mut enabled = Vec::new();
    for &source in aliases {
        for &target in aliases {
            let flow = FlowKeys {
                file,
                source,
                target,
            };
            if source != target && flow.flag("enabled")? == Some(true) {
                enabled.push(flow);
            }
        }
    }
    Ok(enabled)
}

fn why_no_flow(file: &File, aliases: &[&str]) -> String {
    let is_enabling = |entry: &&Entry| {
        let flow = entry.key.strip_suffix(".enabled");
        flow.is_some_and(|flow| flow.contains("->") && !flow.contains('.'))
            && entry.flag() == Ok(true)
    };
    if let Some(Entry {
        key,
        line: Some(line),
        ..
    }) = file.entries().find(is_enabling)
    {
        let known = aliases.join(" and ");
        return format!("line {line} has {key}, but the aliases in clusters are {known}");
    }

    let damaged = file.entries().filter(|entry| !is_plausible_key(&entry.key));
    match damaged.filter_map(|entry| entry.line).min() {
        Some(line) => format!("no flow is enabled, and line {line} {DAMAGED}: {FIX_LINE}"),
        None => "no flow is enabled: add a line such as A->B.enabled = true, with two aliases of \
                 clusters"
            .to_owned(),
    }
}

fn chosen_target<'f>(enabled: &[FlowKeys<'f>], args: &InitArgs) -> Result<&'f str, String> {
    let mut targets: Vec<&str> = enabled.iter().map(|flow| flow.target).collect();
    targets.sort_unstable();
    targets.dedup();
    let named = |name: &str| targets.iter().copied().find(|target| *target == name);
    let mut remedy = format!("add --target with one of {}", targets.join(", "));
    if let [there, back] = enabled
        && (there.source, there.target) == (back.target, back.source)
    {
        let (active, standby) = (there.source, there.target);
        remedy +=
            &format!(", or --pair {active},{standby} if {standby} is the standby of {active}");
    }

    match (targets.as_slice(), &args.target) {
        (_, Some(requested)) => named(requested)
            .ok_or_else(|| format!("no enabled flow replicates to {requested}: {remedy}")),
        ([only], None) => Ok(*only),
        (_, None) => {
            let standby = args.pair.as_ref().and_then(|pair| named(&pair.destination));
            standby.ok_or_else(|| {
                format!(
                    "it replicates to several clusters, but a configuration has one destination: \
                     {remedy}"
                )
            })
        }
    }
}

/// Fails if the imported connectors disagree on a setting that the import uses.
fn refuse_disputed(file: &File) -> Result<(), String> {
    let taken = file.entries().filter(|entry| entry.usage() == Usage::Taken);
    let disputed = taken.filter(|entry| entry.is_disputed);
    let keys: Vec<&str> = disputed.map(|entry| entry.key.as_str()).collect();
    if keys.is_empty() {
        return Ok(());
    }

    Err(format!(
        "the connectors differ in {}, and the configuration has one value: make them equal, or \
         run init for each connector",
        keys.join(", ")
    ))
}

/// Notes an enabled flow to another cluster than the target.
fn note_other_flow(other: &FlowKeys<'_>, roles: &Roles<'_>, notes: &mut Notes) {
    let FlowKeys { source, target, .. } = *other;
    let is_reverse = source == roles.target && roles.sources.contains(&target);
    let second_file = format!(
        "a configuration has one destination; for this flow run init again with --target {target} \
         and another --config"
    );

    let reason = match (is_reverse, roles.is_pair) {
        (true, true) => format!(
            "this is the reverse direction of the pair. Each topic is writable on one cluster at a \
             time, initially on {target}"
        ),
        (true, false) => format!(
            "{second_file}. Without --keep-prefix, truemirror mirrors a topic in one direction at \
             a time: use one file with --pair"
        ),
        (false, _) => second_file,
    };
    notes.warn(&format!("{source}->{target}"), &reason);
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};
    use truemirror_config::{NamePatterns, Properties};
    use truemirror_domain::address::Address;

    use super::*;

    const TWO: &str = "clusters=eu, us;eu.bootstrap.servers=INTERNAL://a:1, \
                       b:2;us.bootstrap.servers=c:3;eu->us.enabled=True";

    /// The import, and the text of its notes.
    fn imported(more: &str, target: Option<&str>) -> Result<(Import, String), String> {
        let text = format!("{TWO};{more}").replace(';', "\n");
        let file = File::new(&Properties::parse(&text).unwrap());
        let matches = InitArgs::augment_args(Command::new("init")).get_matches_from(["init"]);
        let mut args = InitArgs::from_arg_matches(&matches).unwrap();
        args.target = target.map(str::to_owned);

        let mut notes = Notes::default();
        let import = import(&file, &args, &mut notes)?;
        Ok((import, notes.text("mm2.properties")))
    }

    fn flow(more: &str) -> Flow {
        imported(more, None).unwrap().0.flows.remove(0)
    }

    #[test]
    fn a_flow_without_settings_gets_the_defaults_of_mirrormaker() {
        let flow = flow("");
        assert_eq!(
            (&*flow.source.name(), flow.prefix.as_deref()),
            ("eu", Some("eu."))
        );
        let servers = ["a:1", "b:2"].map(|text| text.parse::<Address>().unwrap());
        assert_eq!(flow.source.servers.unwrap(), servers);
        assert_eq!(flow.topics.unwrap(), [".*"]);
        let settings = flow.settings;
        assert_eq!(settings.groups_exclude, [""; 0]);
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
    fn flow_specific_settings_override_global_ones() {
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
    fn an_empty_separator_does_not_exclude_topics_that_start_with_the_target_alias() {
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
    fn the_imported_file_is_needed_later_only_if_it_sets_a_security_protocol() {
        for (more, wanted) in [
            ("us.security.protocol=SSL", false),
            ("security.protocol=SSL", true),
            ("eu.security.protocol=SSL", true),
            ("eu.consumer.security.protocol=SSL", true),
        ] {
            assert_eq!(flow(more).source.has_protocol(), wanted, "{more}");
        }
    }

    #[test]
    fn all_flows_to_the_target_are_imported_and_other_flows_are_reported() {
        let more = "clusters=eu,us,asia;asia->us.enabled=true;us->eu.enabled=true";
        let (import, notes) = imported(more, Some("us")).unwrap();
        let names: Vec<&str> = import
            .flows
            .iter()
            .map(|flow| &*flow.source.alias)
            .collect();
        assert_eq!(names, ["asia", "eu"]);
        let missing = import.flows[0].source.servers.as_ref().unwrap_err();
        assert_eq!(missing, "asia.bootstrap.servers is missing");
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
    fn a_file_without_a_usable_flow_is_rejected_with_a_remedy() {
        for (more, target, wanted) in [
            (
                "clusters=",
                None,
                "it has neither MirrorMaker 2's clusters setting",
            ),
            ("eu->us.enabled=false", None, "no flow is enabled"),
            ("enabled=true", None, "add --target with one of eu, us"),
            ("", Some("eu"), "no enabled flow replicates to eu"),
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
        // These errors do not fail the import, because a command-line argument can replace the
        // setting.
        assert!(flow("topics=").topics.is_err() && flow("topics=(?!a).*").topics.is_err());
        assert!(
            flow("eu.bootstrap.servers=${env:B}")
                .source
                .servers
                .is_err()
        );
    }
}
