//! Narrows a readiness report to the topics that a command selects, and derives from it whether a
//! switch of those topics may proceed. It sends no requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::reasons::Code;

use crate::move_notes::rescue_topics_note;
use crate::verdict::{Finding, Report, Severity};

impl Report {
    fn switch_runs(&self, mirror: &str) -> bool {
        let mut verdicts = self.mirrors.iter();
        verdicts.any(|verdict| verdict.mirror == mirror && verdict.has(Code::SwitchRuns))
    }

    /// Returns the findings about the selected topics, for a command on `mirror`. The findings of
    /// the mirror in the opposite direction are downgraded so that they do not block, unless they
    /// concern both mirrors, as when a topic has no active cluster. While a switch is running, all
    /// findings are downgraded.
    pub fn into_findings(self, mirror: &str, is_selected: impl Fn(&str) -> bool) -> Vec<Finding> {
        let mut selected = Vec::new();
        let is_switch_running = self.switch_runs(mirror);

        for verdict in self.mirrors {
            for mut finding in verdict.findings {
                if finding.is(Code::SwitchRuns) {
                    continue;
                }

                let is_own = verdict.mirror == mirror || finding.rules().concerns_both_mirrors;
                finding.severity = if is_switch_running || !is_own {
                    finding.severity.max(Severity::ActionNeeded)
                } else {
                    finding.severity_for_switch()
                };

                if finding.topics.is_empty()
                    || finding.topics.iter().any(|topic| is_selected(topic))
                {
                    selected.push(finding);
                }
            }
        }
        selected
    }
}

/// Whether one switch may proceed, and what it would do. The running process enforces this, and the
/// `switch` command shows it.
#[derive(Debug, Default)]
pub struct SwitchVerdict {
    pub findings: Vec<Finding>,
    /// The topics that the switch must move.
    pub due: BTreeSet<Arc<str>>,
    /// The number of topics that the switch leaves on the source.
    pub staying: usize,
    /// False if an earlier switch may already have moved the clients.
    pub is_source_active: bool,
    /// A switch started by an earlier command is still running.
    pub switch_runs: bool,

    /// Consumer groups have kept consuming selected topics on the source since those topics moved,
    /// so the switch has newer offsets to sync.
    pub carries_offsets: bool,
}

impl SwitchVerdict {
    pub fn of(report: Report, mirror: &str, is_selected: impl Fn(&str) -> bool) -> Self {
        let own = report
            .mirrors
            .iter()
            .find(|verdict| verdict.mirror == mirror)
            .filter(|verdict| verdict.destination.answers == Some(true));
        let topics = own.iter().flat_map(|verdict| &verdict.topics);
        let due: BTreeSet<_> = topics
            .filter(|topic| is_selected(topic))
            .map(|topic| topic.as_str().into())
            .collect();
        let staying = own.map_or(0, |verdict| verdict.topics.len().saturating_sub(due.len()));
        let is_source_active =
            !due.is_empty() && own.is_some_and(|verdict| verdict.source.active_topics > 0);

        let rescue_topics = own.and_then(rescue_topics_note).filter(|_| !due.is_empty());
        let switch_runs = report.switch_runs(mirror);
        let mut findings = report.into_findings(mirror, is_selected);
        findings.extend(rescue_topics);
        let carries_offsets = findings
            .iter()
            .any(|finding| finding.is(Code::OffsetsLeftBehind));
        findings.retain(|finding| !finding.is(Code::OffsetsLeftBehind));

        // A switch waits until all records are mirrored, so afterward no synced consumer offset can
        // be ahead of the mirrored records.
        findings.retain(|finding| !finding.is(Code::CommitsAhead));

        // The findings about unsynced ACL changes and about topics that are no longer mirrored do
        // not concern a switch, and `status` lists them.
        findings
            .retain(|finding| !finding.is(Code::AclsKept) && !finding.is(Code::NoLongerMirrored));

        // The switch retries these failed steps itself, and the operator may have fixed the cause
        // since the last attempt. So they make it wait instead of blocking it.
        for finding in findings
            .iter_mut()
            .filter(|finding| finding.is_retried_by_switch)
        {
            finding.severity = finding.severity.max(Severity::Wait);
        }

        // With no topics left to move, the command is being repeated and must be able to report
        // that its switch is done. So a broken connection does not block it.
        if due.is_empty() {
            for finding in &mut findings {
                if finding.is(Code::PathBroken) {
                    finding.severity = Severity::ActionNeeded;
                }
            }
        }

        Self {
            findings,
            due,
            staying,
            is_source_active,
            switch_runs,
            carries_offsets,
        }
    }

    /// Applies `--ignore-rights`: missing permissions become warnings.
    pub fn ignore_rights(&mut self) {
        for finding in &mut self.findings {
            if finding.is(Code::RightsMissing) || finding.is(Code::AccessRevoked) {
                finding.severity = finding.severity.max(Severity::ActionNeeded);
            }
        }
    }
}
