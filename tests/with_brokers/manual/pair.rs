//! Runs the guide and the runbook pages for a pair against real clusters, and compares the output
//! with the pages. Each page starts in the state that the previous one left.

use super::page::Page;
use super::secured_pair::{CANARY, ORDERS, SecuredPair};
use super::terminal::{ACTION_NEEDED, NOT_READY, READY};
use crate::security::acls::{DENY, LITERAL, TOPIC, WRITE, all, create, rule, wait_rules};
use crate::support::checker::read_all;
use crate::support::groups::{commit, offset};
use crate::support::producer::records;
use crate::support::steps::{arrives, end_of, produce, wait_config};

#[tokio::test(flavor = "multi_thread")]
async fn the_active_standby_guide_and_the_runbook_work_and_show_the_real_output() {
    let pair = &mut SecuredPair::start().await;

    Box::pin(set_up(pair)).await;
    Box::pin(first_screen_of_the_readme(pair)).await;
    pair.check_bystander().await;
    Box::pin(switch(pair)).await;
    pair.check_bystander().await;
    Box::pin(fail_over(pair)).await;
    pair.check_bystander().await;
    Box::pin(repair_and_switch_back(pair)).await;
    pair.check_bystander().await;
    Box::pin(end_a_conflict(pair)).await;
    pair.check_bystander().await;
    Box::pin(recover_a_failed_partition(pair)).await;
    pair.check_bystander().await;

    pair.east.kill_truemirror();
    pair.west.kill_truemirror();
    Box::pin(move_the_state_topic(pair)).await;
    Box::pin(fail_over_by_hand(pair)).await;
    Box::pin(remove_a_fence(pair)).await;
    pair.check_bystander().await;
}

mod long {
    use super::*;
    use crate::manual::bystander::Access;

    /// The operator does not know that east is open by default, and pipes its grants into a shell.
    #[tokio::test(flavor = "multi_thread")]
    async fn the_guide_locks_nobody_out_of_an_active_cluster_that_is_open_by_default() {
        let pair = &mut SecuredPair::start_with(Access::OpenByDefault).await;
        let mut page = Page::read("docs/guide/pair.md");
        pair.terminal.enter(&page.step("init").command).await;
        pair.use_free_ports();
        pair.terminal.enter(&page.step("--grants").command).await;
        pair.check_bystander().await;

        let SecuredPair {
            east,
            west,
            terminal,
        } = pair;
        west.start_truemirror(terminal, "truemirror run --site west");
        east.start_truemirror(terminal, "truemirror run --site east");
        terminal.wait_for("truemirror status").await;
        terminal.enter("truemirror switch --to west --yes").await;
        terminal.wait_for("truemirror status").await;
        pair.check_bystander().await;
    }
}

pub(super) async fn set_up(pair: &mut SecuredPair) {
    let mut page = Page::read("docs/guide/pair.md");
    pair.east.write_orders(100).await;
    commit(&pair.east.kafka, "billing", &[(ORDERS, 0, 40)], "").await;

    pair.terminal.run(&page.step("init")).await;
    pair.use_free_ports();

    let SecuredPair {
        east,
        west,
        terminal,
    } = pair;
    terminal.run(&page.step("--grants")).await;
    terminal.run(&page.step("check")).await;
    west.start_truemirror(terminal, &page.step("--site west").command);
    east.start_truemirror(terminal, &page.step("--site east").command);
    terminal
        .repeat(&page.step("status"), READY, "are in sync")
        .await;
    terminal.run(&page.step("verify")).await;
    terminal.run(&page.step("drill")).await;
    page.finish();
    pair.check_bystander().await;
}

/// The other commands of the README build the program, or are those of the guide.
async fn first_screen_of_the_readme(pair: &SecuredPair) {
    let mut page = Page::read("README.md");
    let terminal = &pair.terminal;

    terminal
        .repeat(&page.step("status"), READY, "are in sync")
        .await;
    terminal.run(&page.step("switch")).await;
    switch_back(pair).await;
}

async fn switch(pair: &SecuredPair) {
    let mut page = Page::read("docs/runbook/switch.md");
    let SecuredPair {
        east,
        west,
        terminal,
    } = pair;

    terminal.run(&page.step("--dry-run")).await;
    commit(&east.kafka, "billing", &[(ORDERS, 0, 70)], "").await;
    terminal.confirm(&page.step("switch")).await;
    terminal
        .repeat(&page.step("status"), READY, "are in sync")
        .await;
    page.finish();

    assert_eq!(offset(&west.kafka, "billing", ORDERS, 0).await, Some(70));
    switch_back(pair).await;
}

async fn switch_back(SecuredPair { terminal, .. }: &SecuredPair) {
    terminal.wait_for("truemirror status").await;
    terminal.enter("truemirror switch --to east --yes").await;
    terminal
        .wait_for("truemirror status | grep 'are in sync'")
        .await;

    // west has a note until its producer IDs are ahead again. east shows it as long as it is stored.
    terminal
        .wait_for("truemirror status --site east | grep 'No action needed'")
        .await;
}

