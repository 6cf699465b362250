//! Translates the settings of one MirrorMaker 2 replication flow (`source->target`) into those of a
//! truemirror mirror. Every value that is read must end up as a setting, a note for the operator,
//! or an error.

use truemirror_config::NamePatterns;

use super::cluster::Cluster;
use super::file::{Entry, File, items};
use crate::init::arguments::InitArgs;
use crate::init::draft::Settings;
use crate::init::notes::Notes;
use crate::init::text::filter;

/// The default of `topics.exclude` since Kafka 4.0, without the internal topics.
const TOPICS_EXCLUDE: &str = r".*\.replica";

/// Configs that cannot work at another cluster, whatever `config.properties.exclude` says.
const NEVER_COPIED: [&str; 2] = [
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
];

/// truemirror's default interval for refreshing metadata. It also determines how soon new leaders
/// are found, so a longer interval from MirrorMaker 2 is not imported.
const REFRESH_SECONDS: u32 = 30;

/// The imported settings of one replication flow, `source->target`.
#[derive(Debug)]
pub(in crate::init) struct Flow {
    pub(in crate::init) source: Cluster,
    /// The patterns of `topics`, or why they cannot be used.
    pub(in crate::init) topics: Result<Vec<String>, String>,
    pub(in crate::init) settings: Settings,
    /// The prefix that MirrorMaker 2 gives its replicated topics; `None` if they keep their names.
    pub(in crate::init) prefix: Option<String>,
}

/// The keys of one flow.
pub(super) struct FlowKeys<'f> {
    pub(super) file: &'f File,
    pub(super) source: &'f str,
    pub(super) target: &'f str,
}

/// How a flow names its copies.
enum Naming {
    Same,
    Prefix(String),
    /// A custom `ReplicationPolicy` class.
    Unknown,
}

impl<'f> FlowKeys<'f> {
    fn own_key(&self, name: &str) -> String {
        format!("{}->{}.{name}", self.source, self.target)
    }

