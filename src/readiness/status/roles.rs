//! The first rows of the status: which cluster is active, which is the standby, whether a switch is
//! ready, and what a failover would lose. All facts come from the mirror's `Verdict`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use truemirror_domain::names::counted;
use truemirror_domain::reasons::Code;

use super::{Row, commit_age, row};
use crate::verdict::{ClusterState, Finding, LastCommand, Severity, Verdict};

const BLOCKED: &str = "blocked";

pub(super) fn both_active(verdict: &Verdict) -> Vec<Row> {
    vec![
        row("Active", format!("{}: CONFLICT", both_clusters(verdict))),
        row("Standby", "none"),
        row("Switch", BLOCKED),
        row("Failover", "would not resolve the conflict"),
    ]
}

/// The row with the number of active topics on each cluster, if both have some.
pub(super) fn shares(verdict: &Verdict) -> Option<Row> {
    let mut clusters = [&verdict.source, &verdict.destination];
    clusters.sort_by_key(|cluster| &cluster.name);
    if clusters.iter().any(|cluster| cluster.active_topics == 0) {
        return None;
    }

    let [first, second] =
        clusters.map(|cluster| format!("{} active on {}", cluster.active_topics, cluster.name));
    Some(row(
        "Topics",
        format!("{first}, {second}. To list them: truemirror describe --groups"),
    ))
}

/// The row about the topics whose mirroring was ended with `truemirror finish`.
pub(super) fn finished(verdict: &Verdict) -> Option<Row> {
    let clusters = [&verdict.source, &verdict.destination]
        .into_iter()
        .filter(|cluster| cluster.finished_topics > 0);
    let counts: Vec<_> = clusters
        .map(|cluster| {
            format!(
                "{} on {}",
                counted(cluster.finished_topics, "topic"),
                cluster.name
            )
        })
        .collect();

    let mut lines = Vec::from_iter((!counts.is_empty()).then(|| counts.join(", ")));
    if verdict.is_finished {
        lines.push(format!(
            "Nothing is being mirrored any more. To list the cleanup steps, run: truemirror finish \
             --mirror {}",
            verdict.mirror
        ));
    }
    (!lines.is_empty()).then(|| row("Finished", lines.join("\n")))
}

pub(super) fn direction(verdict: &Verdict, now_ms: i64) -> Vec<Row> {
    let Verdict {
        mirror,
        source,
        destination,
        ..
    } = verdict;
    let active = |cluster, topics| {
        row(
            "Active",
            format!("{}, {}", with_health(cluster), counted(topics, "topic")),
        )
    };
    let last = verdict.last_command.as_ref().map(last_command);

    let mut rows = Vec::new();
    if verdict.stands_by() {
        let failback = if verdict.topic_prefix.is_empty() {
            "To prepare for failback, run: truemirror reverse"
        } else {
            "Its topics have a prefix, so failback is not possible"
        };
        let standby = format!("none: mirror {mirror} is stopped. {failback}");
        rows.push(active(destination, destination.active_topics));
        rows.push(row("Standby", standby));
        rows.extend(last);
    } else if has_unknown_roles(verdict) {
        rows.push(row("Active", "unknown"));
        rows.push(row("Clusters", both_clusters(verdict)));
        rows.push(row("Switch", BLOCKED));
    } else {
        let standby = match verdict.pair {
            Some(_) => with_health(destination),
            None => format!("{} (mirror {mirror})", with_health(destination)),
        };
        rows.push(active(
            source,
            source.active_topics.max(verdict.topics.len()),
        ));
        rows.push(row("Standby", standby));
        rows.extend(last);
        rows.push(row("Switch", switch(verdict)));
        rows.push(row("Failover", failover(verdict, now_ms)));
        rows.push(row("Groups", commit_age::in_words(verdict)));
    }
    rows
}

/// Whether it is unknown which cluster of a pair is active. That is so if the state topics that
/// could be read show no active topic on the source, and an unreachable cluster may know more.
fn has_unknown_roles(verdict: &Verdict) -> bool {
    verdict.pair.is_some() && verdict.source.active_topics == 0 && verdict.has(Code::ClusterSilent)
}

fn both_clusters(verdict: &Verdict) -> String {
    let mut names = [&verdict.source, &verdict.destination].map(with_health);
    names.sort();
    names.join(" and ")
}

fn with_health(cluster: &ClusterState) -> String {
    match cluster.answers {
        Some(false) if cluster.is_hindered => format!("{} (UP, BUT NOT ACCESSIBLE)", cluster.name),
        Some(false) => format!("{} (UNREACHABLE)", cluster.name),
        Some(true) | None => cluster.name.clone(),
    }
}

fn last_command(LastCommand { kind, to, time }: &LastCommand) -> Row {
    row("Last", format!("{} to {to} at {time}", kind.name()))
}

