//! Formats the result of `truemirror replay` as text or JSON, and chooses its exit code. Each
//! rescue topic gets a row with its counts, warnings and, once it is safe, the command that deletes
//! it.

use std::fmt::Write;
use std::slice::from_ref;
use std::sync::Arc;

use serde::Serialize;
use truemirror_domain::gate::Destruction;
use truemirror_domain::replay::choice::LeftOut;
use truemirror_domain::topics::applications::application_of;
use truemirror_rescue::replay::{ClusterTopic, ConcurrentlyWrittenKey, ReplaySummary};
use truemirror_terminal::output::{counted, to_json};

use crate::exit;

/// truemirror cannot detect these cases, so every replay prints this warning.
const DUPLICATES: &str = "consumers may have processed these records on the old cluster already. \
                          They also see a record twice if its producer resent it, or if a replay \
                          is interrupted and they do not use read_committed.";

const DELETE_HEADING: &str =
    "The active cluster now has all records from these rescue topics. To delete them, run:";
const REVIEW_HEADING: &str = "These rescue topics may have the only copy of a skipped value. \
                               Review them before you delete them:";

/// The result for one rescue topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    WouldReplay,
    Replayed,
    Discarded,
    LeftOut(LeftOut),
    Failed(String),
}

/// One rescue topic.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) topic: Arc<str>,
    pub(super) rescue: ClusterTopic,
    pub(super) records: i64,
    /// The name of the cluster that gets the records.
    pub(super) active: Option<Arc<str>>,
    pub(super) ending: Ending,
    pub(super) outcome: ReplaySummary,
    /// The other rescue topics of the same topic that have not been replayed yet. Their replays
    /// need this one to detect records that were saved in both.
    pub(super) unfinished_siblings: Vec<ClusterTopic>,
    /// The result of deleting the rescue topic, if the command has tried that.
    pub(super) deletion: Option<Result<(), String>>,
}

impl Row {
    const fn is_done(&self) -> bool {
        matches!(
            self.ending,
            Ending::Replayed | Ending::LeftOut(LeftOut::Replayed | LeftOut::Redundant)
        )
    }

    /// Whether this run sent the rescue topic from its start, and skipped no record because its key
    /// has a newer value. If an earlier run did part of the work, this is unknown, because the
    /// stored progress does not say why that run skipped a record.
    fn is_known_to_be_sent_whole(&self) -> bool {
        let outcome = &self.outcome;
        self.ending == Ending::Replayed && outcome.done_before == 0 && outcome.superseded == 0
    }

    /// True if both clusters have every record of the rescue topic, and nothing else needs it.
    pub(super) fn is_needless(&self) -> bool {
        self.is_known_to_be_sent_whole()
            && self.outcome.missing_receipt.is_none()
            && self.unfinished_siblings.is_empty()
    }

    fn delete_command(&self) -> Option<String> {
        if self.deletion == Some(Ok(())) {
            return None;
        }

        // Do not advise the deletion while an unreplayed rescue topic of the same topic needs this
        // one to recognize repeated records.
        let is_needless = self.is_done() && self.unfinished_siblings.is_empty();
        let advice = Destruction::AdvisedDeletion {
            own_records: is_needless.then_some(0),
        };

        let tools = self.rescue.site.cluster.tools();
        Some(tools.delete_topics(from_ref(&self.rescue.topic), advice.clearance()?))
    }

