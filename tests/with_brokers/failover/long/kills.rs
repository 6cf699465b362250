//! Kills the command, the process that runs the switch, or the source at each step of
//! `switch --fence`. The two clusters must never both be writable, and a leftover fence must be
//! reported.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Site;
use super::pair::{Pair, Switch};
use crate::eventually;
use crate::security::acls::{self, DENY};
use crate::support::daemon::{SHORT_SESSION, member};
use crate::support::groups::{commit, offset};
use crate::support::kafka::ClusterOptions;
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::proxy::{Action, Rule};
use crate::support::status::{is_in, scaled};
use crate::support::steps::{arrives, end_of};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";

// Kafka's API keys.
const OFFSET_COMMIT: i16 = 8;
const CREATE_ACLS: i16 = 30;
const INCREMENTAL_ALTER_CONFIGS: i16 = 44;

/// How long a proxy delays a request or its response.
const HOLD: Duration = Duration::from_secs(3);

/// A part of the remedy for a fence that truemirror cannot lift.
const REMEDY: [&str; 3] = ["WARN", "kafka-acls.sh", "--remove"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The source has created the ACL, and its response is in flight.
    Fence,
    /// A superuser's open transaction holds back the last records.
    LastRecords,
    /// The final consumer offsets are in flight to the destination.
    LastCommits,
    /// The topic's original configs are in flight to the destination.
    OwnConfigs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Command,
    Process,
    Source,
}

async fn is_fenced(site: &Site) -> bool {
    let rules = acls::all(&site.kafka).await;
    rules.iter().any(|rule| rule.1 == TOPIC && rule.6 == DENY)
}

async fn is_stopped(site: &mut Site) -> bool {
    let status = site.daemon().status().await;
    status.is_ok_and(|status| is_in(&status, TOPIC, 0, "STOPPED"))
}

/// Once the destination is writable, the source is down, or has the fence of the switch or of the
/// pair.
async fn assert_one_writable_side(pair: &mut Pair) {
    if pair.active.kafka.pid(1).is_some() && is_stopped(&mut pair.passive).await {
        assert!(is_fenced(&pair.active).await, "both sides are writable");
    }
}

/// Watches both sides until the command ends. True if it has succeeded.
async fn watch(pair: &mut Pair, mut switch: Switch) -> bool {
    poll_until("the command ends", async || {
        let outcome = switch.outcome();
        assert_one_writable_side(pair).await;
        outcome.ok_or_else(|| switch.printed())
    })
    .await
}

/// Starts a switch and holds it at a step. Returns the command, and the producer of an open
/// transaction.
async fn hold_at(pair: &mut Pair, step: Step) -> (Switch, Option<Producer>) {
    let writer = pair.active.producer().await;
    writer.produce(TOPIC, 0, &records(1, 20)).await;
    let direct = pair.active.kafka.direct_bootstrap();
    let holder = Producer::new(&direct, &ProducerOptions::default().transactional("holder")).await;
    let source = pair.active.kafka.proxy();
    let destination = pair.passive.kafka.proxy();
    source.add(Rule::on(CREATE_ACLS, Action::DelayAnswer(HOLD)));
    let mut switch = pair.switch(&["--timeout", "30s"]).await;
    let record = records(2, 1);
    poll_until("the fence refuses an application", async || {
        assert_eq!(switch.outcome(), None);
        let written = writer.try_produce(TOPIC, 0, &record).await.remove(0);
        written.map_or(Ok(()), |at| Err(format!("it wrote offset {at}")))
    })
    .await;
    source.clear();
    let fenced = Instant::now();
    let end = end_of(&pair.active.kafka, TOPIC).await;
    commit(&pair.active.kafka, GROUP, &[(TOPIC, 0, end)], "").await;
    let delayed = |key| Rule::on(key, Action::DelayRequest(HOLD)).once();
    match step {
        Step::Fence => {}
        Step::LastRecords => {
            holder.begin().await;
            holder.produce(TOPIC, 0, &records(3, 5)).await;
            // Without the transaction the switch would be over by then.
            sleep((2 * HOLD).saturating_sub(fenced.elapsed())).await;
        }
        Step::LastCommits => {
            destination
                .add_and_wait_until_applied(delayed(OFFSET_COMMIT))
                .await
        }
        Step::OwnConfigs => {
            destination
                .add_and_wait_until_applied(delayed(INCREMENTAL_ALTER_CONFIGS))
                .await
        }
    }
    assert_eq!(switch.outcome(), None, "the switch is held");
    (switch, (step == Step::LastRecords).then_some(holder))
}

