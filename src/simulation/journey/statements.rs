//! Parses the output of truemirror's commands in the end-to-end simulation: the stated data loss,
//! readiness, the result of `stop`, and the suggested remedies. `judge` checks whether they are
//! true.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use truemirror_cli::exit::{DONE, INCOMPLETE};
use truemirror_cli::operate::OperateError;
use truemirror_domain::types::TopicPartition;
use truemirror_wire::error_code::ErrorCode;

use super::deployment::Outcome;
use crate::kafka::Kafka;

/// The flags of a stop whose result [`report_of_stop`] reads.
pub(super) const WAITING_STOP: &str = "--all --yes --json";

/// A loss as a command states it. The default is an unknown loss.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StatedLoss {
    pub(super) least_records: usize,
    pub(super) most_records: Option<usize>,
    pub(super) most_seconds: Option<f64>,
}

/// Returns the verdicts in the output of `status --json`, or `None` if the command has failed.
pub(super) fn verdicts(status: &Outcome) -> Option<Vec<Value>> {
    let mut status: Value = serde_json::from_str(&status.output).ok()?;
    serde_json::from_value(status["mirrors"].take()).ok()
}

pub(super) fn findings(verdict: &Value) -> &[Value] {
    verdict["findings"].as_array().unwrap()
}

pub(super) fn has_finding(verdict: &Value, code: &str) -> bool {
    let mut findings = findings(verdict).iter();
    findings.any(|finding| finding["code"] == code)
}

/// Returns the data that a failover would lose, according to one mirror's verdict.
pub(super) fn loss_in_status(verdict: &Value) -> StatedLoss {
    assert_eq!(verdict["lag"], verdict["loss"]["most_records"]);
    loss_in_json(&verdict["loss"])
}

fn loss_in_json(loss: &Value) -> StatedLoss {
    let count = |field: &str| loss[field].as_u64().map(|count| count.try_into().unwrap());
    StatedLoss {
        least_records: count("least_records").unwrap_or(0),
        most_records: count("most_records"),
        most_seconds: loss["most_seconds"].as_f64(),
    }
}

/// True if `status --json` says that a switch by this mirror would work.
pub(super) fn is_ready_in_status(status: &Outcome, verdict: &Value) -> bool {
    let whole: Value = serde_json::from_str(&status.output).unwrap_or_default();
    let stands_by =
        verdict["source"]["active_topics"] == 0 && verdict["destination"]["active_topics"] != 0;
    let is_idle = verdict["source"]["active_topics"] == 0 && verdict["is_local"] == false;
    whole["ready"] == true && !stands_by && !is_idle
}

pub(super) fn is_ready_in_dry_run(switch: &Outcome) -> bool {
    switch.is_done() && switch.output.contains("ready to switch")
}

/// The table of `stop --dry-run`.
#[derive(Debug, Default)]
pub(super) struct Forecast {
    pub(super) topics: BTreeMap<String, StatedLoss>,
    pub(super) total: StatedLoss,
}

/// Parses the table of `stop --dry-run`. Returns `None` if the output has no table.
pub(super) fn forecast_in_dry_run(stop: &Outcome) -> Option<Forecast> {
    let (_, table) = stop.output.split_once("MISSING-RECORDS")?;

    let mut forecast = Forecast::default();
    for line in table.lines().skip(1) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [name, records @ .., seconds, _transactions] = &words[..] else {
            panic!("the forecast has no total: {table}");
        };
        let loss = StatedLoss {
            most_seconds: seconds.parse().ok(),
            ..records_in_words(records)
        };
        if *name == "total" {
            forecast.total = loss;
            break;
        }
        forecast.topics.insert((*name).to_owned(), loss);
    }
    Some(forecast)
}

fn records_in_words(words: &[&str]) -> StatedLoss {
    let count = |word: &str| word.parse().unwrap();
    let (least_records, most_records) = match words {
        ["unknown"] => (0, None),
        ["at", "least", least] => (count(least), None),
        ["at", "most", most] => (0, Some(count(most))),
        [exact] => (count(exact), Some(count(exact))),
        _ => panic!("the forecast has no number of records: {words:?}"),
    };
    StatedLoss {
        least_records,
        most_records,
        most_seconds: None,
    }
}

/// The result that a stop with [`WAITING_STOP`] prints as JSON.
#[derive(Debug)]
pub(super) struct StopReport {
    pub(super) source_answered: Option<bool>,
    /// The topics had already moved, so the report is about the command that moved them.
    pub(super) is_repeated: bool,
    pub(super) loss: StatedLoss,
}

pub(super) fn report_of_stop(stop: &Outcome) -> StopReport {
    let result: Value = serde_json::from_str(&stop.output).unwrap();
    StopReport {
        source_answered: result["source_answered"].as_bool(),
        is_repeated: stop.errors.contains("so there is nothing to do"),
        loss: loss_in_json(&result["loss"]),
    }
}