    fn warnings(&self) -> Vec<String> {
        let Self { topic, outcome, .. } = self;
        let mut warnings = Vec::new();
        if outcome.superseded > 0 {
            warnings.push(format!(
                "{topic} is compacted, so keys that were written on the active cluster keep their \
                 values. If both clusters took writes, a skipped value in {} may be the newer one.",
                self.rescue.topic
            ));
        }
        if outcome.sent == 0 {
            return warnings;
        }

        if let Some(application) = application_of(topic) {
            warnings.push(format!("{topic}: {}.", LeftOut::Internal(application)));
        }
        if let Some(cause) = &outcome.missing_receipt {
            warnings.push(format!(
                "Only the active cluster knows that {} has been replayed: {cause}. Delete this \
                 rescue topic as soon as the standby has the records.",
                self.rescue.topic
            ));
        }
        if outcome.is_produced_again {
            warnings.push(format!(
                "{topic} already contained most of the sampled records. An application has \
                 probably produced them again, so a replay duplicates them."
            ));
        }
        if outcome.may_have_schema_ids {
            warnings.push(format!(
                "{topic} seems to use a schema registry. A schema id from shortly before the \
                 failover may now refer to a different schema."
            ));
        }
        if outcome.gets_first_markers {
            warnings.push(format!(
                "{topic} has not been used with transactions, but a replay writes transaction \
                 markers. kafka-go and kafka-python versions earlier than 2.1 deliver each marker \
                 as a binary message: docs/reference/clients.md"
            ));
        }
        if outcome.gets_new_timestamps {
            warnings.push(format!(
                "{topic} has message.timestamp.type=LogAppendTime, so the broker replaces the \
                 original timestamps."
            ));
        }
        if outcome.not_compared > 0 {
            warnings.push(format!(
                "{topic} now starts after the original offsets of {}. If it contained them \
                 earlier, consumers will receive them twice.",
                counted(outcome.not_compared, "record")
            ));
        }
        for doubt in &outcome.accepted_warnings {
            warnings.push(format!(
                "An old value may overwrite a newer one in {topic}: {doubt}."
            ));
        }
        warnings
    }

    pub(super) fn text(&self) -> String {
        let ClusterTopic { topic, site, .. } = &self.rescue;
        let records = counted(self.records.unsigned_abs(), "record");
        let lines = self.lines().join("\n  ");
        format!("{topic} on {}, {records}\n  {lines}\n", site.name)
    }

    fn lines(&self) -> Vec<String> {
        let outcome = &self.outcome;
        let mut lines = Vec::new();
        if outcome.done_before > 0 {
            let count = counted(outcome.done_before.unsigned_abs(), "record");
            lines.push(format!("earlier runs already handled {count}"));
        }

        let active = self.active.as_deref().unwrap_or_default();
        let sent = format!(
            "{} to {} on {active}",
            counted(outcome.sent, "record"),
            self.topic
        );
        match &self.ending {
            Ending::WouldReplay => lines.push(format!("would send {sent}")),
            Ending::Replayed => lines.push(format!("sent {sent}")),
            Ending::Failed(_) if outcome.sent > 0 => lines.push(format!("sent {sent}")),
            Ending::Failed(_) | Ending::LeftOut(_) | Ending::Discarded => {}
        }

        let kept_keys = format!(
            "{active} has its own values for their {}",
            counted(outcome.kept_keys, "key")
        );
        for (count, cause) in [
            (
                outcome.already_there,
                "they are already at their original offsets",
            ),
            (outcome.rescued_twice, "they were rescued twice"),
            (outcome.superseded, &kept_keys),
        ] {
            if count > 0 {
                lines.push(format!("skipped {}: {cause}", counted(count, "record")));
            }
        }
        lines.extend(outcome.first_superseded.iter().map(|record| {
            format!(
                "  for example, offset {} of partition {} of this rescue topic",
                record.offset, record.partition
            )
        }));

        lines.extend(outcome.raced_keys.iter().map(concurrent_write_line));
        match &self.ending {
            Ending::LeftOut(cause @ (LeftOut::Replayed | LeftOut::Redundant)) => {
                lines.push(cause.to_string())
            }
            Ending::LeftOut(cause) => lines.push(format!("skipped: {cause}")),
            Ending::Failed(cause) => lines.push(format!("FAILED: {cause}")),
            Ending::WouldReplay if outcome.is_produced_again => {
                lines.push("an application has probably produced them again".to_owned());
            }
            Ending::WouldReplay | Ending::Replayed | Ending::Discarded => {}
        }
        lines.extend(self.deletion.iter().map(|deletion| match deletion {
            Ok(()) => "deleted".to_owned(),
            Err(cause) => format!("FAILED: {cause}"),
        }));

        if self.is_done() {
            lines.extend(self.unfinished_siblings.iter().map(|sibling| {
                let name = &sibling.topic;
                format!(
                    "keep it until you have replayed {name}, which may contain the same records"
                )
            }));
        }
        lines
    }
}