fn switch(verdict: &Verdict) -> String {
    let severities = verdict.findings.iter().map(Finding::severity_for_switch);
    match severities.min() {
        Some(Severity::Blocker) => BLOCKED.to_owned(),
        Some(Severity::Wait) => "not ready yet".to_owned(),
        _ if excludes_all_topics(verdict) => "is not possible: no topic is mirrored".to_owned(),
        _ => format!("ready: truemirror switch {}", verdict.flags_for_all()),
    }
}

fn excludes_all_topics(verdict: &Verdict) -> bool {
    verdict.findings.iter().any(|finding| {
        let is_excluded = |topic| finding.topics.contains(topic);
        finding.is(Code::NotMirrored) && verdict.topics.iter().all(is_excluded)
    })
}

/// The Failover row while the standby is unreachable. A site that comes back alone cannot know
/// whether the other site became active in the meantime.
fn failover_without_standby(verdict: &Verdict, now_ms: i64) -> String {
    let standby = &verdict.destination.name;
    let fact = format!("is not possible while {standby} is unreachable");

    match verdict.source.given_name() {
        Some(_) if has_just_failed_over(verdict, now_ms) => fact,
        Some(active) if verdict.pair.is_some() && verdict.source.answers == Some(true) => format!(
            "{fact}\n\
             if {standby} was the active cluster when it went down, run: truemirror failover --to \
             {active}"
        ),
        _ => fact,
    }
}

fn has_just_failed_over(verdict: &Verdict, now_ms: i64) -> bool {
    let now = UNIX_EPOCH + Duration::from_millis(now_ms.unsigned_abs());
    verdict.last_command.as_ref().is_some_and(|last| {
        let is_recent = |time: SystemTime| time + Duration::from_hours(1) > now;
        last.to == verdict.source.name && humantime::parse_rfc3339(&last.time).is_ok_and(is_recent)
    })
}

/// The Failover row. It omits the failover command, which the finding about an unreachable cluster
/// already gives.
fn failover(verdict: &Verdict, now_ms: i64) -> String {
    let standby = &verdict.destination.name;
    if verdict.destination.answers == Some(false) {
        return failover_without_standby(verdict, now_ms);
    }

    let loss = match &verdict.loss {
        Some(loss) if loss.most_records == Some(0) => "would lose no records".to_owned(),
        Some(loss) => format!("would lose {}", loss.text),
        None => "would lose an unknown number of records".to_owned(),
    };
    if verdict.has(Code::NoProcess) {
        format!("requires truemirror to be running at {standby}, and {loss}")
    } else {
        loss
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::CommandKind;

    /// A healthy pair after a failover to the cluster `us`.
    fn pair() -> Verdict {
        let cluster = |name: &str, active_topics| ClusterState {
            name: name.to_owned(),
            answers: Some(true),
            active_topics,
            ..ClusterState::default()
        };
        Verdict {
            pair: Some("eu-to-us".to_owned()),
            source: cluster("us", 2),
            destination: cluster("eu", 0),
            copies_commits: Some(true),
            last_command: Some(LastCommand {
                kind: CommandKind::Failover,
                to: "us".to_owned(),
                time: "2026-12-31T00:55:44Z".to_owned(),
            }),
            ..Verdict::default()
        }
    }

    fn add_blocker(verdict: &mut Verdict, code: Code) {
        verdict.findings = vec![Finding::new(Severity::Blocker, code, "", "")];
    }

    #[test]
    fn status_rows_describe_healthy_unreachable_and_blocked_clusters() {
        let cases: [(fn(&mut Verdict), _); 9] = [
            (
                |_| {},
                "Standby   eu\nLast      failover to us at 2026-12-31T00:55:44Z\n",
            ),
            (
                |_| {},
                "on eu may be stale: truemirror has not checked them yet",
            ),
            (
                |pair| pair.destination.answers = Some(false),
                "Failover  is not possible while eu is unreachable\n",
            ),
            (
                |pair| pair.source.answers = Some(false),
                "on eu may be stale: us is unreachable",
            ),
            (
                |pair| pair.copies_commits = Some(false),
                "Groups    consumer offsets are not synced to eu",
            ),
            (
                |pair| pair.copies_commits = None,
                "on eu may be stale: run this command there to check them",
            ),
            (
                |pair| add_blocker(pair, Code::NoProcess),
                "Failover  requires truemirror to be running at eu",
            ),
            (
                |pair| add_blocker(pair, Code::TopicPaused),
                "on eu may be stale: not all topics are being mirrored",
            ),
            (
                |pair| {
                    pair.source.active_topics = 0;
                    add_blocker(pair, Code::ClusterSilent);
                },
                "Active    unknown\nClusters  eu and us\n",
            ),
        ];
        for (change, expected) in cases {
            let mut verdict = pair();
            change(&mut verdict);

            let rows = direction(&verdict, i64::from(u32::MAX) * 1_000).into_iter();
            let text = String::from_iter(rows.map(|row| format!("{:10}{}\n", row.label, row.text)));
            assert!(text.contains(expected), "{expected} in {text}");
        }
    }
}
