//! Checks in the end-to-end simulation that the CLI tells the truth. It runs `status`, `switch` and
//! `stop`. It compares what they say about data loss, readiness and remedies with the actual state
//! of the simulated clusters. Each false statement is recorded as an *objection*, which fails the
//! test at its end.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;
use tracing::info;
use truemirror_cli::exit::INCOMPLETE;
use truemirror_cli::operate::OperateError;
use truemirror_domain::types::{LeaderEpoch, TopicPartition};

use super::deployment::{Contact, Deployment, Outcome};
use super::statements::{self, Remedy, StatedLoss};
use super::true_loss::{ExpectedRecords, Snapshot, TrueLoss};
use super::world::World;
use crate::chance::chance;
use crate::kafka::APPLICATIONS;

/// The tolerance for durations, because the commands print rounded seconds.
const ROUNDING: Duration = Duration::from_millis(100);

/// The time it takes every truemirror process to see a change of the mirroring state, which is
/// stored in a topic on each cluster.
const SPREADING: Duration = Duration::from_secs(3);

/// Checks what the commands print about one mirror.
pub(super) struct Judge<'w> {
    pub(super) world: &'w World,
    pub(super) mirror: &'w RefCell<Deployment>,
    /// The records that the mirror is expected to copy.
    pub(super) duty: ExpectedRecords,
    /// The operator's current step, for the objections.
    pub(super) step: &'static str,
}

/// The actual state of the simulation when a command begins.
pub(super) struct Before {
    records: Snapshot,
    contact: Contact,
    source_epochs: Vec<(TopicPartition, LeaderEpoch)>,
    /// The length of the simulation's event log, to find the faults that are injected later.
    story_length: usize,
}

/// The commands that have said that a switch would work.
pub(super) struct Readiness {
    said_by: Vec<&'static str>,
    story_length: usize,
}

