//! The part of `truemirror check` that reports the time and disk space needed to fill lead-ins,
//! gaps and holes.
//!
//! A lead-in above `prefix_limit` fails the check. `survey::cost` computes the estimates.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::report::CheckReport;
use super::report::CheckResult::Warn;
use crate::survey::MirrorClusters;
use crate::survey::cost::estimate;
use crate::survey::topics::{MirrorTopics, to_be_copied};

/// `deleted` holds the topics that `run` would delete and mirror again.
pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    deleted: &BTreeSet<Arc<str>>,
    report: &mut CheckReport,
) {
    let costs = estimate(clusters, &to_be_copied(planned), deleted).await;
    if let Some(error) = costs.unreadable {
        report.add("prefix", Warn, error);
    }

    for cost in &costs.topics {
        let check = if cost.has_lead_in_or_gap {
            "prefix"
        } else if cost.is_notable() {
            "holes"
        } else {
            continue;
        };
        let found = format!("{}: {}", cost.topic, cost.found);
        match &cost.refusal {
            Some(remedy) => {
                report.fail(check, found, remedy).about(&cost.topic);
            }
            None => report.ok(check, found),
        }
    }

    if let Some(total) = costs.total {
        match total.faster {
            Some(advice) => {
                report.warn("fill", total.found, advice);
            }
            None => report.ok("fill", total.found),
        }
    }
}