async fn fail_over(
    SecuredPair {
        east,
        west,
        terminal,
    }: &mut SecuredPair,
) {
    let mut page = Page::read("docs/runbook/source-down.md");
    east.go_down();

    // The source counts as down after 10 s, and the time of the loss includes 30 s more.
    let is_down =
        r#"(truemirror status --json || true) | grep -E '"most_seconds": (4[2-9]|[5-9][0-9])[.]'"#;
    terminal.wait_for(is_down).await;

    let status = page.step("status");
    terminal
        .repeat(&status, NOT_READY, "east is unreachable")
        .await;
    east.write_orders(20).await;
    terminal.confirm(&page.step("failover")).await;
    terminal.run(&page.step("console-producer")).await;
    assert_eq!(end_of(&west.kafka, CANARY).await, 1);

    // The commands for a failover that hangs do no harm after its end.
    let described = terminal.run(&page.step("describe")).await;
    assert!(described.contains("2 STOPPED"), "{described}");
    terminal.run(&page.step("--abandon-source")).await;
    page.finish();
}

async fn repair_and_switch_back(pair: &mut SecuredPair) {
    let mut page = Page::read("docs/runbook/return.md");
    let SecuredPair {
        east,
        west,
        terminal,
    } = pair;
    west.write_orders(5).await;
    east.come_back();

    terminal.repeat(&page.step("plan"), READY, ORDERS).await;
    east.start_truemirror(terminal, &page.step("run").command);
    terminal
        .repeat(&page.step("status"), ACTION_NEEDED, "are in sync")
        .await;
    terminal.confirm(&page.step("replay")).await;
    terminal.wait_for("truemirror status").await;
    terminal.confirm(&page.step("switch")).await;
    page.finish();

    terminal.enter("grep 'command=.*failover' west.log").await;
    assert_both_have_orders(pair, 100 + 20 + 5).await;
}

async fn end_a_conflict(pair: &mut SecuredPair) {
    let mut page = Page::read("docs/runbook/conflict.md");
    let SecuredPair {
        east,
        west,
        terminal,
    } = pair;

    // west dies after a failover, before east is back.
    east.go_down();
    terminal.enter("truemirror failover --to west --yes").await;
    west.write_orders(10).await;
    west.go_down();
    east.come_back();
    east.start_truemirror(terminal, "truemirror run --site east");
    terminal
        .wait_for("truemirror failover --to east --dry-run")
        .await;
    terminal.enter("truemirror failover --to east --yes").await;
    east.write_orders(30).await;
    west.come_back();
    west.start_truemirror(terminal, "truemirror run --site west");
    terminal
        .wait_for("truemirror start --mirror east-to-west --all --dry-run")
        .await;

    terminal
        .repeat(&page.step("status"), NOT_READY, "CONFLICT")
        .await;
    terminal.confirm(&page.step("start")).await;
    terminal
        .repeat(&page.step("status"), ACTION_NEEDED, "are in sync")
        .await;
    terminal.confirm(&page.step("replay")).await;
    page.finish();

    assert_both_have_orders(pair, 125 + 10 + 30).await;
}

/// `east` must be active. Also waits until `status` needs no action.
async fn assert_both_have_orders(
    SecuredPair {
        east,
        west,
        terminal,
    }: &SecuredPair,
    count: usize,
) {
    terminal.wait_for("truemirror status").await;
    arrives(&east.kafka, &west.kafka, &[ORDERS]).await;

    let orders = read_all(&east.kafka.direct_bootstrap(), ORDERS, "read_committed").await;
    assert_eq!(orders.len(), count);
}

async fn recover_a_failed_partition(
    SecuredPair {
        east,
        west,
        terminal,
    }: &SecuredPair,
) {
    let mut page = Page::read("docs/runbook/failed.md");

    // Without a record to append, truemirror would not notice the deleted copy until its next
    // metadata refresh.
    let record = records(1, 1);
    west.kafka.delete_topic(CANARY).await;
    produce(&east.kafka, CANARY, 0, &record).await;
    let describe = page.step("describe");
    terminal.repeat(&describe, READY, "NonRetryable").await;
    terminal.run(&page.step("recover")).await;
    terminal.wait_for("truemirror status").await;

    terminal.run(&page.step("--delete")).await;
    produce(&east.kafka, CANARY, 0, &record).await;
    terminal.repeat(&describe, READY, "NonRetryable").await;
    terminal.run(&page.step("recover")).await;
    page.finish();

    terminal.wait_for("truemirror status").await;
    arrives(&east.kafka, &west.kafka, &[CANARY]).await;
}

async fn move_the_state_topic(SecuredPair { terminal, .. }: &SecuredPair) {
    let mut page = Page::read("docs/runbook/state-topic.md");

    terminal.run(&page.step("move-states")).await;
    page.finish();
}

async fn fail_over_by_hand(SecuredPair { west, terminal, .. }: &SecuredPair) {
    let mut page = Page::read("docs/runbook/no-truemirror.md");
    let mut without_fence = Vec::from_iter(all(&west.kafka).await);
    without_fence.retain(|(_, resource, .., permission)| resource != ORDERS || *permission != DENY);

    terminal.run(&page.step("--delete-config")).await;
    terminal.run(&page.step("--add-config")).await;
    terminal.run(&page.step("--remove")).await;
    page.finish();

    wait_config(&west.kafka, ORDERS, "retention.ms", "604800000").await;
    wait_rules(&west.kafka, &without_fence).await;
}

async fn remove_a_fence(SecuredPair { west, terminal, .. }: &SecuredPair) {
    let mut page = Page::read("docs/runbook/producers.md");
    let without_fence = Vec::from_iter(all(&west.kafka).await);
    let fence = rule((TOPIC, ORDERS, LITERAL), "app", "*", WRITE, DENY);
    create(&west.kafka, &[fence]).await;

    terminal.repeat(&page.step("--list"), 0, "DENY").await;
    terminal.run(&page.step("--remove")).await;
    page.finish();

    wait_rules(&west.kafka, &without_fence).await;
}
