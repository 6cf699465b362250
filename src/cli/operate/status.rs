//! `truemirror status`: the verdicts on readiness, on one screen. Must not judge a cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_host as host;
use truemirror_preflight::survey;
use truemirror_readiness::{Depth, Finding, Severity, Verdict};
use truemirror_terminal::output::{counted, to_json};
use truemirror_wire::mirror_rpc::DescribedMirror;

use super::change::write;
use super::findings::report;
use super::members::gather;
use super::route::{Route, STEP};
use super::route_flags::RouteFlags;
use super::server::{OperateError, ServerArgs};
use super::watch::watch;
use crate::exit;

/// The most findings on the screen.
const SHOWN: usize = 10;
/// A cluster that takes longer counts as silent.
const PATIENCE: Duration = Duration::from_secs(3);

const HELP: &str = "\
Examples:
  truemirror status
  truemirror status --json | jq .ready

Exit codes: 0 a switch would work, 4 it would work but there are tasks, 1 it would not work";

/// Show the active cluster, whether a switch would work, and all tasks
///
/// Asks a running process of either site. If no process answers, reads both clusters and their
/// state topics with the logins of the configuration.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct StatusArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Only this mirror and its pair
    #[arg(long, short, value_name = "NAME")]
    mirror: Option<String>,
    /// Refresh every two seconds until interrupted
    #[arg(long, conflicts_with = "json")]
    watch: bool,
    /// Print JSON, with all findings
    #[arg(long)]
    json: bool,
}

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
pub(crate) async fn status(args: &StatusArgs, flags: &RouteFlags) -> Result<u8, OperateError> {
    let route = Route::new(flags, &args.server)?;
    if args.watch {
        return watch(async || Ok(read(args, &route).await?.text()))
            .await
            .map(|_| exit::DONE);
    }
    let status = read(args, &route).await?;
    write(
        host::stdout(),
        &if args.json {
            to_json(&status) + "\n"
        } else {
            status.text()
        },
    )?;
    Ok(status.exit_code())
}

async fn read(args: &StatusArgs, route: &Route<'_>) -> Result<Status, OperateError> {
    let asked = async {
        let (server, names) = route.nearest().await?;
        if names.mirrors.is_empty() {
            return Err(OperateError::Elsewhere(format!(
                "{} is no truemirror of version 0.3.0 or later",
                server.server
            )));
        }
        let request = Depth::Lag.request(args.mirror.as_deref(), PATIENCE);
        let (report, described) = tokio::join!(
            report(&server, &request, server.timeout),
            tokio::time::timeout(PATIENCE, gather(&server, None))
        );
        let mut report = report?;
        for mirror in described.into_iter().flatten().flat_map(|all| all.mirrors) {
            if let Some(verdict) = report
                .mirrors
                .iter_mut()
                .find(|one| *one.mirror == *mirror.mirror_name)
            {
                verdict.findings.extend(falling_behind(&mirror));
            }
        }
        Ok(report)
    };
    let (mut mirrors, process_error) = match (Box::pin(asked).await, &route.config) {
        (Ok(report), _) => (report.mirrors, None),
        (Err(error), Some(config)) => (
            survey::verdicts::of_file(config, Depth::Lag, STEP).await,
            Some(error.first_line()),
        ),
        (Err(error), None) => return Err(error),
    };
    mirrors.retain(|one| {
        args.mirror
            .as_ref()
            .is_none_or(|name| one.mirror == *name || one.pair == args.mirror)
    });
    if mirrors.is_empty() {
        return Err(OperateError::Choice(
            "there is no such mirror; truemirror list shows all mirrors".to_owned(),
        ));
    }
    Ok(Status::new(mirrors, process_error))
}

/// Only the owner of a partition measures its speed.
fn falling_behind(mirror: &DescribedMirror) -> Option<Finding> {
    let all = mirror
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|one| (&topic.topic_name, one)));
    let reasons = all.filter_map(|(topic, one)| {
        Some((
            topic,
            one.partition_index,
            Reason::read(one.error_message.as_deref()?),
        ))
    });
    let mut slow = reasons.filter(|(.., reason)| reason.is(Code::SlowTransactions));
    let (topic, index, reason) = slow.next()?;
    let text = format!(
        "the lag grows in {}, such as {topic}-{index}",
        counted(slow.count() + 1, "partition")
    );
    Some(Finding::new(
        Severity::Task,
        Code::SlowTransactions,
        text,
        reason.text,
    ))
}