    /// Takes a setting by its name, or else by a deprecated one. `source->target.name` overrides
    /// `name`.
    fn take(&self, names: &[&str]) -> Option<&'f Entry> {
        let keys = names
            .iter()
            .flat_map(|name| [self.own_key(name), (*name).to_owned()]);
        self.file.take(&keys.collect::<Vec<_>>())
    }

    pub(super) fn flag(&self, name: &str) -> Result<Option<bool>, String> {
        self.take(&[name]).map(Entry::flag).transpose()
    }

    /// Takes a setting whose value must be one word: an alias, a separator or a class.
    fn word(&self, name: &str, default: &'f str) -> Result<&'f str, String> {
        self.take(&[name]).map_or(Ok(default), |entry| {
            entry.parsed("one word", |text| {
                entry.stray_text().is_none().then_some(text)
            })
        })
    }

    fn seconds(&self, name: &str, notes: &mut Notes) -> Result<Option<u32>, String> {
        let Some(entry) = self.take(&[name]) else {
            return Ok(None);
        };

        let number: i64 = entry.parsed("a whole number", |text| text.parse().ok())?;
        let seconds = u32::try_from(number).ok().filter(|seconds| *seconds > 0);
        if seconds.is_none() {
            let reason = "an interval switches nothing off in truemirror; its default applies";
            notes.warn(&entry.key, reason);
        }
        Ok(seconds)
    }

    pub(super) fn flow(
        &self,
        aliases: &[&'f str],
        args: &InitArgs,
        notes: &mut Notes,
    ) -> Result<Flow, String> {
        let topics_entry = self.take(&["topics"]);
        if let Some(entry) = topics_entry
            && !args.topics.is_empty()
        {
            notes.replaced(&entry.key, "--topics");
        }
        let topics = patterns(topics_entry, ".*", notes).and_then(|topics| {
            if topics.is_empty() {
                return Err("topics is empty".to_owned());
            }
            Ok(topics)
        });

        let naming = self.naming()?;
        let never_mirrored = self.never_mirrored(aliases, &naming)?;
        let exclude_entry = self.take(&["topics.exclude", "topics.blacklist"]);
        let mut exclude = patterns(exclude_entry, TOPICS_EXCLUDE, notes)?;
        append_new(&mut exclude, never_mirrored.clone());

        let mut not_copied = exclude.clone();
        if let Some(entry) = exclude_entry.filter(|entry| entry.key.ends_with("blacklist")) {
            not_copied = never_mirrored;
            not_copied.push(TOPICS_EXCLUDE.to_owned());
            notes.warn(
                &entry.key,
                "truemirror applies this setting, but MirrorMaker 4 ignores it and replicates \
                 these topics",
            );
        }

        let settings = Settings {
            copied_today: filter(topics.as_deref().unwrap_or_default(), &not_copied),
            exclude,
            config_exclude: self.config_exclude(notes)?,
            refresh_seconds: self.refresh_seconds(notes)?,
            replication_factor: self.replication_factor()?,
            starts_at_end: self.starts_at_end(args, notes)?,
            ..self.group_settings(notes)?
        };
        self.note_acls(args, notes)?;

        let prefix = match naming {
            Naming::Prefix(prefix) => Some(prefix),
            Naming::Same => None,
            Naming::Unknown => {
                let reason = "truemirror runs no Java class; topics keep their names";
                notes.warn("replication.policy.class", reason);
                None
            }
        };
        Ok(Flow {
            source: Cluster::take(self.file, self.source),
            topics,
            settings,
            prefix,
        })
    }

    /// Returns the separator between the alias and the topic name in the name of a replicated
    /// topic.
    fn separator(&self) -> Result<&'f str, String> {
        self.word("replication.policy.separator", ".")
    }

    /// Returns the source's alias as it appears in the names of replicated topics.
    fn source_alias(&self) -> Result<&'f str, String> {
        self.word("source.cluster.alias", self.source)
    }

    fn naming(&self) -> Result<Naming, String> {
        const DEFAULT_POLICY: &str = "DefaultReplicationPolicy";

        let policy = self.word("replication.policy.class", DEFAULT_POLICY)?;
        let prefix = [self.source_alias()?, self.separator()?].concat();

        // Before Kafka 3.0 an empty alias with an empty separator was the way to keep names.
        let keeps_names = prefix.is_empty()
            || policy.ends_with("IdentityReplicationPolicy")
            || policy.ends_with("LegacyReplicationPolicy");
        Ok(if keeps_names {
            Naming::Same
        } else if policy.ends_with(DEFAULT_POLICY) {
            Naming::Prefix(prefix)
        } else {
            Naming::Unknown
        })
    }

    /// Returns patterns for the topics that must never be mirrored: MirrorMaker 2's internal
    /// topics, and its copies of the target's topics.
    fn never_mirrored(&self, aliases: &[&'f str], naming: &Naming) -> Result<Vec<String>, String> {
        let mut target_aliases = vec![self.word("target.cluster.alias", self.target)?];
        let reverse_mirror = Self {
            file: self.file,
            source: self.target,
            target: self.source,
        };
        if reverse_mirror.flag("enabled")? == Some(true) {
            append_new(&mut target_aliases, [reverse_mirror.source_alias()?]);
        }
        target_aliases.retain(|alias| !alias.is_empty());

        let mut aliases = aliases.to_vec();
        append_new(&mut aliases, [self.source_alias()?]);
        append_new(&mut aliases, target_aliases.clone());
        aliases.retain(|alias| !alias.is_empty());
        let aliases = Vec::from_iter(aliases.into_iter().map(escaped)).join("|");

        let separator = escaped(self.separator()?);
        let mut patterns = vec![
            "__.*".to_owned(),
            "mm2-.*internal".to_owned(),
            format!(".*{separator}checkpoints{separator}internal"),
            format!("(({aliases}){separator})*heartbeats"),
        ];

        // Without a separator the pattern for the alias "us" would match "users".
        if !matches!(naming, Naming::Same) && !separator.is_empty() {
            for target in target_aliases.into_iter().map(escaped) {
                patterns.push(format!("(({aliases}){separator})*{target}{separator}.*"));
            }
        }
        Ok(patterns)
    }

    fn config_exclude(&self, notes: &mut Notes) -> Result<Vec<String>, String> {
        const SYNC: &str = "sync.topic.configs.enabled";
        if self.flag(SYNC)? == Some(false) {
            notes.warn(
                SYNC,
                "truemirror syncs all topic configs except those in mirror.topics.config_exclude",
            );
        }

        let entry = self.take(&["config.properties.exclude", "config.properties.blacklist"]);
        let mut exclude = patterns(entry, "", notes)?;
        if entry.is_some() {
            append_new(&mut exclude, NEVER_COPIED.map(str::to_owned));
        }
        Ok(exclude)
    }

    fn refresh_seconds(&self, notes: &mut Notes) -> Result<Option<u32>, String> {
        const INTERVAL: &str = "refresh.topics.interval.seconds";

        for name in ["refresh.topics.enabled", "refresh.groups.enabled"] {
            if self.flag(name)? == Some(false) {
                notes.warn(
                    name,
                    "truemirror always discovers new topics and groups that match",
                );
            }
        }

        let seconds = self.seconds(INTERVAL, notes)?;
        if seconds > Some(REFRESH_SECONDS) {
            let reason = format!("truemirror looks for new topics every {REFRESH_SECONDS} s");
            notes.mention(INTERVAL, &reason);
        }
        Ok(seconds.filter(|seconds| *seconds < REFRESH_SECONDS))
    }

    /// Returns `None` if the destination's default applies.
    fn replication_factor(&self) -> Result<Option<u32>, String> {
        let Some(entry) = self.take(&["replication.factor"]) else {
            return Ok(None);
        };

        let factor = entry.parsed("-1 or a whole number from 1 to 32767", |text| {
            let factor: i16 = text.parse().ok()?;
            (factor == -1 || factor > 0).then_some(factor)
        })?;
        Ok(u32::try_from(factor).ok())
    }

    fn starts_at_end(&self, args: &InitArgs, notes: &mut Notes) -> Result<bool, String> {
        // MirrorMaker 2 ignores this setting unless it is prefixed with a flow or an alias.
        const RESET: &str = "consumer.auto.offset.reset";
        let keys = [
            self.own_key(&format!("source.{RESET}")),
            format!("{}.{RESET}", self.source),
            self.own_key(RESET),
        ];
        let Some(entry) = self.file.take(&keys) else {
            return Ok(false);
        };

        let allowed = "earliest, latest, none or by_duration:DURATION";
        let strategy = entry.parsed(allowed, |text| {
            let name = text.split(':').next()?.to_ascii_lowercase();
            matches!(&*name, "earliest" | "latest" | "none" | "by_duration").then_some(name)
        })?;
        let (starts_at_end, reason) = match strategy.as_str() {
            "earliest" => return Ok(false),
            _ if args.pair.is_some() => (false, "a pair mirrors all records, including old ones"),
            "latest" => (
                true,
                "mirror.topics.start is \"latest\", so a newly mirrored topic has no records from \
                 before the first truemirror run, not even those that MirrorMaker 2 replicated",
            ),
            _ => (
                false,
                "truemirror mirrors all records, unless mirror.topics.start is set to a time",
            ),
        };
        notes.warn(&entry.key, reason);
        Ok(starts_at_end)
    }

    fn group_settings(&self, notes: &mut Notes) -> Result<Settings, String> {
        const SYNC: &str = "sync.group.offsets.enabled";

        let groups = patterns(self.take(&["groups"]), ".*", notes)?;
        let syncs = self.flag(SYNC)?;
        match syncs {
            Some(false) => notes.warn(
                SYNC,
                "it is false, and truemirror writes no checkpoints, so groups have no offsets \
                 after a failover; to sync them, set mirror.groups.sync = true",
            ),
            None if !groups.is_empty() => notes.mention(
                SYNC,
                "truemirror syncs consumer offsets instead of writing checkpoints; \
                 mirror.groups.sync = false turns this off",
            ),
            _ => {}
        }

        // MirrorMaker 2's default for `groups.exclude` is not imported, because it would leave sink
        // connectors (connect-.*) without their offsets.
        let exclude = self.take(&["groups.exclude", "groups.blacklist"]);
        Ok(Settings {
            skips_groups: groups.is_empty() || syncs == Some(false),
            groups,
            groups_exclude: patterns(exclude, "", notes)?,
            groups_seconds: self.groups_seconds(notes)?,
            ..Settings::default()
        })
    }

    fn groups_seconds(&self, notes: &mut Notes) -> Result<Option<u32>, String> {
        const INTERVAL: &str = "sync.group.offsets.interval.seconds";

        let seconds = self.seconds(INTERVAL, notes)?;
        if let Some(seconds @ 2..) = seconds {
            let reason = format!(
                "consumer offsets are synced only every {seconds} s, so a failover reprocesses \
                 more records. To sync active groups every second, remove mirror.groups.interval"
            );
            notes.warn(INTERVAL, &reason);
        }
        Ok(seconds)
    }

    fn note_acls(&self, args: &InitArgs, notes: &mut Notes) -> Result<(), String> {
        const SYNC: &str = "sync.topic.acls.enabled";

        let syncs = self.flag(SYNC)?.unwrap_or(true);
        if args.copy_acls {
            notes.mention(
                SYNC,
                "--copy-acls syncs the ACLs, including those for Write",
            );
        } else if syncs {
            notes.warn(
                SYNC,
                "MirrorMaker 2 syncs ACLs. truemirror does so only with --copy-acls or \
                 mirror.acls.include, and then includes those for Write",
            );
        }
        Ok(())
    }
}

/// The patterns of `entry`, or without it those of `default`.
fn patterns(
    entry: Option<&Entry>,
    default: &str,
    notes: &mut Notes,
) -> Result<Vec<String>, String> {
    let Some(entry) = entry else {
        return Ok(items(default).into_iter().map(str::to_owned).collect());
    };

    let key = &entry.key;
    if let Some(cause) = entry.stray_text() {
        notes.warn(key, cause);
    }
    let checked = items(entry.text()?).into_iter().map(|text| {
        let pushed = NamePatterns::default().push(text);
        pushed
            .map_err(|why| format!("{key}: truemirror cannot use the pattern {text:?} ({why})"))?;
        Ok(text.to_owned())
    });
    checked.collect()
}

/// A pattern for exactly this text. A hyphen needs no backslash outside of brackets.
fn escaped(text: &str) -> String {
    regex::escape(text).replace(r"\-", "-")
}

fn append_new<T: PartialEq>(list: &mut Vec<T>, more: impl IntoIterator<Item = T>) {
    for item in more {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}
