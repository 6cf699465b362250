//! The guarantees that the end-to-end simulation checks between a source cluster and its copy:
//! identical records at identical offsets, synced consumer offsets, and restored configs. It reads
//! the simulated clusters directly, not through truemirror.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::types::{BatchHeader, Codec, TopicPartition};
use truemirror_wire::records::Record;

use super::applications::{
    Applications, CommittedOffsets, GROUPS, Numbers, commits, number, numbers,
};
use crate::kafka::Kafka;
use crate::kafka::log::Log;

/// A source cluster and the cluster that it is mirrored to.
pub(super) struct MirroredClusters<'a> {
    pub(super) source: Kafka,
    pub(super) copy: Kafka,
    pub(super) applications: &'a Applications,
    pub(super) follows_starts_soon: bool,
}

impl MirroredClusters<'_> {
    /// The acknowledged, unexpired records that the source has and the copy is missing.
    pub(super) fn missing(&self) -> Numbers {
        let records = |cluster: &Kafka| -> Numbers {
            let mut state = cluster.state();
            let partitions = self.applications.partitions().into_iter();
            let logs = partitions.filter_map(|name| {
                Some(numbers(
                    &state.partition(&name.topic, name.partition).ok()?.log,
                ))
            });
            logs.flatten().collect()
        };
        &(&records(&self.source) - &records(&self.copy)) & &self.applications.needed()
    }

    /// The last stable offsets of the source.
    pub(super) fn source_ends(&self) -> Vec<(TopicPartition, i64)> {
        let logs = self.source_logs().into_iter();
        logs.map(|(name, log)| (name, log.end)).collect()
    }

    /// The range from the log start offset to the last stable offset of each source partition.
    pub(super) fn source_logs(&self) -> Vec<(TopicPartition, Range<i64>)> {
        let mut source = self.source.state();
        let logs = self
            .applications
            .partitions()
            .into_iter()
            .filter_map(|name| {
                let log = &source.partition(&name.topic, name.partition).ok()?.log;
                Some((name, log.start()..log.last_stable()))
            });
        logs.collect()
    }

    /// Returns the topics whose copy may no longer look diverged, because the source has changed
    /// since its partitions had the offset ranges in `logs`. That can happen in three ways:
    /// - The source has a newer record of the same key, so an extra record in the copy looks as if
    ///   the source had compacted it away.
    /// - The source has an aborted record at an offset where the copy has a control record. These
    ///   match, because consumers see neither.
    /// - The source has removed the records that differ. In a chain of three clusters, the middle
    ///   one follows the log start offset of its own source with a delay.
    pub(super) fn may_have_converged(
        &self,
        logs: &[(TopicPartition, Range<i64>)],
    ) -> BTreeSet<Arc<str>> {
        let mut source = self.source.state();
        let mut topics = BTreeSet::new();
        for (name, Range { start, end }) in logs {
            let Ok(stored) = source.partition(&name.topic, name.partition) else {
                continue;
            };

            let configs = &self.applications.topics()[&name.topic].configs;
            let committed = stored.log.committed();
            let is_hidden = committed.iter().all(|record| record.offset != *end);
            let is_compacted = configs["cleanup.policy"].contains("compact");
            let has_grown = stored.log.end() > *end;
            if stored.log.start() > *start || (has_grown && (is_hidden || is_compacted)) {
                topics.insert(Arc::clone(&name.topic));
            }
        }
        topics
    }

    /// True if the source has offsets, with or without records, that the copy did not receive
    /// before mirroring was stopped. If the copy does not end with a data record, its last offset
    /// is not counted, because it may be the control record that truemirror appends when it stops
    /// mirroring.
    pub(super) fn lacks_offsets(&self) -> bool {
        let ends = self.source_ends();
        let mut copy = self.copy.state();
        ends.iter().any(|(name, end)| {
            let stored = copy.partition(&name.topic, name.partition);
            let copied = stored.map_or(0, |stored| {
                let last = stored.log.committed().pop();
                let log_end = stored.log.end();
                log_end - i64::from(last.is_none_or(|last| last.offset + 1 < log_end))
            });
            *end > copied.max(0)
        })
    }

    pub(super) fn has_reached(&self, ends: &[(TopicPartition, i64)]) -> Result<(), String> {
        let mut copy = self.copy.state();
        let mut is_behind = |(name, end): &&(TopicPartition, i64)| {
            !copy
                .partition(&name.topic, name.partition)
                .is_ok_and(|stored| stored.log.end() >= *end)
        };
        match ends.iter().find(&mut is_behind) {
            Some((partition, end)) => Err(format!(
                "the copy stands still: {partition} does not reach offset {end}"
            )),
            None => Ok(()),
        }
    }

    /// Checks that the copy has every offset of the source. If `is_clean`, the log end offsets must
    /// be equal. Otherwise the copy may be longer, because stopping a mirror can append control
    /// records.
    pub(super) fn has_equal_ends(&self, is_clean: bool) -> Result<(), String> {
        for partition in self.applications.partitions() {
            let [source, copy] = [&self.source, &self.copy].map(|cluster| {
                let mut state = cluster.state();
                let stored = state.partition(&partition.topic, partition.partition);
                stored.ok().map(|stored| stored.log.end())
            });
            if copy < source || (is_clean && copy != source) {
                return Err(format!(
                    "the ends differ: {partition} ends at {copy:?}, and at the source at \
                     {source:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that the copy has the source's records at the source's offsets, and no others.
    pub(super) fn has_equal_records(&self) -> Result<(), String> {
        if self.copy.state().has_guest_replica() {
            return Err("a partition has a replica on truemirror".to_owned());
        }

        let mut source = self.source.state();
        let mut copy = self.copy.state();
        for partition in self.applications.partitions() {
            let topic = &partition.topic;
            let index = partition.partition;
            let (Ok(source), Ok(copy)) =
                (source.partition(topic, index), copy.partition(topic, index))
            else {
                return Err(format!("a partition is missing: {partition}"));
            };

            let is_compacted =
                self.applications.topics()[topic].configs["cleanup.policy"].contains("compact");
            self.compare_starts(&partition, &source.log, &copy.log)
                .and_then(|()| compare_logs(&source.log, &copy.log, is_compacted))
                .and_then(|()| finds_times(&copy.log))
                .map_err(|fault| format!("the copy differs: {partition} {fault}"))?;
        }

        drop((source, copy));
        match self.missing() {
            missing if missing.is_empty() => Ok(()),
            missing => Err(format!("the copy lacks records: {missing:?}")),
        }
    }

    /// Checks that the copy's log start offset has followed the source's, if the source advanced it
    /// while the applications ran there. Records that the source deleted earlier, while it was the
    /// standby, may remain in the copy.
    fn compare_starts(
        &self,
        partition: &TopicPartition,
        source: &Log,
        copy: &Log,
    ) -> Result<(), String> {
        if copy.start() >= source.start()
            || !self.follows_starts_soon
            || self.applications.has_found_start(partition, source.start())
        {
            return Ok(());
        }
        Err(format!(
            "starts at {}, and at the source at {}",
            copy.start(),
            source.start()
        ))
    }

    /// Checks that the copy has the source's records up to its own last record. It may be missing
    /// the later ones.
    pub(super) fn has_first_records(&self) -> Result<(), String> {
        let needed = self.applications.needed();
        let mut source = self.source.state();
        let mut copy = self.copy.state();

        for partition in self.applications.partitions() {
            let topic = &partition.topic;
            let index = partition.partition;
            let (Ok(source), Ok(copy)) =
                (source.partition(topic, index), copy.partition(topic, index))
            else {
                continue;
            };

            let originals = source.log.committed();
            let mut copied = copy.log.committed();
            copied.retain(|record| number(record).is_some() && record.offset >= source.log.start());
            let is_compacted =
                self.applications.topics()[topic].configs["cleanup.policy"].contains("compact");

            let is_correct = |record: &Record| {
                let original = originals.iter().find(|other| other.offset == record.offset);
                original.map_or(is_compacted, |original| original == record)
            };
            let last = copied.last().map_or(-1, |last| last.offset);
            let is_skipped = |record: &&Record| {
                record.offset < last
                    && number(record).is_some_and(|number| needed.contains(&number))
                    && !copied.contains(record)
            };

            let wrong = copied.iter().find(|record| !is_correct(record));
            if let Some(record) = wrong.or_else(|| originals.iter().find(is_skipped)) {
                return Err(format!("the copy differs: {partition} at {record:?}"));
            }
        }
        Ok(())
    }

    /// Checks that every consumer offset on the source has been synced.
    pub(super) fn has_equal_offsets(&self) -> Result<(), String> {
        self.has_committed_offsets(&commits(&self.source))
    }

    /// Like `has_committed_offsets`, after a switch. A switch raises an offset whose record the source
    /// has deleted, even if the destination still has that record.
    pub(super) fn has_switched_offsets(&self, commits: &CommittedOffsets) -> Result<(), String> {
        let mut expected = commits.clone();
        for ((group, partition), offset) in &mut expected {
            let mut source = self.source.state();
            let stored = source.partition(&partition.topic, partition.partition);
            let deleted = *offset..=stored.map_or(0, |stored| stored.log.start());

            let mut copy = self.copy.state();
            let arrived = copy
                .group(group)
                .offsets
                .get(partition)
                .map(|commit| commit.offset);
            *offset = arrived
                .filter(|arrived| deleted.contains(arrived))
                .unwrap_or(*offset);
        }
        self.has_committed_offsets(&expected)
    }

    fn has_committed_offsets(&self, commits: &CommittedOffsets) -> Result<(), String> {
        let mut source = self.source.state();
        let mut copy = self.copy.state();
        for ((group, partition), &committed) in commits {
            let stored = copy.partition(&partition.topic, partition.partition);
            let (start, expired) = stored.map_or((0, 0), |stored| {
                (stored.log.start(), stored.log.expired_end)
            });
            let arrived = copy
                .group(group)
                .offsets
                .get(partition)
                .map(|commit| commit.offset);

            let is_correct = |offset: i64| {
                offset == committed || offset.max(expired.min(start)) == committed.max(start)
            };
            if arrived.is_some_and(is_correct) {
                continue;
            }

            // One difference is allowed: in a compacted topic, the copy's consumer offset may be
            // ahead, up to the source's first record. If the source's cleaner has removed all
            // offsets that two unrelated logs have in common, truemirror treats the logs as
            // identical. Its initial sync then never lowers an offset that a client has committed
            // on the copy. The group still skips no source record.
            let configs = &self.applications.topics()[&partition.topic].configs;
            let stored = source.partition(&partition.topic, partition.partition);
            let first = stored
                .ok()
                .and_then(|stored| Some(stored.log.committed().first()?.offset));
            let is_ahead_in_hole = configs["cleanup.policy"].contains("compact")
                && arrived > Some(committed)
                && arrived <= first;
            if !is_ahead_in_hole {
                return Err(format!(
                    "an offset does not arrive: {group} has {committed} in {partition}, and \
                     {arrived:?} at the copy"
                ));
            }
        }
        Ok(())
    }

    /// Checks that, after mirroring was stopped, no group of the source would be reset to the end
    /// of the copy and skip unread records. If truemirror has warned the operator (`is_warned`), a
    /// group may have no offsets at all for a topic.
    pub(super) fn has_valid_offsets(&self, is_warned: bool) -> Result<(), String> {
        let mut source = self.source.state();
        let mut copy = self.copy.state();

        for (index, group) in GROUPS.into_iter().enumerate() {
            let commits = copy.group(group).offsets.clone();
            for partition in source.group(group).offsets.keys() {
                let Ok(stored) = copy.partition(&partition.topic, partition.partition) else {
                    continue;
                };

                let log = &stored.log;
                let commit = commits.get(partition).map(|commit| commit.offset);
                let is_valid = match commit {
                    // Once mirroring has stopped, retention can delete records that a group has not
                    // read yet, just as on the source.
                    Some(offset) => offset.max(log.expired_end) >= log.start(),
                    None => is_warned && commits.keys().all(|other| other.topic != partition.topic),
                };

                if !is_valid && let Some(record) = self.applications.first_unread(index, log) {
                    return Err(format!(
                        "a group skips to the end: {group} has {commit:?} in {partition}, which \
                         starts at {}, and has not read offset {}",
                        log.start(),
                        record.offset
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks that each topic of the copy has the configs that its owner has set.
    pub(super) fn has_owners_configs(&self) -> Result<(), String> {
        let copy = self.copy.state();
        let topics = self.applications.topics().iter();
        for (name, topic) in topics.filter(|(name, _)| copy.topics.contains_key(*name)) {
            // truemirror does not copy the settings of tiered storage.
            let configs = topic.configs.iter();
            for (key, value) in configs.filter(|(key, _)| !key.starts_with("remote.")) {
                let actual = copy.config(name, key);
                if actual != value {
                    return Err(format!(
                        "a stopped topic has other configs: {name} has {key}={actual}, not {value}"
                    ));
                }
            }
        }
        Ok(())
    }
}

fn compare_logs(source: &Log, copy: &Log, is_compacted: bool) -> Result<(), String> {
    let common_start = copy.start().max(source.start());
    let shown = |log: &Log| {
        let mut records = log.committed();
        records.retain(|record| record.offset >= common_start);
        // Each cluster compacts at its own times, so only the last record of a key must be equal.
        if is_compacted {
            let last: BTreeMap<_, _> = records
                .into_iter()
                .map(|record| (record.key.clone(), record))
                .collect();
            records = last.into_values().collect();
        }
        records
    };

    let source = shown(source);
    let copy = shown(copy);
    let brief = |records: &[Record]| {
        records
            .iter()
            .map(|record| (record.offset, number(record)))
            .collect::<Vec<_>>()
    };

    if source == copy {
        return Ok(());
    }
    Err(format!(
        "has {:?}, and at the source {:?}",
        brief(&copy),
        brief(&source)
    ))
}

/// Checks that looking up a record's timestamp does not return an offset past that record.
fn finds_times(copy: &Log) -> Result<(), String> {
    for record in copy.committed() {
        let Record {
            offset, timestamp, ..
        } = record;
        // The look-up can hit a control batch, which the broker has stamped with the time of
        // mirroring instead of the source's time. The log cleaner keeps that timestamp in an empty
        // batch. This is tolerated, and `truemirror verify` reports a look-up that fails for this
        // reason.
        let is_of_broker = copy
            .batch_at(timestamp)
            .is_some_and(|first| first.has(BatchHeader::CONTROL) || first.record_count == 0);
        // The look-up can also hit a batch that begins below the log start offset, if a producer
        // gave a since deleted record a later timestamp than the records after it. This is
        // tolerated too.
        let is_of_producer = copy.batch_at(timestamp).is_some_and(|first| {
            first.base_offset < copy.start() && first.codec() != Ok(Codec::Zstd)
        });

        let looked_up = copy.record_at(timestamp).map(|record| record.offset);
        if !is_of_broker && !is_of_producer && looked_up.is_none_or(|looked_up| looked_up > offset)
        {
            return Err(format!(
                "gives {looked_up:?} for the time of offset {offset}"
            ));
        }
    }
    Ok(())
}
