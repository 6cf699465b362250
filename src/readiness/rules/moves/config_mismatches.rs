//! The readiness rule for the overridden configs that a switch or failover could not restore to the
//! source's values. It reports the mismatches saved in the state topic, with the commands that
//! correct them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::config_mismatch::ConfigMismatch;
use truemirror_kafka::cluster::tools::quoted;

use crate::facts::mirror::MirrorFacts;
use crate::rules::words::{TOPICS_IN_COMMAND, in_words, repeatable_command};
use crate::verdict::{Finding, Severity};

type Mismatches = BTreeMap<Arc<str>, Vec<ConfigMismatch>>;

/// How long a switch may take to restore the configs before `status` asks for an action.
const RESTORE_TIME: Duration = Duration::from_secs(60);

/// Reports writable topics that still have their config overrides. Without a retention, they fill
/// the disks.
pub(crate) fn pending_restore(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let mut topics = facts.states.awaiting_restore(facts.mirror);
    if let Some(switch) = facts.states.switch(facts.mirror)
        && switch.time_of(switch.step) < RESTORE_TIME
    {
        topics.retain(|topic| !switch.has(topic));
    }
    if topics.is_empty() {
        return None;
    }

    let destination = facts.destination.name();
    let text = format!(
        "clients can write to {} on {destination}, but the configs have not been restored yet, so \
         no records expire there",
        in_words(&topics)
    );
    let remedy = format!(
        "truemirror keeps trying. If this stays, check that the controller of {destination} is up, \
         and look for the cause in truemirror's log there"
    );
    Some(
        Finding::new(
            Severity::ActionNeeded,
            Code::ConfigNotRestored,
            text,
            remedy,
        )
        .about(topics),
    )
}

pub(crate) fn config_mismatch_findings(facts: &MirrorFacts<'_>) -> Vec<Finding> {
    let (shortened, others): (Mismatches, Mismatches) = facts
        .states
        .config_mismatches(facts.mirror)
        .into_iter()
        .filter(|(topic, _)| facts.active_at_destination.contains(topic))
        .partition(|(_, mismatches)| mismatches.iter().any(|mismatch| mismatch.deletes_more));

    let source = facts.source.name();
    let destination = facts.destination.name();
    let shortened = mismatch_finding(facts, Code::RetentionShortened, &shortened, |topics| {
        format!(
            "{destination} deletes the records of {topics} sooner than {source} did; \
             truemirror does not delete them on {source} until you decide"
        )
    });
    let others = mismatch_finding(facts, Code::ConfigNotRestored, &others, |topics| {
        format!(
            "some configs of {topics} on {destination} do not have the values that they had on \
             {source}"
        )
    });
    shortened.into_iter().chain(others).collect()
}

fn mismatch_finding(
    facts: &MirrorFacts<'_>,
    code: Code,
    by_topic: &Mismatches,
    headline: impl FnOnce(&str) -> String,
) -> Option<Finding> {
    let topics: Vec<_> = by_topic.keys().cloned().collect();
    if topics.is_empty() {
        return None;
    }

    let mut text = vec![headline(&in_words(&topics))];
    let mut remedy = vec![format!(
        "set the original values, once {} allows them:",
        facts.destination.name()
    )];
    for (topic, mismatches) in by_topic.iter().take(TOPICS_IN_COMMAND) {
        text.extend(
            mismatches
                .iter()
                .map(|mismatch| format!("{topic} has {mismatch}")),
        );
        remedy.push(correction(facts, topic, mismatches));
    }
    remedy.push(format!(
        "or accept the current values: {}",
        repeatable_command(facts, "recover", &topics)
    ));

    Some(
        Finding::new(
            Severity::ActionNeeded,
            code,
            text.join("\n"),
            remedy.join("\n"),
        )
        .about(topics),
    )
}

/// Returns the command that corrects a topic. It sets all values at once, so that a retention limit
/// never applies without its cleanup policy.
fn correction(facts: &MirrorFacts<'_>, topic: &str, mismatches: &[ConfigMismatch]) -> String {
    let configs = mismatches
        .iter()
        .map(|ConfigMismatch { key, intended, .. }| {
            if intended.contains(',') {
                format!("{key}=[{intended}]")
            } else {
                format!("{key}={intended}")
            }
        });
    let alter = facts.destination.tools.topic_configs("--alter", topic);
    format!(
        "{alter} --add-config {}",
        quoted(&Vec::from_iter(configs).join(","))
    )
}
