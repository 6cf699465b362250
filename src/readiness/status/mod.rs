//! The status of all mirrors of a site, as `truemirror status` and the status page show it: the
//! roles of the clusters, and the findings. It is a pure function of the verdicts.

mod commit_age;
mod roles;

use std::collections::BTreeSet;

use serde::Serialize;
use truemirror_domain::reasons::Code;

use self::roles::{both_active, direction, finished, shares};
use crate::verdict::{Finding, Verdict};

/// Its JSON is the output of `status --json`.
#[derive(Debug, Serialize)]
pub struct Status {
    /// A switch would work now.
    pub ready: bool,
    /// The clusters that clients use.
    pub active: BTreeSet<String>,
    /// Why the status does not come from a process.
    pub process_error: Option<String>,
    pub mirrors: Vec<Verdict>,
}

#[derive(Debug, Serialize)]
pub struct Row {
    pub label: &'static str,
    pub text: String,
}

fn row(label: &'static str, text: impl Into<String>) -> Row {
    let text = text.into();
    Row { label, text }
}

impl Status {
    pub fn new(mut mirrors: Vec<Verdict>, process_error: Option<String>) -> Self {
        mirrors.sort_by(|left, right| left.mirror.cmp(&right.mirror));

        let ready = mirrors
            .iter()
            .filter(|verdict| verdict.leads() || verdict.has(Code::OtherSourceCluster))
            .all(Verdict::is_ready);
        let active = mirrors
            .iter()
            .flat_map(|verdict| {
                let clusters = [&verdict.source, &verdict.destination].into_iter();
                clusters.filter(|cluster| {
                    cluster.active_topics > 0
                        || (cluster.finished_topics > 0 && verdict.has_only_finished())
                })
            })
            .map(|cluster| cluster.name.clone())
            .collect();

        Self {
            ready,
            active,
            process_error,
            mirrors,
        }
    }

    /// The findings of all mirrors, most severe first.
    pub fn findings(&self) -> Vec<&Finding> {
        let mut findings: Vec<_> = self
            .mirrors
            .iter()
            .flat_map(|verdict| {
                let findings = verdict.findings.iter();
                findings.filter(move |finding| !follows_from_failure(finding, verdict))
            })
            .collect();
        findings.sort_by_key(|finding| finding.severity);
        findings
    }

    /// The rows above the findings, in one section for each subject.
    pub fn sections(&self, now_ms: i64) -> Vec<Vec<Row>> {
        let verdicts = self.mirrors.iter();
        let conflict = verdicts.clone().find(|verdict| verdict.has(Code::Conflict));
        let settled = verdicts
            .clone()
            .filter(|verdict| conflict.is_none_or(|other| !verdict.is_in_pair_of(&other.mirror)));
        let is_local = |verdict: &&Verdict| verdict.is_local;

        let mut sections = Vec::from_iter(conflict.map(both_active));
        sections.extend(
            settled
                .clone()
                .filter(is_local)
                .filter_map(|verdict| Some(vec![shares(verdict)?])),
        );
        sections.extend(
            settled
                .filter(|verdict| verdict.leads() || verdict.pair.is_none())
                .filter(|verdict| !verdict.has_only_finished())
                .map(|verdict| direction(verdict, now_ms)),
        );
        sections.extend(
            verdicts
                .filter(is_local)
                .filter_map(|verdict| Some(vec![finished(verdict)?])),
        );
        sections
    }
}

/// Whether `finding` reports an incomplete initial sync that other findings already explain,
/// because each of its topics has a finding about a failed partition. Such a finding is not shown.
fn follows_from_failure(finding: &Finding, verdict: &Verdict) -> bool {
    let is_failed = |topic: &String| {
        let mut findings = verdict.findings.iter();
        findings.any(|other| other.is(Code::PartitionFailed) && other.topics.contains(topic))
    };
    finding.is(Code::FirstCopy) && finding.topics.iter().all(is_failed)
}
