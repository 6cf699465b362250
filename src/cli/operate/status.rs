//! `truemirror status`: the verdicts on readiness, on one screen. Must not judge a cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use serde::Serialize;
use truemirror_domain::reasons::Code;
use truemirror_preflight::survey;
use truemirror_readiness::{Depth, Finding, Severity, Verdict};
use truemirror_terminal::output::{counted, to_json};
use truemirror_wire::mirror_rpc::DescribedMirror;
use truemirror_wire::reason_text;

use super::arguments::StatusArgs;
use super::commit_age;
use super::console::print;
use super::findings::request_report;
use super::members::gather;
use super::route::{Route, SEARCH_TIMEOUT};
use super::server::OperateError;
use super::watch::watch;
use crate::exit;

/// The most findings on the screen.
const SHOWN_FINDINGS: usize = 10;

/// A cluster that takes longer counts as silent.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize)]
struct Status {
    /// A switch would work now.
    ready: bool,
    /// The clusters that clients use.
    active: BTreeSet<String>,
    /// Why the status does not come from a process.
    process_error: Option<String>,
    mirrors: Vec<Verdict>,
}

/// Returns the exit code.
pub(crate) async fn status(args: &StatusArgs) -> Result<u8, OperateError> {
    let route = Route::new(&args.server, &args.route)?;
    if args.watch {
        watch(async || Ok(read(args, &route).await?.text())).await?;
        return Ok(exit::DONE);
    }

    let status = read(args, &route).await?;
    let text = if args.json {
        to_json(&status) + "\n"
    } else {
        status.text()
    };
    print(&text)?;
    Ok(status.exit_code())
}

async fn read(args: &StatusArgs, route: &Route) -> Result<Status, OperateError> {
    let from_process = Box::pin(verdicts_of_process(args, route)).await;
    let (mut verdicts, process_error) = match (from_process, &route.config) {
        (Ok(verdicts), _) => (verdicts, None),
        (Err(error), Some(config)) => {
            let verdicts = survey::verdicts::of_file(config, Depth::Lag, SEARCH_TIMEOUT).await;
            (verdicts, Some(error.first_line()))
        }
        (Err(error), None) => return Err(error),
    };

    if let Some(name) = &args.mirror {
        verdicts.retain(|verdict| is_in_pair_of(verdict, name));
    }
    if verdicts.is_empty() {
        return Err(OperateError::Choice(
            "there is no such mirror; truemirror list shows all mirrors".to_owned(),
        ));
    }
    Ok(Status::new(verdicts, process_error))
}

/// True for this mirror itself, and for its way back.
fn is_in_pair_of(verdict: &Verdict, mirror: &str) -> bool {
    verdict.mirror == mirror || verdict.pair.as_deref() == Some(mirror)
}

async fn verdicts_of_process(
    args: &StatusArgs,
    route: &Route,
) -> Result<Vec<Verdict>, OperateError> {
    let nearest = route.nearest().await?;
    let listener = &nearest.listener;
    if nearest.report.mirrors.is_empty() {
        return Err(OperateError::Elsewhere(format!(
            "{} is no truemirror of version 0.3.0 or later",
            listener.server
        )));
    }

    let request = Depth::Lag.request(args.mirror.as_deref(), STATUS_TIMEOUT);
    let (report, gathered) = tokio::join!(
        request_report(listener, &request, listener.timeout),
        tokio::time::timeout(STATUS_TIMEOUT, gather(listener, None))
    );
    let mut verdicts = report?.mirrors;

    let leading = verdicts.iter_mut().filter(|verdict| verdict.leads());
    join_all(leading.map(|verdict| commit_age::add(verdict, listener))).await;

    // Only the owner of a partition measures its speed, so this finding needs all processes.
    if let Ok(Ok(gathered)) = gathered {
        for mirror in &gathered.mirrors {
            let is_same = |verdict: &&mut Verdict| *verdict.mirror == *mirror.mirror_name;
            if let Some(verdict) = verdicts.iter_mut().find(is_same) {
                verdict.findings.extend(falling_behind(mirror));
            }
        }
    }
    Ok(verdicts)
}

/// The task for partitions whose lag grows, with the first one as an example.
fn falling_behind(mirror: &DescribedMirror) -> Option<Finding> {
    let mut slow = Vec::new();
    for topic in &mirror.topics {
        for partition in &topic.partitions {
            let reason = partition.error_message.as_deref().map(reason_text::decode);
            if let Some(reason) = reason
                && reason.is(Code::SlowTransactions)
            {
                let name = format!("{}-{}", topic.topic_name, partition.partition_index);
                slow.push((name, reason));
            }
        }
    }

    let (example, reason) = slow.first()?;
    let partitions = counted(slow.len(), "partition");
    let text = format!("the lag grows in {partitions}, such as {example}");
    Some(Finding::new(
        Severity::Task,
        Code::SlowTransactions,
        text,
        reason.message(),
    ))
}

impl Status {
    fn new(mut mirrors: Vec<Verdict>, process_error: Option<String>) -> Self {
        mirrors.sort_by(|left, right| left.mirror.cmp(&right.mirror));

        let ready = mirrors
            .iter()
            .filter(|verdict| verdict.leads() || verdict.has(Code::OtherSourceCluster))
            .all(Verdict::is_ready);
        let active = mirrors
            .iter()
            .flat_map(|verdict| [&verdict.source, &verdict.destination])
            .filter(|cluster| cluster.active_topics > 0)
            .map(|cluster| cluster.name.clone())
            .collect();

        Self {
            ready,
            active,
            process_error,
            mirrors,
        }
    }

