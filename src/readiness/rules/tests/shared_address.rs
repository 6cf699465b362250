//! Tests for the readiness rules about `shared_address`, where clients follow a switch through a
//! single bootstrap address. Each case changes the facts of a healthy mirror, and lists the
//! expected findings as "severity code".
#![cfg(test)]

use truemirror_domain::side::Side::Destination;
use truemirror_domain::state_topic::differences::DifferenceKind as Kind;

use super::scene::{Case, Scene, assert_cases, status};
use crate::rules::access::read_fence::read_fence_findings;

const GRANTS: &str = "tm All __mirror_state, tm All orders, shop Read orders";

fn with_shared_address() -> Scene {
    let mut scene = Scene::healthy();
    scene.setup.mirror.policy.shared_address = true;
    scene.set_acls(Destination, GRANTS);
    scene
}

#[test]
fn with_a_shared_address_a_standby_that_consumers_can_read_needs_action() {
    let cases: &[Case] = &[
        ("no deny ACL", |_| {}, &["task not-fenced"]),
        (
            "a deny ACL",
            |scene| scene.set_acls(Destination, &format!("{GRANTS}, !shop Read orders")),
            &[],
        ),
        (
            "an exempt reader",
            |scene| {
                let readers = &mut scene.setup.mirror.policy.standby_readers;
                readers.push("User:shop").unwrap();
            },
            &[],
        ),
        (
            "a grant for all users",
            |scene| scene.set_acls(Destination, "tm All __mirror_state, * Read orders"),
            &["task not-fenced"],
        ),
        (
            "no shared address",
            |scene| scene.setup.mirror.policy.shared_address = false,
            &[],
        ),
    ];
    assert_cases(with_shared_address, read_fence_findings, cases);
}

#[test]
fn producer_ids_that_may_collide_between_clusters_are_only_a_note() {
    let cases: &[Case] = &[(
        "no proof of the margin",
        |scene| scene.note_lasting(Kind::ProducerIds, None, Some("m")),
        &["note producer-ids-unproved"],
    )];
    assert_cases(Scene::healthy, status, cases);
}

#[test]
fn a_missing_or_stuck_follower_needs_action_but_blocks_no_switch() {
    let cases: &[Case] = &[
        (
            "no poll",
            |scene| scene.note_lasting(Kind::FollowerMissing, None, Some("m")),
            &["task no-follower"],
        ),
        (
            "a command that fails",
            |scene| scene.note_lasting(Kind::FollowerBehind, None, Some("m")),
            &["task no-follower"],
        ),
    ];
    assert_cases(Scene::healthy, status, cases);
}
