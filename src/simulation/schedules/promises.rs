//! The invariants that the fault simulations of one mirror check. The copy has exactly the records
//! that consumers of the source see, at the same offsets. The partition reaches its desired state
//! once the faults end. Only its owner writes to it, and any loss is logged.
//!
//! truemirror can fill the lead-in and gaps with empty records, which it then deletes.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::fill::FillStage;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_wire::records::Record;

use super::process::key;
use super::{World, warnings};

/// A partition must reach its desired state within this time after the faults end.
const SETTLED: Duration = Duration::from_secs(600);

/// The only reasons for which the copy may differ from the source.
#[derive(Default)]
pub(super) struct Exceptions {
    /// The end of the lead-in: the source's log start offset when mirroring began.
    pub(super) lead_in_end: i64,
    /// True if the stop came before the partition was first MIRRORING. If a fault disturbs such a
    /// stop, the empty records of the lead-in can remain.
    pub(super) may_keep_lead_in: bool,
    /// The copy's log end offset at a time when it was MIRRORING. Empty records after it belong to
    /// gaps, not to the lead-in.
    pub(super) mirrored_from: Option<i64>,
    /// Gaps that an operator has seen and cleared.
    pub(super) noted_gaps: Vec<(i64, i64)>,
    /// Set if a stop is not expected to mirror the source's last records. From this offset on, the
    /// copy may lack records, or have control records in their place.
    pub(super) given_up_from: Option<i64>,
    /// Records that the source has served to consumers, and then lost.
    pub(super) lost_tail: BTreeMap<i64, Record>,
}

impl World {
    /// True if the copy has a record that the source has lost.
    fn has_diverged(&self) -> bool {
        self.exceptions
            .lost_tail
            .first_key_value()
            .is_some_and(|(offset, lost)| {
                self.destination.state().log().visible().get(offset) == Some(lost)
            })
    }

    /// Describes how the partition differs from the `desired` state. Returns `None` if it has
    /// reached it.
    fn lacks(&self, desired: PartitionState) -> Option<String> {
        let desired = match desired {
            PartitionState::Mirroring if self.has_diverged() => PartitionState::Failed,
            desired => desired,
        };

        let recorded = self.recorded();
        if recorded.state != desired {
            return Some(format!("it is {recorded:?}, not {desired}"));
        }
        if desired == PartitionState::Mirroring && recorded.fill_stage != FillStage::None {
            return Some(format!("it still fills a gap: {recorded:?}"));
        }

        let source = self.source.state();
        let destination = self.destination.state();
        let from = source.log();
        let to = destination.log();
        let mut neighbours = source.neighbours().zip(destination.neighbours());
        if desired == PartitionState::Mirroring
            && neighbours.any(|(from, to)| from.end() != to.high_watermark())
        {
            return Some("another partition lacks records".to_owned());
        }

        let more = to.high_watermark() - from.end();
        let is_whole = match desired {
            // A pause takes effect at whatever offset the copy has reached.
            PartitionState::Paused => true,
            PartitionState::Failed => recorded.has_failed_for_good(),
            // The copy may be longer than the source, because each process that works on a stop may
            // append a control record after the mirrored records.
            PartitionState::Stopped => {
                to.high_watermark() >= self.exceptions.given_up_from.unwrap_or_else(|| from.end())
            }
            _ => more == 0 && to.start() >= from.start(),
        };

        let from = from.start()..from.end();
        let to = to.start()..to.high_watermark();
        (!is_whole).then(|| format!("the source has {from:?}, the copy {to:?}"))
    }

    /// Waits until the partition reaches the desired state, and checks the invariants. A diverged
    /// copy must become FAILED instead of MIRRORING.
    pub(super) async fn settles(&mut self, desired: PartitionState) {
        let begun = Instant::now();
        while let Some(lacks) = self.lacks(desired) {
            assert!(
                begun.elapsed() < SETTLED,
                "stands still: {lacks}\n{}",
                self.story
            );
            self.no_empty_record_is_shown();
            sleep(Duration::from_millis(200)).await;
        }

        self.note(format!("{desired} after {:?}", begun.elapsed()));
        self.no_empty_record_is_shown();
        self.compare();
        if desired == PartitionState::Stopped {
            self.missing_records_are_logged();
        }
        self.only_owners_wrote();
    }

    /// Asserts that the empty records of a gap exist only while the partition's stored state has
    /// the matching `FillStage`. That stage tells the next process to delete them if this one dies.
    pub(super) fn no_empty_record_is_shown(&self) {
        if self.exceptions.mirrored_from.is_none() {
            return;
        }

        let recorded = self.recorded();
        let story = &self.story;
        if recorded.fill_stage == FillStage::Gap && recorded.state != PartitionState::Stopped {
            return;
        }

        assert_eq!(
            recorded.fill_stage,
            FillStage::None,
            "{recorded:?}\n{story}"
        );
        let state = self.destination.state();
        let log = state.log();
        let mut shown = log.visible().split_off(&log.start()).into_iter();
        let empty = shown.find(|(_, record)| record.value.is_none());
        assert_eq!(empty, None, "an empty record has no stage\n{story}");
    }

