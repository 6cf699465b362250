//! The rows of offsets without records that take `run` a notable time. Must not estimate:
//! `survey::cost` does.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::rows::{Action, Row};
use crate::survey::MirrorClusters;
use crate::survey::cost::estimate;
use crate::survey::topics::{MirrorTopics, to_be_copied};

const WHAT: &str = "fill";

/// `deleted` has the topics that `run` deletes and copies again. Only a refusal counts in the
/// summary of the plan: a fill is part of the copy.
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
        rows.push(clusters.note(WHAT, Action::Continue, error.to_string()));
    }
    rows
}
