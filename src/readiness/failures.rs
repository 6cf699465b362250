//! The findings about FAILED partitions: repairs that run, and failures that need an operator.
//! Must not group the topics: `topics` does.

use std::sync::Arc;

use truemirror_domain::reasons::{Code, Label, Reason, RepairObstacle};

use crate::Finding;
use crate::Severity::Obstacle;
use crate::view::MirrorView;
use crate::words::in_words;

impl MirrorView<'_> {
    pub(crate) fn repair_finding(&self, topics: &[Arc<str>]) -> Finding {
        let text = format!(
            "{} has diverged from {} in {}, and is being repaired",
            self.destination.name(),
            self.source.name(),
            in_words(topics)
        );
        let remedy = if self.has_no_process() {
            self.run_step()
        } else {
            let describe = self.describe_command();
            format!("wait for the automatic repair. To follow it, run: {describe}")
        };
        Finding::new(Obstacle, Code::PartitionFailed, text, remedy)
    }

    /// One finding for all `topics` with the code of `reason`, which is that of `partition`.
    pub(crate) fn failure_finding(
        &self,
        partition: &str,
        reason: &Reason,
        topics: &[Arc<str>],
    ) -> Finding {
        let source = self.source.name();
        let destination = self.destination.name();

        let difference = reason.cause.as_ref().or(reason.label.as_ref());
        let step = if difference == Some(&Label::Known(Code::ForeignWriter)) {
            format!("move the producers from {destination} to {source}")
        } else {
            "fix the cause".to_owned()
        };
        let recover = format!("{step}, then retry: {}", self.command("recover", topics));

        let is_in_production = self.pairing.is_none() && self.states.has_moved_topics(self.mirror);
        let keep = format!(
            "if the applications are meant to use {destination}, make it active: {}",
            self.command("failover", topics)
        );

        let (facts, remedy) = match (reason.code(), reason.obstacle.as_deref()) {
            (_, Some(RepairObstacle::Waits(obstacle))) => (
                format!("{}\nthe repair is blocked: {obstacle}", reason.facts),
                "if this persists, fix the cause; the repair then continues automatically"
                    .to_owned(),
            ),
            (Some(Code::RepairGivenUp), _) if self.pairing.is_some() || is_in_production => (
                reason.message(),
                format!(
                    "{step}, then review the records and approve the repair: {}\n\
                     or, {keep}",
                    self.command("recover", topics)
                ),
            ),
            (Some(code), _) if code.rules().ends_by_repair => (
                reason.facts.clone(),
                format!("{step}; {destination} is repaired automatically"),
            ),
            // Of the stored reasons, only a difference has its remedy as a part.
            _ if reason.remedy.is_some() && !reason.is(Code::RepairGivenUp) => {
                let repair = format!(
                    "do not delete the topic on {destination} manually: it may have records that \
                     are missing on {source}\n\
                     set on_divergence = \"recreate\" or \"truncate\"; both save these records \
                     first unless rescue = false\n\
                     or {recover}"
                );
                let remedy = if is_in_production {
                    format!("{keep}\notherwise, {repair}")
                } else {
                    repair
                };
                (reason.facts.clone(), remedy)
            }
            _ => (reason.message(), recover),
        };

        let text = format!(
            "mirroring of {} from {source} to {destination} has failed\n\
             {partition} is FAILED: {facts}",
            in_words(topics)
        );
        Finding::new(Obstacle, Code::PartitionFailed, text, remedy)
    }
}
