//! Scenario tests for `mirror.topics.exclude`, which must always be a way out and never a surprise.

use super::play;
use super::stage::{Stage, log_of, produce};
use super::table::{INTO_WEST, start_mirror};
use crate::kafka::Configs;

const KEEP: &str = "topics.on_unselected = 'keep'\n";

async fn exclude_invoices(stage: &mut Stage) {
    stage.append_to_configuration(INTO_WEST, "topics.exclude = ['__.*', 'invoices']\n");
    stage.start(INTO_WEST).await;
}

#[test]
fn excluding_another_tenants_topic_ends_its_failure() {
    play(async |stage| {
        stage
            .west
            .state()
            .create_topic("invoices", 1, Configs::new());
        produce(&stage.west, "invoices", 7);
        start_mirror(stage, KEEP).await;
        let setting = r#"set mirror.topics.exclude = ["__.*", "invoices"]"#;
        let status = stage.run(INTO_WEST, "status --json").await.stdout;
        assert!(status.replace('\\', "").contains(setting), "{status}");

        exclude_invoices(stage).await;
        let described = stage.run(INTO_WEST, "describe").await.stdout;
        assert!(!described.contains("FAILED"), "{described}");
        for command in [
            "status",
            "failover --to west --max-loss 0 --dry-run",
            "switch --to west --yes",
        ] {
            stage.operate(INTO_WEST, command).await;
        }

        let staying = "their records on east stay there: invoices";
        stage
            .expect(INTO_WEST, "finish --dry-run", 0, staying)
            .await;
        assert_eq!(log_of(&stage.west, "invoices").committed().len(), 7);
    });
}

#[test]
fn excluding_a_moved_topic_ends_the_alert_about_its_late_writes() {
    play(async |stage| {
        start_mirror(stage, KEEP).await;
        stage.operate(INTO_WEST, "switch --to west --yes").await;
        produce(&stage.east, "invoices", 3);
        stage.settle().await;
        assert!(stage.has_finding(INTO_WEST, "writes-after-stop").await);

        exclude_invoices(stage).await;
        produce(&stage.east, "invoices", 3);
        stage.settle().await;
        assert!(!stage.has_finding(INTO_WEST, "writes-after-stop").await);

        let late = "topic invoices: east has records beyond the offset";
        stage.expect(INTO_WEST, "finish --yes", 0, late).await;
    });
}

#[test]
fn a_listed_topic_that_the_default_excludes_is_reported() {
    play(async |stage| {
        stage
            .east
            .state()
            .create_topic("__beats", 1, Configs::new());
        start_mirror(stage, "").await;
        stage.edit_configuration(INTO_WEST, r#""invoices""#, r#""invoices", "__beats""#);
        stage.start(INTO_WEST).await;

        let report = r#"lists topic __beats, but "__.*" in mirror.topics.exclude"#;
        stage.expect(INTO_WEST, "status", 4, report).await;
        stage.expect(INTO_WEST, "check", 0, report).await;
    });
}

#[test]
fn a_switch_to_the_source_of_a_one_way_mirror_explains_the_failback() {
    play(async |stage| {
        start_mirror(stage, "").await;
        let advice = "A failback needs a reverse mirror";
        stage
            .expect(INTO_WEST, "switch --to east --yes", 2, advice)
            .await;
    });
}
