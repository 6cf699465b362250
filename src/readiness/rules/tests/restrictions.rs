//! Tests for the readiness rules about a restricted destination, where the ACL sync fails or the
//! limits are lower. Each case changes the facts of a healthy mirror, and lists the expected
//! findings as "severity code".
#![cfg(test)]

use truemirror_domain::access::authorizer::{Decision, Settings};
use truemirror_domain::seen::Seen;
use truemirror_domain::side::BySide;
use truemirror_domain::side::Side::{Destination, Source};
use truemirror_domain::state_topic::differences::DifferenceKind as Kind;
use truemirror_domain::status::JobName;
use truemirror_domain::topics::desired::Values;

use super::scene::{Case, Scene, assert_cases, status, timed_out};

const SHOP_ACLS: &str = "shop Read orders, shop Read g:billing";

fn fail_acl_sync(scene: &mut Scene) {
    scene.note_lasting(Kind::JobFailed, None, Some(JobName::Acls.name()));
}

/// Both clusters deny access by default, and the ACLs have not been synced yet.
fn before_the_acl_sync() -> Scene {
    let mut scene = Scene::healthy();
    scene.setup.mirror.acls.filter.push("*").unwrap();
    scene.details.authorizers = BySide::from_fn(|_| {
        Seen::Is(Settings {
            without_acl: Decision::Denied,
            ..Settings::default()
        })
    });

    scene.set_acls(Source, SHOP_ACLS);
    scene.set_acls(Destination, "");
    scene
}

fn set_transaction_timeouts(scene: &mut Scene, source: &str, destination: &str) {
    let values = BySide {
        source,
        destination,
    };
    scene.details.broker_configs = values.map(|value| {
        let config = ("transaction.max.timeout.ms".into(), value.into());
        Seen::Is(Values::from([config]))
    });
}

#[test]
fn a_failed_acl_sync_blocks_a_switch_only_if_an_application_would_lose_access() {
    let cases: &[Case] = &[
        ("a working sync", |_| {}, &["wait settings-differ"]),
        (
            "a failed sync",
            fail_acl_sync,
            &["task sync-failed", "obstacle sync-failed"],
        ),
        (
            "a failed sync, and manual grants",
            |scene| {
                fail_acl_sync(scene);
                scene.set_acls(Destination, SHOP_ACLS);
            },
            &["task sync-failed"],
        ),
        (
            "ACLs held back from a destination that looks open",
            |scene| {
                fail_acl_sync(scene);
                scene.details.authorizers.destination = Seen::Is(Settings {
                    without_acl: Decision::Allowed,
                    ..Settings::default()
                });
            },
            &[
                "task sync-failed",
                "obstacle sync-failed",
                "task copy-exposed",
                "note not-fenced",
            ],
        ),
    ];
    assert_cases(before_the_acl_sync, status, cases);
}

#[test]
fn a_wide_acl_that_becomes_literal_acls_is_a_note() {
    let cases: &[Case] = &[(
        "a wildcard that also covers another team's topic",
        |scene| {
            scene.set_acls(Source, "shop Read *, shop Read g:billing");
            scene.set_acls(Destination, "hr Read audit");
        },
        &["wait settings-differ", "note acls-narrowed"],
    )];
    assert_cases(before_the_acl_sync, status, cases);
}

#[test]
fn lower_limits_on_the_destination_are_reported_without_blocking_a_switch() {
    let cases: &[Case] = &[
        (
            "a capped batch size",
            |scene| scene.note_lasting(Kind::BatchLimit, Some("orders"), Some("max.message.bytes")),
            &["note batch-limit-lowered"],
        ),
        (
            "a lower transaction timeout",
            |scene| set_transaction_timeouts(scene, "3600000", "900000"),
            &["note stricter-brokers"],
        ),
        (
            "a higher transaction timeout",
            |scene| set_transaction_timeouts(scene, "900000", "3600000"),
            &[],
        ),
        (
            "unread broker configs",
            |scene| scene.details.broker_configs.destination = timed_out().into(),
            &["note not-checked"],
        ),
    ];
    assert_cases(Scene::healthy, status, cases);
}
