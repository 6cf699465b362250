//! Parses and validates `[mirror.topics]`: which topics a mirror selects, their prefix on the
//! destination, where mirroring starts, and which topic configs are not copied.

use std::time::UNIX_EPOCH;

use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::topics::desired::may_be_mirrored;
use truemirror_domain::topics::prefix::TopicPrefix;

use crate::document::{Section, Text};
use crate::{NamePatterns, OnUnselected, TopicFilter, Topics, is_topic_name};

/// Topic configs that depend on the cluster, and by default are not copied.
pub const CONFIG_EXCLUDE: [&str; 4] = [
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "remote.*",
    "local.retention.*",
];

/// The settings of other tables that `[mirror.topics]` depends on.
#[derive(Clone, Copy)]
pub(crate) struct OuterKeys<'c> {
    pub(crate) state_topic: &'c str,
    pub(crate) destination_name: Option<&'c str>,
    /// True if the mirror names a mirror in the opposite direction as its `pair`.
    pub(crate) is_paired: bool,
}

pub(crate) fn read_topics(section: &Section<'_>, outer_keys: OuterKeys<'_>) -> Topics {
    let OuterKeys {
        state_topic,
        destination_name,
        is_paired,
    } = outer_keys;
    let prefix = TopicPrefix::new(&read_prefix(section), state_topic, destination_name);
    let start = read_start(section);

    let refuse_in_pair = |key, need: &str| {
        let message =
            format!("a pair needs {need} on both clusters, allowed: either this setting or a pair");
        section.report_at_value(key, &message);
    };
    if is_paired && !prefix.is_empty() {
        refuse_in_pair("prefix", "the same names");
    }
    if is_paired && start != Start::Earliest {
        refuse_in_pair("start", "all records");
    }

    let include = section.required_texts("include", "[\"orders\", \"payments-.*\"]");
    let join_exclude = read_patterns(section, "join_exclude", &[]);
    let mut topics = Topics {
        filter: TopicFilter {
            include: compile_patterns(section, "include", include),
            exclude: read_patterns(section, "exclude", &["__.*"]),
            prefix,
        },
        start,
        join_exclude,
        config_exclude: read_patterns(section, "config_exclude", &CONFIG_EXCLUDE),
        replication_factor: read_replication_factor(section),
        on_unselected: read_on_unselected(section),
    };

    // In a pair, a topic that one mirror stops becomes writable, and the other mirror starts to
    // replicate it back. A typo in a pattern must not cause that, so a topic that is no longer
    // selected is never stopped.
    if is_paired {
        topics.on_unselected = OnUnselected::Keep;
    }
    topics
}

fn read_on_unselected(section: &Section<'_>) -> OnUnselected {
    let choices = [
        ("\"stop\"", OnUnselected::Stop),
        ("\"keep\"", OnUnselected::Keep),
    ];
    section.choice("on_unselected", OnUnselected::Keep, &choices)
}

fn read_replication_factor(section: &Section<'_>) -> i16 {
    const KEY: &str = "replication_factor";
    const ALLOWED: &str = "-1 (the destination's default) or a whole number from 1 to 32767";

    let factor = section.integer(KEY, -1, -1..=i16::MAX, ALLOWED);
    if factor == 0 {
        section.report_at_value(KEY, &format!("found 0, allowed: {ALLOWED}"));
    }
    factor
}

fn read_prefix(section: &Section<'_>) -> String {
    let Some(prefix) = section.optional_text("prefix") else {
        return String::new();
    };

    let text = &prefix.text;
    let name_of_a_copy = format!("{text}t");
    let makes_valid_names =
        is_topic_name(&name_of_a_copy) && may_be_mirrored(&name_of_a_copy, false);
    if !makes_valid_names || text.starts_with('_') || !text.ends_with(['.', '_', '-']) {
        let message = format!(
            "found {text:?}, allowed: the start of a topic name that ends with one of . _ - such \
             as \"east.\""
        );
        section.report("prefix", prefix.at, &message);
    }
    prefix.text
}

fn read_start(section: &Section<'_>) -> Start {
    let start = section.text("start", "earliest");
    let time = epoch_ms_of(&start.text);

    match (start.text.as_str(), time) {
        ("earliest", _) => Start::Earliest,
        ("latest", _) => Start::Latest,
        (_, Some(time)) => Start::Time(time),
        (text, None) => {
            let allowed =
                r#""earliest", "latest", or a time in UTC such as "2026-01-31T08:00:00Z""#;
            let message = format!("found {text:?}, allowed: {allowed}");
            section.report("start", start.at, &message);
            Start::Earliest
        }
    }
}

fn epoch_ms_of(rfc3339: &str) -> Option<i64> {
    let time = humantime::parse_rfc3339(rfc3339).ok()?;
    let since_epoch = time.duration_since(UNIX_EPOCH).ok()?;
    since_epoch.as_millis().try_into().ok()
}

pub(crate) fn read_patterns(
    section: &Section<'_>,
    key: &'static str,
    default: &[&str],
) -> NamePatterns {
    compile_patterns(section, key, section.texts(key, default))
}

fn compile_patterns(section: &Section<'_>, key: &'static str, texts: Vec<Text>) -> NamePatterns {
    let mut patterns = NamePatterns::default();
    for text in texts {
        if let Err(reason) = patterns.push(&text.text) {
            let message = format!(
                "found {:?} ({reason}), allowed: a regular expression for whole names",
                text.text
            );
            section.report(key, text.at, &message);
        }
    }
    patterns
}
