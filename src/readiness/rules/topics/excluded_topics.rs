//! The readiness rule for topics that `mirror.topics.include` names, but that a pattern of
//! `mirror.topics.exclude` leaves out, such as its default `__.*`.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_config::Scope;
use truemirror_domain::reasons::Code;

use crate::facts::mirror::MirrorFacts;
use crate::rules::words::in_words;
use crate::verdict::{Finding, Severity};

/// Returns one finding for each pattern that excludes such topics.
pub(crate) fn excluded_topic_findings(facts: &MirrorFacts<'_>) -> Vec<Finding> {
    if !facts.leads() {
        return Vec::new();
    }

    let filter = &facts.setup.mirror.topics.filter;
    let mut by_pattern: BTreeMap<String, Vec<Arc<str>>> = BTreeMap::new();
    for name in filter.include.texts().flat_map(Scope::spelled_names) {
        if let Some(pattern) = filter.exclude.matching(&name).min() {
            let topics = by_pattern.entry(pattern.to_owned()).or_default();
            topics.push(filter.prefix.copy(&name));
        }
    }

    let finding = |(pattern, topics): (String, Vec<Arc<str>>)| {
        let text = format!(
            "mirror.topics.include lists {}, but {pattern:?} in mirror.topics.exclude keeps it \
             from being mirrored to {}",
            in_words(&topics),
            facts.destination.name()
        );
        let others = filter.exclude.texts().filter(|text| *text != pattern);
        let remedy = format!(
            "if no application needs it there, remove it from mirror.topics.include\n\
             otherwise narrow that pattern, or set mirror.topics.exclude = {:?}",
            Vec::from_iter(others)
        );

        // An operator who has excluded a topic by its name means it.
        let (severity, code) = if Scope::spelled_names(&pattern).is_empty() {
            (Severity::ActionNeeded, Code::NotMirrored)
        } else {
            (Severity::Note, Code::NotConfigured)
        };
        Finding::new(severity, code, text, remedy).about(topics)
    };
    by_pattern.into_iter().map(finding).collect()
}
