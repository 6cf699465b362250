//! The notes about topics whose `retention.bytes` a switch or a failover has raised. Must not
//! decide which limit a topic needs.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::gate::Destruction;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::size_limit::RaisedLimit;
use truemirror_domain::topics::size_limit::RETENTION_BYTES;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::logs::{Copies, read_copies};

use crate::verdict::{Finding, Severity};
use crate::view::MirrorView;
use crate::words::{for_command, in_words};

type RaisedLimits = BTreeMap<Arc<str>, RaisedLimit>;

impl MirrorView<'_> {
    /// The other cluster of a pair copies a raised limit like any config. So the limit must go back
    /// on the cluster that is active now, whichever site has raised it.
    #[truemirror_host::boxed]
    pub(crate) async fn size_limit_findings(&self) -> Vec<Finding> {
        let notes = self
            .states
            .note_values(NoteKind::LimitRaised, self.mirror, Note::raised_limit);

        let mut findings = Vec::new();
        for (side, active) in [
            (Side::Destination, self.active_at_destination),
            (Side::Source, self.active_at_source),
        ] {
            let mut limits = notes.clone();
            limits.retain(|name, limit| {
                active.contains(name)
                    && limit
                        .log_ends
                        .of_topic(self.topic_ids(name).destination)
                        .is_some()
            });
            findings.extend(self.findings_at(side, limits).await);
        }
        findings
    }

    async fn findings_at(&self, side: Side, mut limits: RaisedLimits) -> Vec<Finding> {
        let active = self.cluster(side);
        let topics: Vec<_> = limits.keys().cloned().collect();

        // The note ends when the owner of the topic sets any other value.
        let in_force = active.config_numbers(&topics, RETENTION_BYTES).await;
        limits.retain(|name, limit| in_force.get(name) == Some(&limit.raised));

        let mut partitions = Vec::new();
        for (name, limit) in &limits {
            let indexes = limit.log_ends.offsets.keys();
            partitions.extend(indexes.map(|index| TopicPartition::of(name, *index)));
        }
        let logs = read_copies(&active.cluster, &partitions, active.time_limit).await;
        let (free, waiting): (RaisedLimits, RaisedLimits) = limits
            .into_iter()
            .partition(|(name, limit)| can_go_back(name, limit, &logs));

        let findings = [
            self.waiting_finding(side, &waiting),
            self.free_finding(side, &free),
        ];
        findings.into_iter().flatten().collect()
    }

    fn waiting_finding(&self, side: Side, limits: &RaisedLimits) -> Option<Finding> {
        let (first, limit) = limits.first_key_value()?;
        let (index, end) = limit.log_ends.offsets.first_key_value()?;
        let topics: Vec<_> = limits.keys().cloned().collect();

        let text = format!(
            "truemirror has raised retention.bytes of {} on {}, because a mirrored topic can be \
             larger than its source\n\
             {first} has {} instead of {}",
            in_words(&topics),
            self.cluster(side).name(),
            limit.raised,
            limit.original
        );
        let remedy = format!(
            "keep this value until retention has removed the mirrored records, such as those of \
             {first}-{index} below offset {end}. This note will then show the command that lowers \
             it"
        );
        Some(Finding::new(Severity::Note, Code::RetentionRaised, text, remedy).about(topics))
    }

    fn free_finding(&self, side: Side, limits: &RaisedLimits) -> Option<Finding> {
        let topics: Vec<_> = limits.keys().cloned().collect();
        if topics.is_empty() {
            return None;
        }

        let active = self.cluster(side);
        let text = format!(
            "retention.bytes of {} on {} can be restored to its original value",
            in_words(&topics),
            active.name()
        );
        let tools = active.cluster.tools();
        let commands = limits
            .iter()
            .take(for_command(&topics).len())
            .map(|(name, limit)| {
                let alter = tools.topic_configs("--alter", name);
                format!("{alter} --add-config {RETENTION_BYTES}={}", limit.original)
            });
        let remedy = format!("lower it:\n{}", Vec::from_iter(commands).join("\n"));
        Some(Finding::new(Severity::Note, Code::RetentionRaised, text, remedy).about(topics))
    }
}

/// The topic needs the raised limit until each oversized partition is known to have lost the
/// records that it had at the stop.
fn can_go_back(topic: &Arc<str>, limit: &RaisedLimit, logs: &Copies) -> bool {
    let are_fillers_gone = limit.log_ends.offsets.iter().all(|(index, end)| {
        let log = logs.get(&TopicPartition::of(topic, *index));
        log.is_some_and(|log| log.start() >= end)
    });

    let lowering = Destruction::SizeLimit {
        limit: limit.original,
        needed: if are_fillers_gone {
            limit.original
        } else {
            limit.raised
        },
    };
    lowering.clearance().is_some()
}