    /// Asserts that the stopped copy has no record after the end offset that the stop has stored.
    pub(super) fn no_record_follows_the_stop(&self) {
        let stop = self.operator.model().last_mirror(&key()).unwrap();
        let mut copied = self.destination.state().log().visible();
        let late = copied.split_off(&stop.last_mirror_offset);
        let story = &self.story;
        assert!(late.is_empty(), "after STOPPED came {late:?}\n{story}");
    }

    /// Asserts that both logs end at the same offset, so the stop has written no control record.
    pub(super) fn ends_are_equal(&self) {
        let from = self.source.state().log().end();
        let to = self.destination.state().log().end();
        let story = &self.story;
        assert_eq!(from, to, "a clean stop has left a trace\n{story}");
    }

    /// Asserts that a WARN in the log covers the source records that a stopped copy is missing.
    fn missing_records_are_logged(&self) {
        let source = self.source.state();
        let destination = self.destination.state();
        let seen = source.log().visible();
        let copied = destination.log().visible();
        let mut kept = seen.range(source.log().start()..source.log().last_stable());
        let Some((missing, _)) = kept.find(|(offset, _)| !copied.contains_key(offset)) else {
            return;
        };

        let lines = warnings::take();
        let story = &self.story;
        let is_logged = lines.iter().any(|line| {
            let end = line.get("mirrored_end_offset");
            let counts = end.is_some_and(|end| end.parse::<i64>().unwrap() <= *missing);
            (counts || line.contains_key("producer_ids")) && line["partition"] == "0"
        });
        assert!(is_logged, "no WARN counts {missing}: {lines:?}\n{story}");
    }

    /// Asserts that a WARN since the last check of the log has reported the partition as stalled,
    /// and has named the cluster that it waits for.
    pub(super) fn standstill_is_logged(&self, side: Side) {
        let lines = warnings::take();
        let story = &self.story;
        let is_logged = lines.iter().any(|line| {
            line["message"].starts_with("partition is stalled")
                && line["topic"] == "t"
                && line["reason"].contains(&side.to_string())
        });
        assert!(is_logged, "no WARN of a standstill: {lines:?}\n{story}");
    }

    /// Asserts that no process has written to the copy before it was assigned the partition, or
    /// after it released the partition.
    pub(super) fn only_owners_wrote(&self) {
        for (at, process) in self.processes.iter().enumerate() {
            let writes = process.witness.unowned_writes();
            let story = &self.story;
            assert_eq!(writes, 0, "process {at} wrote without ownership\n{story}");
        }
    }

    /// Asserts that at every offset the copy has the record that consumers of the source see, or
    /// none where they see none. Deleted offsets count too, because consumers of the copy may have
    /// read them.
    fn compare(&self) {
        let has_diverged = self.has_diverged();
        let source = self.source.state();
        let destination = self.destination.state();
        let mut seen = source.log().visible();
        let copied = destination.log().visible();
        let exceptions = &self.exceptions;
        let story = &self.story;

        for (from, to) in source.neighbours().zip(destination.neighbours()) {
            let seen = from.visible();
            let copied = to.visible();
            let matches_source = seen.iter().take(copied.len()).eq(&copied);
            assert!(
                matches_source,
                "another partition has {copied:?}, the source {seen:?}\n{story}"
            );
        }

        if has_diverged {
            // The copy has kept records that the source has lost. It must not continue with the
            // records that the source has written at those offsets and later ones.
            seen.retain(|offset, _| Some(offset) < exceptions.lost_tail.keys().next());
            seen.extend(exceptions.lost_tail.clone());
        }

        let mut gaps = exceptions.noted_gaps.clone();
        gaps.extend(self.recorded().data_loss.gap);
        assert!(
            gaps.iter().all(|(from, _)| *from >= exceptions.lead_in_end),
            "the lead-in was taken for a gap: {gaps:?}\n{story}"
        );

        for offset in 0..destination.log().end() {
            let seen = seen.get(&offset);
            let copied = copied.get(&offset);
            let is_removed = offset < source.log().start();
            let is_said = gaps
                .iter()
                .any(|(from, end)| (*from..*end).contains(&offset));
            let is_excepted = match copied {
                None => {
                    is_removed && is_said
                        || exceptions.given_up_from.is_some_and(|from| offset >= from)
                }
                // Only the empty records that fill a lead-in or a gap have no value.
                Some(Record { value: None, .. }) => {
                    is_removed
                        && (offset < destination.log().start() || exceptions.may_keep_lead_in)
                        && (is_said || exceptions.mirrored_from.is_none_or(|from| offset < from))
                }
                Some(_) => false,
            };

            assert!(
                seen == copied || is_excepted,
                "offset {offset} has {copied:?}, the source {seen:?}; gaps: {gaps:?}\n{story}"
            );
        }
    }
}