/// True if `stop` has made its topics writable, whether or not it has mirrored all records.
pub(super) fn has_stopped(stop: &Outcome) -> bool {
    matches!(stop.result, Ok(DONE | INCOMPLETE))
}

/// A command that a finding advises.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Remedy {
    pub(super) verb: String,
    pub(super) mirror: String,
    pub(super) topics: String,
}

impl Remedy {
    /// Returns the command line, without the `--mirror` argument.
    pub(super) fn words(&self, flag: &str) -> String {
        format!("{} {flag} --topics {}", self.verb, self.topics)
    }
}

/// Returns the topics that `failover` says it has left read-only, because they were deleted on the
/// source.
pub(super) fn left_read_only(failover: &Outcome) -> BTreeSet<&str> {
    let remedies = failover.errors.lines().filter_map(|line| {
        let (_, command) = line.split_once("make it writable: truemirror failover")?;
        command.split_once("--topics ")
    });
    remedies.flat_map(|(_, topics)| topics.split(',')).collect()
}

/// An offset up to which a group must consume before a switch.
#[derive(Debug)]
pub(super) struct Backlog<'t> {
    pub(super) group: &'t str,
    pub(super) partition: TopicPartition,
    pub(super) end: i64,
}

/// Returns the offsets that groups must reach first, if a switch was rejected because the
/// destination is missing a topic's oldest records. A repeated switch can also print such a finding
/// for the way back, so only the commands for the `source` count.
pub(super) fn backlogs<'t>(switch: &'t Outcome, source: &Kafka) -> Vec<Backlog<'t>> {
    if !switch
        .errors
        .contains("until its groups have consumed these records")
    {
        return Vec::new();
    }

    let servers = source.bootstrap_servers();
    let is_for_source = |line: &&str| servers.iter().any(|server| line.contains(server));
    let for_source = switch.errors.lines().filter(is_for_source);

    let backlogs = for_source.filter_map(|line| {
        let (_, flags) = line.split_once("--reset-offsets ")?;
        let words: Vec<&str> = flags.split(' ').collect();
        let ["--group", group, "--topic", partition, "--to-offset", end] = *words.get(..6)? else {
            return None;
        };
        let (topic, index) = partition.split_once(':')?;
        Some(Backlog {
            group,
            partition: TopicPartition::new(topic, index.parse().ok()?),
            end: end.parse().ok()?,
        })
    });
    backlogs.collect()
}

/// Returns the whole text of a finding. Its remedy field is not enough, because the `text` field
/// can quote a partition's error message, which may advise a command too.
pub(super) fn text_of(finding: &Value) -> String {
    let field = |name: &str| finding[name].as_str().unwrap();
    format!("{}; {}", field("text"), field("remedy")).replace('\n', "; ")
}

/// Returns the commands in a text that start, resume or recover topics.
pub(super) fn remedies_in(text: &str) -> BTreeSet<Remedy> {
    let remedy = |command: &str| {
        let words: Vec<&str> = command.split(' ').take(5).collect();
        let [verb, "--mirror", mirror, "--topics", topics] = words[..] else {
            return None;
        };
        ["start", "resume", "recover"]
            .contains(&verb)
            .then(|| Remedy {
                verb: verb.to_owned(),
                mirror: mirror.to_owned(),
                topics: topics.trim_end_matches([',', ';', '.', ')']).to_owned(),
            })
    };
    text.split("truemirror ").filter_map(remedy).collect()
}

pub(super) fn remedies_in_status(verdicts: &[Value]) -> BTreeSet<Remedy> {
    let findings = verdicts.iter().flat_map(findings);
    findings
        .flat_map(|finding| remedies_in(&text_of(finding)))
        .collect()
}

/// Returns the message with which a command was rejected. A timeout does not count, nor does a
/// failure to reach a truemirror process or the mirror's coordinator.
pub(super) fn refusal(command: &Outcome) -> Option<String> {
    let passes =
        |code: ErrorCode| code.is_coordinator_error() || code == ErrorCode::REQUEST_TIMED_OUT;
    match &command.result {
        Err(OperateError::Refused { code, .. }) if passes(*code) => None,
        Err(error @ (OperateError::Refused { .. } | OperateError::NoTopic { .. })) => {
            Some(error.to_string())
        }
        Err(_) => None,
        Ok(_) => {
            let mut refused = command
                .output
                .lines()
                .filter(|line| line.contains("REJECTED"));
            let lasting =
                refused.find(|line| !line.contains("COORDINATOR") && !line.contains("TIMED_OUT"));
            lasting.map(str::to_owned)
        }
    }
}
