//! A simulated failover under a stream processing pipeline that turns input records into output
//! records. Afterward, each input that reached the standby must either have its output there or be
//! read again, unless `failover` warns about the output topic.

use std::cell::RefCell;
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;

use super::Operator;
use crate::chance::{chance, millis_below, one_of};
use crate::journey::deployment::Outcome;
use crate::journey::pipeline::{Pipeline, STAGES};
use crate::journey::statements::{findings, has_stopped, verdicts};
use crate::journey::world::{Events, World};

/// The text by which the warning about skipped work is recognized, both before and after a
/// failover.
const WARNING: &str = "may skip work";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    /// All transactions are shorter than `max_wait`, the longest time that offset sync waits for
    /// lagging records, and nothing fails. No topic may be reported.
    None,
    /// Processes are killed, and brokers go down.
    Faults,
    /// Like `Faults`, and a transaction can last longer than `max_wait`.
    LongTransactions,
    /// Like `Faults`, and the mirroring of an output topic is paused.
    Pause,
}

fn is_named(topic: &str, stop: &Outcome) -> bool {
    // The continuation lines of a warning are indented. Join them to its first line.
    let errors = stop.errors.replace("\n  ", " ");
    let mut warnings = errors.lines();
    warnings.any(|warning| warning.contains(WARNING) && warning.contains(topic))
}

impl<'w> Operator<'w> {
    pub(in crate::journey) async fn lose_source_of_pipeline(world: &'w World) {
        let operator = Self::new(world);
        let mirror = &world.mirrors[0];
        let [source, standby] = [&world.clusters[0], &world.clusters[1]];

        let trouble = one_of(&[
            Trouble::None,
            Trouble::None,
            Trouble::Faults,
            Trouble::LongTransactions,
            Trouble::Pause,
        ]);
        let longest_transaction = match trouble {
            Trouble::LongTransactions => Duration::from_secs(40),
            _ => Duration::from_secs(14),
        };
        mirror.borrow_mut().fill_method = None;
        mirror.borrow_mut().groups = one_of(&[
            "",
            "",
            r#"max_wait = "20s""#,
            r#"max_wait = "20s", interval = "3s""#,
        ]);
        info!(?trouble, "the pipeline starts");

        // The rest of the simulation needs at least one topic of its standard applications. They
        // write nothing in this scenario.
        world.applications.borrow_mut().add_topic_with(&[]);
        let pipeline = RefCell::new(Pipeline::new(source, longest_transaction));
        let work = async {
            loop {
                sleep(millis_below(400)).await;
                pipeline.borrow_mut().step();
                pipeline.borrow().purge(standby);
            }
        };
        tokio::select! {
            () = work => {}
            () = Box::pin(operator.run_until_disaster(trouble)) => {}
        }

        let waits_for_all = mirror.borrow().groups.is_empty();
        let is_calm = trouble == Trouble::None && !world.is_disturbed_since(0);
        let has_died = chance(80);
        if has_died {
            operator.lose_sources(&[mirror]).await;
            // truemirror waits for a while before it deletes records on the standby that the source
            // has purged. The operator can take longer than that to decide on a failover.
            sleep(millis_below(one_of(&[1_000, 90_000]))).await;
        }
        if chance(20) {
            mirror.borrow_mut().kill_all();
        }

        let words = "failover --all --yes";
        let stop = operator.repeat_command(mirror, words, has_stopped).await;
        let named_later = operator.topics_in_status().await;

        for stage in STAGES {
            let skipped = pipeline.borrow().skipped_work(stage, standby);
            let is_named = is_named(stage.output, &stop);
            assert!(
                skipped.is_empty() || is_named,
                "{} skips the orders {skipped:?}, and failover does not name {}",
                stage.group,
                stage.output
            );
            assert!(
                skipped.is_empty() || named_later.contains(stage.output),
                "status does not name {} after the failover",
                stage.output
            );
            assert!(
                skipped.is_empty() || !waits_for_all || trouble != Trouble::LongTransactions,
                "{} has passed an open transaction, and skips the orders {skipped:?}",
                stage.group
            );
            assert!(
                !is_calm || !is_named,
                "failover names {} without a cause",
                stage.output
            );
        }
    }

    async fn run_until_disaster(&self, trouble: Trouble) {
        let mirror = &self.world.mirrors[0];
        let standby = &self.world.clusters[1];

        mirror.borrow_mut().is_installed = true;
        self.repeat_until_ok(async || {
            let is_ready = Pipeline::has_all_offsets(standby);
            is_ready
                .then_some(())
                .ok_or_else(|| "a group gets no commit".into())
        })
        .await;

        if trouble == Trouble::None {
            // `status` warns about a topic during its initial sync, so wait until that has caught
            // up.
            self.repeat_until_ok(async || match self.topics_in_status().await {
                named if named.is_empty() => Ok(()),
                named => Err(format!("status still names {named}")),
            })
            .await;
        } else {
            self.world.events.set(Events::Kills);
        }
        sleep(millis_below(90_000)).await;

        if trouble == Trouble::Pause {
            let words = format!("pause --topics {}", one_of(&STAGES).output);
            self.repeat_command(mirror, &words, Outcome::is_done).await;
            sleep(millis_below(10_000)).await;
        }
    }

    /// Returns, as one string, the topics for which `status` warns that consumer offsets are ahead
    /// of the mirrored records (the code `commits-ahead`).
    async fn topics_in_status(&self) -> String {
        let mirror = &self.world.mirrors[0];
        let has_verdict = |status: &Outcome| {
            let verdicts = verdicts(status).unwrap_or_default();
            let mut findings = verdicts.iter().flat_map(findings);
            !verdicts.is_empty() && findings.all(|finding| finding["code"] != "states-unread")
        };
        let status = self
            .repeat_command(mirror, "status --json", has_verdict)
            .await;

        let verdicts = verdicts(&status).unwrap();
        let findings = verdicts.iter().flat_map(findings);
        findings
            .filter(|finding| finding["code"] == "commits-ahead")
            .map(|finding| finding["topics"].to_string())
            .collect()
    }
}