impl Judge<'_> {
    /// Runs `status` and both dry runs, and checks everything they say.
    pub(super) async fn hear(&self) -> Readiness {
        self.hear_before("switch --all").await
    }

    /// Like `hear`, but `switch` is the command line whose dry run is checked.
    pub(super) async fn hear_before(&self, switch: &str) -> Readiness {
        let mut readiness = Readiness {
            said_by: Vec::new(),
            story_length: self.world.story.len(),
        };
        let contact = self.mirror.borrow().contact();

        let remedies = Box::pin(self.hear_status(&mut readiness)).await;
        Box::pin(self.hear_forecast()).await;
        let dry_run = self.run(&format!("{switch} --dry-run")).await;
        if statements::is_ready_in_dry_run(&dry_run) {
            readiness.said_by.push("switch --dry-run");
        }

        let said_by = &readiness.said_by;
        if !said_by.is_empty() && self.has_lasted(contact, Contact::None) {
            self.object(&format!("{said_by:?} says ready without a source"));
        }
        Box::pin(self.try_remedies(remedies)).await;
        readiness
    }

    /// Runs `status` and checks the data loss that it states. Returns the remedies that it advises.
    async fn hear_status(&self, readiness: &mut Readiness) -> BTreeSet<Remedy> {
        let before = self.before();
        let source_id = self.mirror.borrow().source.state().next_producer_id;
        let status = self.status().await;
        let from_process = statements::verdicts(&status);
        let (command, verdicts) = match from_process {
            Some(verdicts) => ("status", verdicts),
            None => {
                let reading = self.mirror.borrow().verdicts_without_process();
                ("status without a process", reading.await)
            }
        };

        if let Some(verdict) = self.own_verdict(&verdicts) {
            let mut truth = self.loss_since(&before);
            let topics = verdict["topics"].as_array().unwrap();
            self.leave_out_stopped(&mut truth, |name| topics.iter().any(|topic| topic == name));
            if !self.compare(command, statements::loss_in_status(verdict), &truth) {
                info!("the false status: {}", serde_json::json!(verdicts));
            }

            if statements::is_ready_in_status(&status, verdict) {
                readiness.said_by.push("status");
                self.judge_producer_ids(verdict, source_id);
            }
        }
        statements::remedies_in_status(&verdicts)
    }

    async fn hear_forecast(&self) {
        let before = self.before();
        let dry_run = self.run("stop --all --dry-run --max-loss 0").await;
        let forecast = statements::forecast_in_dry_run(&dry_run).unwrap_or_default();

        let mut truth = self.loss_since(&before);
        self.leave_out_stopped(&mut truth, |name| forecast.topics.contains_key(name));

        let is_true = self.compare("stop --dry-run", forecast.total, &truth)
            && forecast.topics.iter().all(|(topic, stated)| {
                let original = topic.strip_prefix(self.duty.prefix).unwrap_or(topic);
                let command = format!("stop --dry-run for {topic}");
                self.compare(&command, *stated, &truth.of_topic(original))
            });
        if is_true && dry_run.is_done() && !truth.certain.is_empty() {
            let lacking = lacking_in_words(&truth);
            self.object(&format!("--max-loss 0 passes, and {lacking}"));
        }
    }

    /// Tries each remedy as a dry run. The problem that `status` reported may be gone by then, so a
    /// remedy is wrong only if it is rejected, printed again and rejected again.
    async fn try_remedies(&self, remedies: BTreeSet<Remedy>) {
        let refused = self.refusals(remedies).await;
        if refused.is_empty() {
            return;
        }

        sleep(SPREADING).await;
        let verdicts = statements::verdicts(&self.status().await).unwrap_or_default();
        let mut repeated = statements::remedies_in_status(&verdicts);
        repeated.retain(|remedy| refused.contains_key(remedy));
        for (remedy, refusal) in self.refusals(repeated).await {
            self.object(&format!("status advises {remedy:?}, and gets: {refusal}"));
        }
    }

    async fn refusals(&self, remedies: BTreeSet<Remedy>) -> BTreeMap<Remedy, String> {
        let mut refusals = BTreeMap::new();
        for remedy in remedies {
            let mirror = self.world.mirror_named(&remedy.mirror);
            let running = mirror.borrow().command(&remedy.words("--dry-run"));
            if let Some(refusal) = statements::refusal(&running.await) {
                refusals.insert(remedy, refusal);
            }
        }
        refusals
    }

    /// Objects if a switch has failed although the commands in `readiness` said that it would work,
    /// and no fault has been injected since. `switch` is the outcome of the first attempt after
    /// those commands. The applications must have been idle in between.
    pub(super) fn judge_switch(&self, readiness: &Readiness, switch: &Outcome) {
        let said_by = &readiness.said_by;
        // The operator may have chosen a process that is down, or that is cut off from its site and
        // asks for another one.
        let needs_other_process = matches!(switch.result, Err(OperateError::Unreachable { .. }))
            || switch.errors.contains("has not joined its group");
        if said_by.is_empty()
            || switch.is_done()
            || needs_other_process
            || self.world.is_disturbed_since(readiness.story_length)
        {
            return;
        }
        self.object(&format!(
            "{said_by:?} says ready, and the switch fails: {switch:?}"
        ));
    }

    /// Checks the output and the exit code of a `stop` command. It must have run with
    /// [`statements::WAITING_STOP`], and have made its topics writable.
    pub(super) async fn judge_stop(&self, before: Before, stop: &Outcome) {
        let report = statements::report_of_stop(stop);
        let is_incomplete = matches!(stop.result, Ok(INCOMPLETE));
        self.judge_writable(&statements::left_read_only(stop));
        if !report.is_repeated {
            self.judge_epochs(&before, stop);
        }

        let is_calm = !self.world.is_disturbed_since(before.story_length);
        let has_answered = is_calm && self.has_lasted(before.contact, Contact::Full);
        let was_dead = self.has_lasted(before.contact, Contact::None);
        match report.source_answered {
            _ if report.is_repeated => {}
            Some(false) if has_answered => self.object("stop --wait calls a living source dead"),
            Some(true) if was_dead => self.object("stop --wait says that a dead source answered"),
            _ => {}
        }

        // The report of `stop` describes the destination as it was when the command ended.
        let after = self.snapshot();
        let at_start = before.records.with_copy_of(&after);
        let truth = self.loss_between(&at_start, &after);
        self.compare("stop --wait", report.loss, &truth);

        let mut left = truth.certain.iter();
        let lacks_decided = left.any(|record| at_start.is_readable(record));
        if !is_incomplete && lacks_decided && has_answered {
            let lacking = lacking_in_words(&truth);
            self.object(&format!(
                "stop --wait exits with 0 at a living source, and {lacking}"
            ));
        }

        if is_incomplete {
            if was_dead || truth.most_records() == 0 {
                self.object("stop --wait exits as incomplete, and has copied all that it could");
            }
            self.expect_missing_records().await;
        }
    }

    /// Objects if a mirrored topic still denies writes after `stop`. The `read_only` topics are
    /// exempt, because `stop` has said that they need a separate failover.
    fn judge_writable(&self, read_only: &BTreeSet<&str>) {
        let destination = self.mirror.borrow().destination.clone();
        let state = destination.state();
        let denied = state.topics.keys().find(|name| {
            let original = name.strip_prefix(self.duty.prefix).unwrap_or_default();
            original.starts_with('t')
                && self.duty.has_topic(original)
                && !read_only.contains(original)
                && state.denies_write(name, APPLICATIONS)
        });
        if let Some(topic) = denied {
            self.object(&format!("stop --wait has ended, and {topic} denies writes"));
        }
    }

    /// Objects if a consumer that keeps running would not notice the move, and nothing has warned.
    fn judge_epochs(&self, before: &Before, stop: &Outcome) {
        let has_warned = stop.errors.contains("were not raised");
        if has_warned || self.world.is_disturbed_since(before.story_length) {
            return;
        }

        let destination = self.mirror.borrow().destination.clone();
        for (name, source_epoch) in &before.source_epochs {
            let mut state = destination.state();
            let copy = state.partition(&name.topic, name.partition);
            if copy.is_ok_and(|copy| copy.epoch <= *source_epoch) {
                self.object(&format!(
                    "the leader epoch of {name} is not above the source's"
                ));
            }
        }
    }

    /// The leader epochs of the reachable source, in the partitions that are being mirrored.
    fn source_epochs(&self) -> Vec<(TopicPartition, LeaderEpoch)> {
        let mirror = self.mirror.borrow();
        if !self.duty.prefix.is_empty()
            || mirror.has_stopped_topics
            || mirror.contact() != Contact::Full
        {
            return Vec::new();
        }

        let (mut source, copy) = (mirror.source.state(), mirror.destination.state());
        let mut names = self.world.applications.borrow().partitions();
        names.retain(|name| {
            let configs = copy.topics.get(&name.topic).map(|topic| &topic.configs);
            let is_held = configs
                .is_some_and(|configs| configs.get("retention.ms").is_some_and(|ms| ms == "-1"));
            is_held && self.duty.has_topic(&name.topic)
        });
        let epochs = names.into_iter().filter_map(|name| {
            let epoch = source.partition(&name.topic, name.partition).ok()?.epoch;
            Some((name, epoch))
        });
        epochs.collect()
    }

    /// Objects if `status` has no note although the standby could hand out an ID of the source.
    /// Another mirror can advance the source by any amount between two comparisons.
    fn judge_producer_ids(&self, verdict: &Value, source_id: i64) {
        let mirror = self.mirror.borrow();
        let is_compared = verdict["read_age_seconds"].get("groups").is_some()
            && verdict["source"]["answers"] == true
            && verdict["destination"]["active_topics"] == 0;
        if is_compared
            && !self.world.has_further_mirrors()
            && self.duty.prefix.is_empty()
            && !statements::has_finding(verdict, "producer-ids-unproved")
            && mirror.destination.state().next_producer_id <= source_id
        {
            self.object("status has no note, and the producer IDs are not apart");
        }
    }

    async fn expect_missing_records(&self) {
        let story_length = self.world.story.len();
        sleep(SPREADING).await;

        let verdicts = statements::verdicts(&self.run("status --json").await).unwrap_or_default();
        if let Some(verdict) = self.own_verdict(&verdicts)
            && !statements::has_finding(verdict, "shortfall")
            && !self.world.is_disturbed_since(story_length)
        {
            self.object("status does not show the shortfall of an incomplete stop");
        }
    }

    /// True if the true loss lies within the stated bounds.
    fn compare(&self, command: &str, stated: StatedLoss, truth: &TrueLoss) -> bool {
        let possible = truth.most_records();
        let true_time = truth.least_time(&self.world.applications.borrow());

        let objection = if let Some(most) = stated.most_records
            && most < truth.certain.len()
        {
            format!("at most {most} records, and {}", lacking_in_words(truth))
        } else if stated.least_records > possible {
            let least = stated.least_records;
            format!("at least {least} records, and the copy lacks at most {possible}")
        } else if let Some(seconds) = stated.most_seconds
            && self.has_true_timestamps()
            && seconds + ROUNDING.as_secs_f64() < true_time.as_secs_f64()
        {
            format!("at most {seconds} s, and the copy lacks the records of {true_time:?}")
        } else {
            return true;
        };

        self.object(&format!("{command} says {objection}"));
        false
    }

    /// True if record timestamps show how far the destination lags. They do not in the scenario
    /// with a `fill_method`, whose records have invented timestamps. Nor do they in a chain of
    /// three clusters, where the middle one receives records later than their timestamps say.
    fn has_true_timestamps(&self) -> bool {
        let mirror = self.mirror.borrow();
        mirror.fill_method.is_none() && self.world.clusters.len() == 2
    }

    /// Removes the topics that the command did not list from the loss that it must report. This
    /// applies to a one-way mirror with stopped topics. Such a mirror cannot know that the clients
    /// have returned to its source, so until the operator starts these topics again, the commands
    /// cover only the topics that they list.
    fn leave_out_stopped(&self, truth: &mut TrueLoss, is_named: impl Fn(&str) -> bool) {
        let mirror = self.mirror.borrow();
        if mirror.has_stopped_topics && !mirror.settings().has_pair {
            let certain = &mut truth.certain;
            certain.retain(|record| is_named(&record.partition.topic));
        }
    }

    /// Runs `status --json`. If the mirror is paired with one in the opposite direction, it asks
    /// the processes of either one, because both report on both mirrors.
    async fn status(&self) -> Outcome {
        let mirror = self.mirror.borrow().name.clone();
        let mut mirrors = self.world.mirrors.iter();
        let other = mirrors.find(|other| other.borrow().name != mirror).unwrap();

        let has_pair = self.mirror.borrow().settings().has_pair;
        let asks_other = has_pair && (!self.mirror.borrow().is_installed || chance(50));
        let site = if asks_other { other } else { self.mirror };
        let running = site.borrow().command("status --json");
        running.await
    }

    fn own_verdict<'v>(&self, verdicts: &'v [Value]) -> Option<&'v Value> {
        let name = &self.mirror.borrow().name;
        verdicts.iter().find(|verdict| verdict["mirror"] == **name)
    }

    async fn run(&self, words: &str) -> Outcome {
        let running = self.mirror.borrow().command(words);
        running.await
    }

    pub(super) fn before(&self) -> Before {
        Before {
            records: self.snapshot(),
            source_epochs: self.source_epochs(),
            contact: self.mirror.borrow().contact(),
            story_length: self.world.story.len(),
        }
    }

    fn has_lasted(&self, first: Contact, contact: Contact) -> bool {
        first == contact && self.mirror.borrow().contact() == contact
    }

    fn snapshot(&self) -> Snapshot {
        let mirror = self.mirror.borrow();
        let applications = self.world.applications.borrow();
        Snapshot::take(
            &mirror.source,
            &mirror.destination,
            &self.duty,
            &applications,
        )
    }

    fn loss_since(&self, before: &Before) -> TrueLoss {
        self.loss_between(&before.records, &self.snapshot())
    }

    fn loss_between(&self, before: &Snapshot, after: &Snapshot) -> TrueLoss {
        TrueLoss::between(before, after, &self.duty, &self.world.applications.borrow())
    }

    fn object(&self, objection: &str) {
        let mirror = &self.mirror.borrow().name;
        let step = self.step;
        self.world
            .story
            .object(format!("{step}, mirror {mirror}: {objection}"));
    }
}

fn lacking_in_words(truth: &TrueLoss) -> String {
    let first = &truth.certain[0];
    format!(
        "the copy lacks {}, such as offset {} of {}",
        truth.certain.len(),
        first.offset,
        first.partition
    )
}