/// Kills the source during the switch. If the switch aborts, a warning must say how to remove the
/// fence, and the fence must be lifted when the source returns.
async fn kill_source(pair: &mut Pair, switch: Switch, step: Step) {
    let remedies = |site: &mut Site| site.daemon().log_lines_with(&REMEDY).len();
    let before = remedies(&mut pair.passive);
    pair.active.kafka.kill(1);
    let is_switched = watch(pair, switch).await;
    if matches!(step, Step::Fence | Step::LastRecords) {
        assert!(!is_switched, "the ends were not compared");
    }
    if !is_switched {
        assert!(!is_stopped(&mut pair.passive).await);
        eventually!(
            "a WARN names the remedy for the fence",
            [is_named = remedies(&mut pair.passive) > before],
            is_named
        );
    }
    pair.active.kafka.start_again(1);
    pair.active.kafka.wait_ready().await;
    pair.active.kafka.wait_led(TOPIC, 1).await;
    if !is_switched {
        eventually!(
            "the fence is lifted",
            [is_lifted = !is_fenced(&pair.active).await],
            is_lifted
        );
        let writer = pair.active.producer().await;
        writer.produce(TOPIC, 0, &records(4, 5)).await;
    }
}

async fn kill_at(pair: &mut Pair, step: Step, victim: Victim) {
    let (switch, holder) = hold_at(pair, step).await;
    assert_one_writable_side(pair).await;
    let mut following = None;
    match victim {
        Victim::Command => drop(switch),
        Victim::Process => {
            pair.passive.daemon().kill();
            pair.passive.daemon().start_again();
            following = Some(switch);
        }
        Victim::Source => kill_source(pair, switch, step).await,
    }
    if let Some(holder) = holder {
        assert!(
            !is_stopped(&mut pair.passive).await,
            "a transaction is open"
        );
        holder.commit().await;
    }
    if let Some(switch) = following {
        watch(pair, switch).await;
    }
    // The switch can be rejected at first if the process or the source has only just restarted.
    loop {
        let again = pair.switch(&[]).await;
        if watch(pair, again).await {
            break;
        }
        assert_ne!(victim, Victim::Command, "the same command goes on");
        sleep(Duration::from_secs(1)).await;
    }
    let old = &pair.active.kafka;
    let new = &pair.passive.kafka;
    assert_eq!(
        offset(new, GROUP, TOPIC, 0).await,
        offset(old, GROUP, TOPIC, 0).await
    );
    arrives(old, new, &[TOPIC]).await;
    pair.turn();
    pair.wait_mirroring().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_during_a_switch_never_leaves_both_clusters_writable_or_an_unreported_deny_acl() {
    let steps = [
        Step::Fence,
        Step::LastRecords,
        Step::LastCommits,
        Step::OwnConfigs,
    ];
    let victims = [Victim::Command, Victim::Process, Victim::Source];
    let all = steps
        .into_iter()
        .flat_map(|step| victims.map(|victim| (step, victim)));
    let few = vec![
        (Step::Fence, Victim::Process),
        (Step::LastRecords, Victim::Source),
        (Step::LastCommits, Victim::Command),
        (Step::OwnConfigs, Victim::Process),
    ];
    let (mut pair, keys) = Pair::without_tls(|name| ClusterOptions::new(name).proxied()).await;
    pair.active.kafka.create_topic(TOPIC, 1, 1, &[]).await;
    // The first offset commit on a cluster creates `__consumer_offsets`, which takes longer than
    // `HOLD`.
    commit(&pair.active.kafka, GROUP, &[(TOPIC, 0, 0)], "").await;
    let files = pair.files(&[TOPIC], &keys);
    let files = files.map(|file| member(&file, "only", SHORT_SESSION));
    pair.mirror(&files, 1).await;
    for (step, victim) in scaled(few, all.collect()) {
        let what = format!("kill of {victim:?} at {step:?}");
        let begun = Instant::now();
        eprintln!("{what}");
        let part = async |pair: &mut Pair| kill_at(pair, step, victim).await;
        pair.explained(&what, part).await;
        eprintln!("{what}: done in {:.1?}", begun.elapsed());
    }
}
