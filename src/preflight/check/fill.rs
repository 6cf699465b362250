//! The part of `truemirror check` that reports the time and disk space needed to fill lead-ins,
//! gaps and holes.
//!
//! A lead-in above `prefix_limit` fails the check. `survey::cost` computes the estimates.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::cause::RowCause;
use super::report::CheckReport;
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
    let label = clusters.mirror.name.as_str();
    let costs = estimate(clusters, &to_be_copied(planned), deleted).await;
    if let Some(error) = costs.unreadable {
        report.warn("prefix", label, error.found, error.remedy);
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
                let cause = RowCause::PrefixLimit {
                    remedy: remedy.clone(),
                };
                let found = cause.at_topic(&cost.topic, found);
                report.fail(check, label, found, remedy);
            }
            None => report.ok(check, label, found),
        }
    }

    if let Some(total) = costs.total {
        match total.faster {
            Some(advice) => report.warn("fill", label, total.found, advice),
            None => report.ok("fill", label, total.found),
        }
    }
}