impl Status {
    fn new(mut mirrors: Vec<Verdict>, process_error: Option<String>) -> Self {
        mirrors.sort_by(|one, other| one.mirror.cmp(&other.mirror));
        let clusters = mirrors
            .iter()
            .flat_map(|one| [&one.source, &one.destination]);
        Self {
            ready: mirrors
                .iter()
                .all(|one| one.is_ready() || !(one.leads() || one.has(Code::OtherSourceCluster))),
            active: clusters
                .filter(|one| one.active_topics > 0)
                .map(|one| one.name.clone())
                .collect(),
            process_error,
            mirrors,
        }
    }

    fn findings(&self) -> Vec<&Finding> {
        let mut all: Vec<_> = self.mirrors.iter().flat_map(|one| &one.findings).collect();
        all.sort_by_key(|one| one.severity);
        all
    }

    fn exit_code(&self) -> u8 {
        match (
            self.ready,
            self.findings()
                .iter()
                .any(|one| one.severity <= Severity::Task),
        ) {
            (false, _) => exit::FAILED,
            (true, true) => exit::HAS_TASKS,
            (true, false) => exit::DONE,
        }
    }

    fn text(&self) -> String {
        let mut parts = Vec::from_iter(
            self.process_error
                .as_ref()
                .map(|error| format!("{error}\nThis status comes from the state topics.")),
        );
        let conflict = self.mirrors.iter().find(|one| one.has(Code::Conflict));
        parts.extend(conflict.map(both_active));
        let is_in_conflict = |one: &Verdict| {
            conflict.is_some_and(|other| {
                one.mirror == other.mirror || one.pair.as_ref() == Some(&other.mirror)
            })
        };
        parts.extend(
            self.mirrors
                .iter()
                .filter(|one| (one.leads() || one.pair.is_none()) && !is_in_conflict(one))
                .map(direction),
        );

        let findings = self.findings();
        for Finding {
            severity,
            code,
            text,
            remedy,
            ..
        } in findings.iter().take(SHOWN)
        {
            parts.push(format!(
                "{:<10}{text} [{code}]\n{:<10}{remedy}",
                severity.name().to_uppercase(),
                "  to do"
            ));
        }
        match findings.len() {
            0 => parts.push("Nothing to do.".to_owned()),
            1..=SHOWN => {}
            all => parts.push(format!(
                "truemirror status --json shows all {all} findings."
            )),
        }
        parts.join("\n\n") + "\n"
    }
}

fn both_active(verdict: &Verdict) -> String {
    let mut names = [&verdict.source.name, &verdict.destination.name];
    names.sort();
    let [one, other] = names;
    format!(
        "Active    {one} and {other}: CONFLICT\nStandby   none\nSwitch    would be refused \
         now\nFailover  would not end the conflict"
    )
}

fn direction(verdict: &Verdict) -> String {
    let mirror = &verdict.mirror;
    let flags = verdict.flags_for_all();
    let [from, to] = [&verdict.source, &verdict.destination].map(|one| {
        format!(
            "{}{}",
            one.name,
            if one.answers == Some(false) {
                " (DOES NOT ANSWER)"
            } else {
                ""
            }
        )
    });
    if verdict.stands_by() {
        return format!(
            "Active    {to}, {}\nStandby   none: mirror {mirror} is stopped; truemirror reverse \
             prints the way back",
            counted(verdict.destination.active_topics, "topic")
        );
    }
    let switch = match verdict.findings.iter().map(|one| one.severity).min() {
        Some(Severity::Obstacle) => "would be refused now".to_owned(),
        Some(Severity::Wait) => "would have to wait".to_owned(),
        _ => format!("would work now: truemirror switch {flags}"),
    };
    let failover = match verdict.lag {
        _ if verdict.destination.answers == Some(false) => "is not possible now".to_owned(),
        _ if verdict.has(Code::Undecided) => "would leave topics behind".to_owned(),
        Some(0) => "would lose no record now".to_owned(),
        Some(lag) => format!(
            "would lose at most {} now",
            counted(lag.try_into().unwrap_or(usize::MAX), "record")
        ),
        None => format!("can lose the newest records: truemirror failover {flags}"),
    };
    format!(
        "Active    {from}, {}\nStandby   {to}, by mirror {mirror}\nSwitch    {switch}\nFailover  \
         {failover}",
        counted(verdict.source.active_topics, "topic")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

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
