//! Tests that a process writes to a partition only while it owns it: when the group revokes and
//! reassigns the partition, and when its lease expires.

#![cfg(test)]

use super::*;
use crate::ownership::AppendPermission;

#[tokio::test(start_paused = true)]
async fn pending_writes_are_cancelled_by_lost_group_contact_a_restart_or_a_reassignment() {
    let ends: [fn(&mut Harness, PartitionKey); 5] = [
        // The mirror has not seen the new membership yet.
        |harness, _| {
            harness
                .membership
                .send_modify(|now| Arc::make_mut(now).missed_generations += 1)
        },
        |harness, _| harness.membership.send_modify(|now| *now = Arc::default()),
        |harness, _| harness.mirror.cx.parts.group.set_contact(false),
        |harness, key| harness.on(key, Event::ProducerIdExhausted),
        |harness, key| harness.step(key, PartitionAction::Release),
    ];
    for end in ends {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let name = harness.partition(key).name().clone();
        let permit = harness.with(key, |partition, cx, _| partition.permit(cx));
        assert!(permit.covers(&name));
        end(&mut harness, key);
        assert!(!permit.covers(&name));
    }
}

#[tokio::test(start_paused = true)]
async fn with_an_overdue_heartbeat_a_process_may_only_continue_its_own_appends() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    assert_eq!(
        harness.mirror.cx.ownership.append_permission(),
        AppendPermission::All
    );
    // The partition has read its sequence number from the broker instead of appending, so another
    // process may have written the last batch.
    assert!(
        !harness
            .partition(key)
            .may_send(AppendPermission::Continue, 0)
    );
    harness.mirror.cx.parts.group.set_contact(false);
    let permission = harness.mirror.cx.ownership.append_permission();
    assert_eq!(permission, AppendPermission::Nothing);

    let mut harness = Harness::with_session(Duration::ZERO);
    let ownership = &mut harness.mirror.cx.ownership;
    assert_eq!(ownership.append_permission(), AppendPermission::Continue);
    ownership.note_freeze();
    assert_eq!(ownership.append_permission(), AppendPermission::Nothing);
}

#[tokio::test(start_paused = true)]
async fn a_partition_reassigned_before_its_revocation_completes_resumes_mirroring() {
    let mut harness = Harness::new();
    let key = harness.mirroring(10);
    let effect = harness.partition(key).machine_mut().write_barrier();
    harness.step(key, PartitionAction::Machine(effect));
    let name = harness.partition(key).name().clone();
    harness.membership.send_replace(Arc::new(Membership {
        revoking: [name.clone()].into(),
        ..Membership::default()
    }));
    harness.mirror.assign();
    assert!(harness.partition(key).state().leaves());
    harness.membership.send_replace(Arc::new(Membership {
        mirror: [name].into(),
        ..Membership::default()
    }));
    harness.mirror.assign();
    harness.filled(key, FillResponse::Lost);
    harness.pass(Duration::from_secs(1));
    assert!(
        harness.partition(key).lifecycle().desired().is_none(),
        "looked up anew"
    );
    harness.step(key, PartitionAction::Reconcile);
    harness.align(key, 10);
    assert!(harness.is_fetching(key));
}

#[tokio::test(start_paused = true)]
async fn the_recover_command_is_undone_only_by_a_topic_failure_that_comes_after_it() {
    // `truemirror recover` writes state epoch 5, and the topic failed at state epoch `failed_at`.
    // With `overtakes`, the command's write arrives before this process's write of the new failure
    // reason.
    for (failed_at, overtakes, is_undone) in [
        (4, true, false),
        (4, false, false),
        (5, true, true),
        (5, false, true),
    ] {
        let mut harness = Harness::new();
        let key = harness.own(PartitionState::Mirroring, PartitionState::Failed);
        harness.record(key, |value| value.retry_attempt = -1);
        harness.step(key, PartitionAction::Reconcile);
        for entry in Arc::make_mut(&mut harness.mirror.cx.topics)
            .topics
            .values_mut()
        {
            entry.failed_at = vec![failed_at];
            entry.gate = TopicGate::Failed {
                reason: "deleted".to_owned().into(),
                permanent: true,
            };
        }
        if overtakes {
            harness.on(key, Event::Assigned { is_replaced: false });
            harness.mirror.work();
        }
        let recovered = PartitionValue {
            state: PartitionState::LogTruncation,
            previous_state: PartitionState::Failed,
            state_epoch: 5,
            ..PartitionValue::default()
        };
        harness
            .mirror
            .handle(Response::StateRead(key, Ok(Some(recovered))));
        let writes = !harness.partition(key).recorded.is_settled();
        assert_eq!(writes, is_undone, "{failed_at}, {overtakes}");
    }
}
