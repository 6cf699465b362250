//! The part of `truemirror plan` that lists topics where it would take notable time to fill the
//! offsets that have no record. `survey::cost` computes the estimates.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::rows::{Action, Row};
use crate::survey::MirrorClusters;
use crate::survey::cost::estimate;
use crate::survey::topics::{MirrorTopics, to_be_copied};

const WHAT: &str = "fill";

/// Returns a row for each such topic. `deleted` holds the topics that `run` would delete and mirror
/// again. Only a fill that `run` would reject counts in the plan's summary, because filling is a
/// normal part of mirroring.
pub(super) async fn rows(
    clusters: &MirrorClusters<'_>,
    topics: &MirrorTopics,
    deleted: &BTreeSet<Arc<str>>,
) -> Vec<Row> {
    let costs = estimate(clusters, &to_be_copied(topics), deleted).await;

    let mut rows = Vec::new();
    for cost in costs.topics.iter().filter(|cost| cost.is_notable()) {
        let (action, remark) = match &cost.refusal {
            Some(remedy) => (Action::Refused, format!("{}; {remedy}", cost.found)),
            None => (Action::Continue, cost.found.clone()),
        };
        rows.push(clusters.row(WHAT, &*cost.topic, action).remark(remark));
    }

    if let Some(total) = costs.total {
        let remark = match total.faster {
            Some(advice) => format!("{}; {advice}", total.found),
            None => total.found,
        };
        rows.push(clusters.note(WHAT, Action::Continue, remark));
    }

    if let Some(error) = costs.unreadable {
        rows.push(clusters.note(WHAT, Action::Continue, error.in_one_line()));
    }
    rows
}