pub(super) fn concurrent_write_line(raced: &ConcurrentlyWrittenKey) -> String {
    format!(
        "CONCURRENT WRITE: key {} was overwritten with an old value; produce the record at offset \
         {} of partition {} again",
        raced.key, raced.offset, raced.partition
    )
}

pub(super) fn warnings<'r>(rows: impl IntoIterator<Item = &'r Row>) -> Vec<String> {
    let rows = Vec::from_iter(rows);
    let mut warnings: Vec<String> = rows.iter().flat_map(|row| row.warnings()).collect();
    if rows.iter().any(|row| row.outcome.sent > 0) {
        warnings.push(DUPLICATES.to_owned());
    }
    warnings
}

pub(super) fn warning_text(warnings: &[String]) -> String {
    if warnings.is_empty() {
        return String::new();
    }
    format!("\nWARNING: {}\n", warnings.join("\nWARNING: "))
}

pub(super) fn exit_code(rows: &[Row]) -> u8 {
    if rows.iter().any(|row| {
        matches!(
            row.ending,
            Ending::Failed(_) | Ending::LeftOut(LeftOut::ProgressLost)
        ) || matches!(row.deletion, Some(Err(_)))
    }) {
        exit::FAILED
    } else if rows.iter().any(|row| !row.outcome.raced_keys.is_empty()) {
        exit::ACTION_NEEDED
    } else {
        exit::DONE
    }
}

/// Formats the result as text. Omits the `confirmed` warnings, which the confirmation prompt has
/// already shown.
pub(super) fn text(rows: &[Row], confirmed: &[String]) -> String {
    if rows.is_empty() {
        return "There are no rescue topics to replay.\n".to_owned();
    }

    let mut text: String = rows.iter().map(Row::text).collect();
    let is_skipped = |row: &Row| matches!(row.ending, Ending::LeftOut(_)) && !row.is_done();
    if rows.iter().any(is_skipped) {
        text += "\nTo decide on the skipped rescue topics, run in a terminal: truemirror replay\n";
    }

    let mut warnings = warnings(rows);
    warnings.retain(|warning| !confirmed.contains(warning));
    text += &warning_text(&warnings);

    let (whole, doubtful): (Vec<_>, Vec<_>) =
        rows.iter().partition(|row| row.is_known_to_be_sent_whole());
    for (rows, heading) in [(whole, DELETE_HEADING), (doubtful, REVIEW_HEADING)] {
        let commands: Vec<String> = rows.into_iter().filter_map(Row::delete_command).collect();
        if !commands.is_empty() {
            writeln!(text, "\n{heading}\n  {}", commands.join("\n  ")).ok();
        }
    }
    text
}

#[derive(Serialize)]
struct Document<'r> {
    rescue_topics: Vec<JsonRow<'r>>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct JsonRow<'r> {
    rescue_topic: &'r str,
    cluster: &'r str,
    topic: &'r str,
    active: Option<&'r str>,
    result: &'static str,
    reason: Option<String>,
    #[serde(flatten)]
    outcome: &'r ReplaySummary,
    delete_command: Option<String>,
}

pub(super) fn json(rows: &[Row]) -> String {
    let rescue_topics = rows.iter().map(|row| {
        let (result, reason) = match &row.ending {
            Ending::WouldReplay => ("would-replay", None),
            Ending::Discarded => ("discarded", None),
            Ending::Replayed | Ending::LeftOut(LeftOut::Replayed) => ("replayed", None),
            Ending::LeftOut(cause) => ("left-out", Some(cause.to_string())),
            Ending::Failed(cause) => ("failed", Some(cause.clone())),
        };
        JsonRow {
            rescue_topic: &row.rescue.topic,
            cluster: &row.rescue.site.name,
            topic: &row.topic,
            active: row.active.as_deref(),
            result,
            reason,
            outcome: &row.outcome,
            delete_command: row.delete_command(),
        }
    });

    let document = Document {
        rescue_topics: rescue_topics.collect(),
        warnings: warnings(rows),
    };
    format!("{}\n", to_json(&document))
}
