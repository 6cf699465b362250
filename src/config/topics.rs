//! The keys of `[mirror.topics]`.

use std::time::UNIX_EPOCH;

use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::topics::desired::may_be_mirrored;
use truemirror_domain::topics::prefix::TopicPrefix;

use crate::document::{Section, Text};
use crate::{AddedMirrorKeys, NameFilter, NamePatterns, OnUnselected, Topics, is_topic_name};

/// Configs that depend on the cluster.
const CONFIG_EXCLUDE: [&str; 6] = [
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "min.insync.replicas",
    "unclean.leader.election.enable",
    "remote.*",
    "local.retention.*",
];

pub(crate) fn read_topics(
    section: &Section<'_>,
    state_topic: &str,
    is_paired: bool,
    added: &mut AddedMirrorKeys,
) -> Topics {
    let prefix = TopicPrefix::new(
        &read_prefix(section),
        state_topic,
        added.names[1].as_deref(),
    );
    added.start = read_start(section);
    for (key, is_set, need) in [
        ("prefix", !prefix.is_empty(), "the same names"),
        ("start", added.start != Start::Earliest, "all records"),
    ] {
        if is_paired && is_set {
            section.report_at_value(
                key,
                &format!(
                    "a pair needs {need} at both clusters, allowed: either this key or a pair"
                ),
            );
        }
    }
    let include = section.required_texts("include", "[\"orders\", \"payments-.*\"]");
    added.join_exclude = read_patterns(section, "join_exclude", section.texts("join_exclude", &[]))
        .with_prefix(&prefix);
    Topics {
        filter: NameFilter {
            include: read_patterns(section, "include", include).with_prefix(&prefix),
            exclude: read_patterns(section, "exclude", section.texts("exclude", &["__.*"]))
                .with_prefix(&prefix),
        },
        config_exclude: read_patterns(
            section,
            "config_exclude",
            section.texts("config_exclude", &CONFIG_EXCLUDE),
        ),
        replication_factor: read_replication_factor(section),
        on_unselected: section.choice(
            "on_unselected",
            OnUnselected::Stop,
            &[
                ("\"stop\"", OnUnselected::Stop),
                ("\"keep\"", OnUnselected::Keep),
            ],
        ),
    }
}

fn read_replication_factor(section: &Section<'_>) -> i16 {
    const KEY: &str = "replication_factor";
    const ALLOWED: &str = "-1 (the destination's default) or a whole number from 1 to 32767";
    let found = section.integer(KEY, -1, -1..=i16::MAX, ALLOWED);
    if found == 0 {
        section.report_at_value(KEY, &format!("found 0, allowed: {ALLOWED}"));
    }
    found
}

fn read_prefix(section: &Section<'_>) -> String {
    let Some(found) = section.optional_text("prefix") else {
        return String::new();
    };
    let text = &found.text;
    let example = format!("{}t", found.text);
    if !is_topic_name(&example)
        || !may_be_mirrored(&example, false)
        || text.starts_with('_')
        || !text.ends_with(['.', '_', '-'])
    {
        let message = format!(
            "found {text:?}, allowed: the start of a topic name that ends with one of . _ - such \
             as \"eu.\""
        );
        section.report("prefix", found.at, &message);
    }
    found.text
}

fn read_start(section: &Section<'_>) -> Start {
    let found = section.text("start", "earliest");
    let time = humantime::parse_rfc3339(&found.text).ok().and_then(|time| {
        time.duration_since(UNIX_EPOCH)
            .ok()?
            .as_millis()
            .try_into()
            .ok()
    });
    match (found.text.as_str(), time) {
        ("earliest", _) => Start::Earliest,
        ("latest", _) => Start::Latest,
        (_, Some(time)) => Start::Time(time),
        (text, None) => {
            let allowed =
                r#""earliest", "latest", or a time in UTC such as "2026-01-31T08:00:00Z""#;
            section.report(
                "start",
                found.at,
                &format!("found {text:?}, allowed: {allowed}"),
            );
            Start::Earliest
        }
    }
}

pub(crate) fn read_patterns(
    section: &Section<'_>,
    key: &'static str,
    texts: Vec<Text>,
) -> NamePatterns {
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
