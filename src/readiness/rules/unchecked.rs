//! A readiness rule must never pass just because a fact could not be read. Rules return such a
//! failure with `?`, and `Unchecked` collects the failures and turns them into `not-checked`
//! findings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Unread;

use crate::verdict::{Finding, Severity};

/// What a rule looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Check {
    /// The severity of the finding if the rule cannot be checked. It is `Wait` for a rule that can
    /// block a switch, and otherwise the severity of the rule's own finding.
    pub(crate) severity: Severity,
    /// Completes the sentence "truemirror could not check ...".
    pub(crate) subject: &'static str,
}

#[derive(Default)]
pub(crate) struct Unchecked {
    /// The first cause for each check and topic. `None` stands for the whole mirror.
    causes: BTreeMap<Check, BTreeMap<Option<Arc<str>>, Unread>>,
}

impl Unchecked {
    /// Returns the result of a rule. If the rule needed a fact that could not be read, remembers
    /// the cause and returns `None`.
    pub(crate) fn known<T>(&mut self, check: Check, result: Result<T, Unread>) -> Option<T> {
        result.map_err(|cause| self.add(check, None, cause)).ok()
    }

    /// Like `known`, for a rule about one topic.
    pub(crate) fn known_of<T>(
        &mut self,
        check: Check,
        topic: &Arc<str>,
        result: Result<T, Unread>,
    ) -> Option<T> {
        result
            .map_err(|cause| self.add(check, Some(topic), cause))
            .ok()
    }

    /// Applies a rule to each topic, so that one unknown topic hides nothing about the others.
    pub(crate) fn each<'t, T>(
        &mut self,
        check: Check,
        topics: impl IntoIterator<Item = &'t Arc<str>>,
        rule: impl Fn(&Arc<str>) -> Result<Option<T>, Unread>,
    ) -> BTreeMap<Arc<str>, T> {
        let results = topics.into_iter().filter_map(|topic| {
            let found = self.known_of(check, topic, rule(topic)).flatten()?;
            Some((Arc::clone(topic), found))
        });
        results.collect()
    }

    pub(crate) fn add(&mut self, mut check: Check, topic: Option<&Arc<str>>, cause: Unread) {
        match cause {
            // Nothing to report: either this readiness check is not thorough enough to read the
            // fact, or another finding says that its cluster is unreachable.
            Unread::NotAsked => return,
            // A denied request will not resolve itself by waiting.
            Unread::Blocked(_) if check.severity == Severity::Wait => {
                check.severity = Severity::Blocker
            }
            Unread::Blocked(_) | Unread::Unreachable(_) | Unread::Incomplete(_) => {}
        }

        self.causes
            .entry(check)
            .or_default()
            .entry(topic.cloned())
            .or_insert(cause);
    }

    /// Returns one finding for each check that failed. It leaves out the topics whose partitions
    /// one of the `known` findings already reports as unavailable.
    pub(crate) fn into_findings(self, known: &[Finding]) -> Vec<Finding> {
        let unavailable = known.iter().filter(|finding| finding.is(Code::NoLeader));
        let unavailable: BTreeSet<&str> = unavailable
            .flat_map(|finding| &finding.topics)
            .map(String::as_str)
            .collect();

        let findings = self.causes.into_iter().filter_map(|(check, mut causes)| {
            causes.retain(|topic, _| {
                topic
                    .as_deref()
                    .is_none_or(|topic| !unavailable.contains(topic))
            });

            let text = format!(
                "truemirror could not check {}\n{}",
                check.subject,
                causes.values().next()?
            );
            let remedy =
                "run the command again. If this persists, find the cause with: truemirror check";
            let topics: Option<Vec<_>> = causes.into_keys().collect();
            Some(
                Finding::new(check.severity, Code::NotChecked, text, remedy)
                    .about(topics.unwrap_or_default()),
            )
        });
        findings.collect()
    }
}
