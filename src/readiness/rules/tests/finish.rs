//! Tests for the blockers and warnings of `truemirror finish`. Each case changes the facts of a
//! switched topic, and lists the expected findings as "severity code".
#![cfg(test)]

use std::collections::BTreeSet;

use truemirror_config::NamePatterns;
use truemirror_domain::seen::{Readings, Seen};
use truemirror_domain::side::Side::{Destination, Source};
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::source_watch::SourceWatch;

use super::scene::{Case, Scene, assert_cases, process, timed_out};
use crate::facts::mirror::MirrorFacts;
use crate::finish::FinishScope;
use crate::rules::finish::{finish_report, topics_to_finish};
use crate::rules::sites::processes::older_process;
use crate::rules::topics::TopicSurvey;
use crate::verdict::{Finding, Verdict};

fn finish(facts: &MirrorFacts<'_>, _: &TopicSurvey) -> Vec<Finding> {
    let scope = FinishScope {
        names: BTreeSet::new(),
        patterns: NamePatterns::default(),
    };
    let verdict = Verdict {
        is_local: true,
        findings: Vec::from_iter(older_process(facts)),
        ..Verdict::default()
    };

    let finished = topics_to_finish(facts, &scope, &[]);
    let report = finish_report(facts, &scope, finished, vec![verdict]);
    [report.blockers, report.warnings].concat()
}

#[test]
fn the_finish_command_reports_late_writes_unreadable_logs_and_topics_left_behind() {
    let cases: &[Case] = &[
        ("no late writes", |_| {}, &[]),
        (
            "a late write",
            |scene| scene.set_log(Source, Ok(0..=101)),
            &["obstacle writes-after-stop"],
        ),
        (
            "a write after the end of the watch",
            |scene| {
                scene.set_log(Source, Ok(0..=101));
                scene.topic.source_watch = Some(SourceWatch::default().ended());
            },
            &["task writes-after-stop"],
        ),
        (
            "an unread log",
            |scene| scene.set_log(Source, timed_out()),
            &["obstacle not-checked"],
        ),
        (
            "an unreachable old cluster",
            Scene::lose_source,
            &["note not-checked"],
        ),
        (
            "an accepted outage",
            |scene| {
                scene.set_log(Source, timed_out());
                scene.note(Note::UnreadEndsAccepted);
            },
            &[],
        ),
        (
            "a late write after an accepted outage",
            |scene| {
                scene.note(Note::UnreadEndsAccepted);
                scene.set_log(Source, Ok(0..=101));
            },
            &["obstacle writes-after-stop"],
        ),
        (
            "a deleted topic",
            |scene| {
                scene.topics(Source).clear();
                scene.details.originals = Readings::NOT_ASKED;
            },
            &[],
        ),
        (
            "a topic that only the old cluster has",
            |scene| {
                scene.add_topic(Source, "refunds", 1);
            },
            &["task topics-left-behind"],
        ),
        (
            "a topic that has not moved",
            |scene| {
                scene.add_topic(Source, "invoices", 1);
                scene.add_topic(Destination, "invoices", 1);
                scene.active.source.insert("invoices".into());
            },
            &["task topics-left-behind"],
        ),
        (
            "configs that are not restored",
            |scene| {
                scene
                    .topic
                    .restored_configs
                    .push(("retention.ms".into(), None))
            },
            &["obstacle not-writable"],
        ),
        (
            "an older process",
            |scene| scene.clusters.destination.members = Seen::Is(vec![process("a", "0.4.0")]),
            &["obstacle older-version"],
        ),
    ];
    assert_cases(Scene::switched, finish, cases);
}
