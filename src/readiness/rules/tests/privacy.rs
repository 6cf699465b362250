//! Tests for the readiness rules about the privacy of copies and rescue topics. Each case changes the
//! facts of a healthy mirror, and lists the expected findings as "severity code".
#![cfg(test)]

use truemirror_domain::access::authorizer::{Decision, Settings};
use truemirror_domain::seen::Seen;
use truemirror_domain::side::Side::{self, Destination, Source};

use super::scene::{Case, Scene, assert_cases, status};
use crate::rules::access::privacy::exposure_findings;

fn control_access(scene: &mut Scene, side: Side, without_acl: Decision, rules: &str) {
    scene.set_acls(side, rules);
    scene.details.authorizers[side] = Seen::Is(Settings {
        without_acl,
        ..Settings::default()
    });
}

/// The destination has no authorizer.
fn with_protected_original() -> Scene {
    let mut scene = Scene::healthy();
    control_access(&mut scene, Source, Decision::Denied, "shop Read orders");
    scene
}

#[test]
fn a_public_copy_of_a_protected_topic_needs_a_decision() {
    let cases: &[Case] = &[
        ("an existing copy", |_| {}, &["task copy-exposed"]),
        (
            "a new copy",
            |scene| drop(scene.topics(Destination).remove("orders")),
            &["obstacle copy-exposed"],
        ),
        (
            "a waiver",
            |scene| scene.setup.mirror.acls.public_topics.push("ord.*").unwrap(),
            &[],
        ),
        (
            "a public original",
            |scene| scene.set_acls(Source, "* Read orders"),
            &[],
        ),
        (
            "a closed destination",
            |scene| control_access(scene, Destination, Decision::Denied, ""),
            &[],
        ),
        (
            "an open destination",
            |scene| control_access(scene, Destination, Decision::Allowed, ""),
            &["task copy-exposed"],
        ),
    ];
    assert_cases(with_protected_original, exposure_findings, cases);
}

#[test]
fn the_grant_on_the_rescue_topics_is_asked_for_before_any_repair() {
    let cases: &[Case] = &[
        (
            "granted",
            |scene| scene.details.may_rescue.destination = Seen::Is(true),
            &[],
        ),
        (
            "denied",
            |scene| scene.details.may_rescue.destination = Seen::Is(false),
            &["task rights-missing"],
        ),
    ];
    assert_cases(Scene::healthy, status, cases);
}
