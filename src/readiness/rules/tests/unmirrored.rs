//! Tests for the readiness rules about topics that were deleted or recreated on the source, and
//! about standby topics without a write fence. Each case changes the facts of a healthy mirror, and
//! lists the expected findings as "severity code".
#![cfg(test)]

use std::time::Duration;

use truemirror_domain::access::authorizer::example_rules;
use truemirror_domain::failover::forecast::Count;
use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Seen;
use truemirror_domain::side::Side::Source;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::unmirrored::{
    KeepReason, KeptCopy, Outlook, Unmirrored, UnmirroredCause,
};
use truemirror_domain::types::TopicId;

use super::scene::{Case, IDS, Scene, assert_cases, status};
use crate::rules::access::unfenced::unfenced_findings;
use crate::rules::topics::failover_loss::{allow_for, failover_loss};
use crate::rules::unmirrored::kept_copies::kept_copy_findings;
use crate::topic_losses::TopicLosses;
use crate::verdict::{Finding, Severity};

fn note(scene: &mut Scene, cause: UnmirroredCause, copy: KeptCopy) {
    scene.note(Note::Unmirrored(Unmirrored {
        cause,
        since_ms: 0,
        ids: IDS,
    }));
    scene.note(Note::KeptCopy(copy));
    scene.active.source.clear();
}

fn delete(scene: &mut Scene, copy: KeptCopy) {
    scene.topics(Source).remove("orders");
    note(scene, UnmirroredCause::Deleted, copy);
}

fn recreate(scene: &mut Scene, outlook: Outlook) {
    scene.topics(Source).get_mut("orders").unwrap().topic_id = TopicId([9; 16]);
    note(
        scene,
        UnmirroredCause::Recreated,
        KeptCopy {
            outlook,
            ..KeptCopy::default()
        },
    );
}

fn want_fence(scene: &mut Scene, acls: &str) {
    scene.setup.mirror.policy.fence_standby = true;
    let Seen::Is(access) = &mut scene.clusters.destination.access else {
        panic!("the scene has no ACLs");
    };
    access.acls = Some(
        example_rules(&format!("tm write *, {acls}"))
            .into_iter()
            .collect(),
    );
}

#[test]
fn a_recreated_topic_blocks_a_switch_only_if_replacing_its_old_copy_needs_approval() {
    let cases: &[Case] = &[
        (
            "a deleted topic",
            |scene| delete(scene, KeptCopy::default()),
            &["note no-longer-mirrored"],
        ),
        (
            "a deleted topic with subscribers",
            |scene| {
                delete(
                    scene,
                    KeptCopy {
                        subscribers: vec!["billing".into()],
                        ..KeptCopy::default()
                    },
                )
            },
            &["task deleted-topic-in-use", "note no-longer-mirrored"],
        ),
        (
            "a replacement",
            |scene| recreate(scene, Outlook::Replacing),
            &["wait source-topic-recreated"],
        ),
        (
            "a large old copy",
            |scene| recreate(scene, Outlook::Kept(KeepReason::TooLarge)),
            &["obstacle source-topic-recreated"],
        ),
    ];
    assert_cases(Scene::healthy, status, cases);
}

#[test]
fn warns_that_a_deleted_topic_may_have_been_recreated_on_an_unreachable_source() {
    let cases: &[Case] = &[
        (
            "a reachable source",
            |scene| delete(scene, KeptCopy::default()),
            &["note no-longer-mirrored"],
        ),
        (
            "an unreachable source",
            |scene| {
                delete(scene, KeptCopy::default());
                scene.lose_source();
            },
            &["note may-be-recreated", "note no-longer-mirrored"],
        ),
        ("no deleted topic", Scene::lose_source, &[]),
    ];
    assert_cases(Scene::healthy, |facts, _| kept_copy_findings(facts), cases);
}

#[test]
fn a_source_that_has_lost_all_mirrored_topics_is_a_blocker() {
    let cases: &[Case] = &[(
        "a wiped source",
        |scene| scene.topics(Source).clear(),
        &["obstacle source-topic-deleted"],
    )];
    assert_cases(Scene::healthy, status, cases);
}

#[test]
fn topics_that_applications_can_write_to_on_the_standby_are_reported() {
    let cases: &[Case] = &[
        (
            "a fenced writer",
            |scene| want_fence(scene, "shop write orders, !shop write orders"),
            &[],
        ),
        (
            "an unfenced writer",
            |scene| want_fence(scene, "shop write orders"),
            &["note not-fenced"],
        ),
        (
            "all users",
            |scene| want_fence(scene, "* write orders"),
            &["note not-fenced"],
        ),
    ];
    assert_cases(Scene::healthy, unfenced_findings, cases);
}

#[test]
fn the_loss_is_unknown_until_a_reselected_topic_is_mirrored_again() {
    let mut scene = Scene::healthy();
    note(&mut scene, UnmirroredCause::Deselected, KeptCopy::default());

    let loss = scene.judge(|facts, survey| failover_loss(facts, survey, &[]).total());
    assert_eq!(loss.why_unknown(), Some(Unknown::TopicsLeftOut));
}

#[test]
fn a_finding_removes_the_bounds_of_its_topic_that_it_puts_in_doubt() {
    let age = Duration::from_secs(2);
    let cases = [
        (Code::TopicPaused, Some(5), Some(age)),
        (Code::NotCopied, Some(5), None),
        (Code::NotChecked, None, None),
        (Code::NoLeader, None, None),
        (Code::StandbyStartsLate, None, None),
        (Code::Unreplicated, None, None),
        (Code::TopicHidden, None, None),
    ];
    for (code, most_records, time) in cases {
        let mut losses = TopicLosses::NONE;
        losses.add(
            "orders",
            Loss::new(Count::up_to(5), Some(age), Unknown::NoLeader),
        );

        let finding = Finding::new(Severity::Wait, code, "", "").about(["orders"]);
        allow_for(&finding, &mut losses);

        let total = losses.total();
        assert_eq!(
            (total.records().most, total.time()),
            (most_records, time),
            "{code:?}"
        );
    }
}