    /// The gravest come first.
    fn findings(&self) -> Vec<&Finding> {
        let mut findings: Vec<_> = self
            .mirrors
            .iter()
            .flat_map(|verdict| &verdict.findings)
            .collect();
        findings.sort_by_key(|finding| finding.severity);
        findings
    }

    fn exit_code(&self) -> u8 {
        let is_task = |finding: &&Finding| finding.severity <= Severity::Task;
        if !self.ready {
            exit::FAILED
        } else if self.findings().iter().any(is_task) {
            exit::HAS_TASKS
        } else {
            exit::DONE
        }
    }

    fn text(&self) -> String {
        let mut parts = Vec::new();
        if let Some(error) = &self.process_error {
            parts.push(format!("{error}\nThis status comes from the state topics."));
        }

        let conflict = self
            .mirrors
            .iter()
            .find(|verdict| verdict.has(Code::Conflict));
        parts.extend(conflict.map(both_active));
        for verdict in &self.mirrors {
            let is_in_conflict =
                conflict.is_some_and(|other| is_in_pair_of(verdict, &other.mirror));
            if (verdict.leads() || verdict.pair.is_none()) && !is_in_conflict {
                parts.push(direction(verdict));
            }
        }

        let findings = self.findings();
        for finding in findings.iter().take(SHOWN_FINDINGS) {
            let severity = finding.severity.name().to_uppercase();
            parts.push(format!(
                "{severity:<10}{} [{}]\n  to do   {}",
                finding.text, finding.code, finding.remedy
            ));
        }
        match findings.len() {
            0 => parts.push("Nothing to do.".to_owned()),
            1..=SHOWN_FINDINGS => {}
            count => parts.push(format!(
                "truemirror status --json shows all {count} findings."
            )),
        }

        parts.join("\n\n") + "\n"
    }
}

fn both_active(verdict: &Verdict) -> String {
    let mut names = [&verdict.source.name, &verdict.destination.name];
    names.sort();
    let [first, second] = names;
    format!(
        "Active    {first} and {second}: CONFLICT\nStandby   none\nSwitch    would be refused \
         now\nFailover  would not end the conflict"
    )
}

fn direction(verdict: &Verdict) -> String {
    let mirror = &verdict.mirror;
    let flags = verdict.flags_for_all();
    let [from, to] = [&verdict.source, &verdict.destination].map(|cluster| match cluster.answers {
        Some(false) if cluster.is_hindered => format!("{} (ALIVE, BUT NOT USABLE)", cluster.name),
        Some(false) => format!("{} (DOES NOT ANSWER)", cluster.name),
        Some(true) | None => cluster.name.clone(),
    });

    if verdict.stands_by() {
        return format!(
            "Active    {to}, {}\nStandby   none: mirror {mirror} is stopped; truemirror reverse \
             prints the way back",
            counted(verdict.destination.active_topics, "topic")
        );
    }

    let gravest = verdict
        .findings
        .iter()
        .map(|finding| finding.severity)
        .min();
    let switch = match gravest {
        Some(Severity::Obstacle) => "would be refused now".to_owned(),
        Some(Severity::Wait) => "would have to wait".to_owned(),
        _ => format!("would work now: truemirror switch {flags}"),
    };
    let failover = match &verdict.loss {
        _ if verdict.destination.answers == Some(false) => "is not possible now".to_owned(),
        Some(loss) if loss.most_records == Some(0) => "would lose no record now".to_owned(),
        Some(loss) if verdict.source.answers == Some(false) => {
            format!("would lose {}: truemirror failover {flags}", loss.text)
        }
        Some(loss) => format!("would lose {}", loss.text),
        None => loss_by_older_version(verdict),
    };

    format!(
        "Active    {from}, {}\nStandby   {to}, by mirror {mirror}\nSwitch    {switch}\nFailover  \
         {failover}\nCommits   {}",
        counted(verdict.source.active_topics, "topic"),
        commit_age::in_words(verdict)
    )
}

/// Version 0.3.0 sends only the distance of the log ends. It does not prove that the logs agree.
fn loss_by_older_version(verdict: &Verdict) -> String {
    if verdict.findings.iter().any(Finding::leaves_topics_out) {
        return "would leave topics behind".to_owned();
    }

    match verdict.lag.and_then(|lag| usize::try_from(lag).ok()) {
        Some(lag) => format!(
            "would lose {} by the ends of the logs (the process has an older version, which \
             compares no records)",
            counted(lag, "record")
        ),
        None => format!(
            "would lose an unknown number of records: truemirror failover {}",
            verdict.flags_for_all()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_of_an_older_version_is_shown_as_its_loss() {
        let undecided = Finding::new(Severity::Obstacle, Code::Undecided, "", "");
        for (lag, findings, words) in [
            (Some(7), vec![], "would lose 7 records by the ends"),
            (Some(0), vec![undecided], "would leave topics behind"),
            (None, vec![], "an unknown number of records: truemirror"),
        ] {
            let text = direction(&Verdict {
                lag,
                findings,
                ..Verdict::default()
            });
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn the_worst_finding_gives_the_exit_code_and_all_fit_on_a_screen() {
        for (severity, code, words) in [
            (Severity::Note, 0, "would work now"),
            (Severity::Task, 4, "would work now"),
            (Severity::Wait, 1, "would have to wait"),
            (Severity::Obstacle, 1, "would be refused"),
        ] {
            let findings = vec![Finding::new(severity, Code::RescueTopic, "text", "remedy"); 2_000];
            let status = Status::new(
                vec![Verdict {
                    is_local: true,
                    findings,
                    ..Verdict::default()
                }],
                Some("no process".to_owned()),
            );
            let text = status.text();
            assert_eq!(status.exit_code(), code);
            assert!(text.contains(words) && text.lines().count() <= 40, "{text}");
        }
    }
}
