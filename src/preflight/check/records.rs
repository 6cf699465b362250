//! The part of `truemirror check` that verifies that the destination can accept every record of the
//! topics. truemirror must be allowed to write control records (transaction markers), with which it
//! fills offsets that have no record, and the largest batches must fit.
//!
//! The source's records are read only if the destination has such a restriction. Nothing is
//! written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_config::Config;
use truemirror_domain::side::Side;
use truemirror_kafka::admin::markers::{MarkerAccess, marker_access};
use truemirror_kafka::admin::permissions::{accepts_markers_with_alter, operation_names};
use truemirror_readiness::Finding;

use super::configs::BatchLimits;
use super::grants::{Resource, When, required};
use super::report::CheckResult::Warn;
use super::report::{CheckReport, some};
use crate::survey::searches::{Search, search};
use crate::survey::topics::{MirrorTopics, to_be_copied};
use crate::survey::{Connected, MirrorClusters, unread};

const MARKERS: &str = "right to write markers";
const CONTROL_RECORDS: &str = "control records";
const BATCH_SIZE: &str = "batch size";

const AFTER_INITIAL_SYNC: &str = "check again after the initial sync, which reads all records";

/// What happens without the permission to write control records.
const WITHOUT: &str = "a partition becomes FAILED at its first transaction, compacted offset or \
                       gap, and a failover that must fence late appends waits for \
                       group.session_timeout instead and logs fenced=false";

/// Checks the permission to write control records, which fill offsets without records and serve as
/// epoch barriers when mirroring stops.
pub(super) async fn markers(config: &Config, destination: &Connected, report: &mut CheckReport) {
    match access(config, destination).await {
        Ok(MarkerAccess::Allowed) => {
            report.ok(MARKERS, "truemirror can write control records");
        }
        Ok(MarkerAccess::Denied) => {
            let found = format!("truemirror is not authorized to write control records: {WITHOUT}");
            report.add(MARKERS, Warn, denied(destination, found));
        }
        // The row about the API versions reports this.
        Ok(MarkerAccess::Unsupported) => {}
        Err(Finding { text, .. }) => {
            let found = format!("cannot verify the permission to write control records: {text}");
            report.warn(MARKERS, found, "check again");
        }
    }
}

async fn access(config: &Config, destination: &Connected) -> Result<MarkerAccess, Finding> {
    let connection = destination.any().await?;
    let topic = config.state.topic.as_str().into();
    let access = marker_access(&connection, &topic, destination.time_limit).await;
    access.map_err(|error| unread(&error))
}

fn denied(destination: &Connected, text: String) -> Finding {
    let mut brokers = destination.brokers.iter();
    let when = if brokers.all(|(_, connection)| accepts_markers_with_alter(connection)) {
        When::Markers
    } else {
        When::OldMarkers
    };
    let operations = required(when, Resource::Cluster, Side::Destination);
    destination.denied(text, &operation_names(&operations), &["--cluster"])
}

/// Searches the source for records that the destination could not accept. `deleted` holds the
/// topics that `run` would delete and mirror again.
pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    batch_limits: &BatchLimits,
    deleted: &BTreeSet<Arc<str>>,
    report: &mut CheckReport,
) {
    check_holes(clusters, planned, deleted, report).await;
    if !batch_limits.is_empty() {
        check_batches(clusters, batch_limits, deleted, report).await;
    }
}

async fn check_holes(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    deleted: &BTreeSet<Arc<str>>,
    report: &mut CheckReport,
) {
    let destination = clusters.destination;

    // Only the text of the grant is used, without its `grantee`. Otherwise the default output would
    // merge this row into the general entry on missing permissions, and hide these topics.
    let allow = match access(clusters.config, destination).await {
        Ok(MarkerAccess::Allowed) | Err(_) => return,
        Ok(MarkerAccess::Denied) => format!("{}; or ", denied(destination, String::new()).remedy),
        Ok(MarkerAccess::Unsupported) => String::new(),
    };

    let topics = to_be_copied(planned).into_iter();
    let searches: BTreeMap<_, _> = topics.map(|topic| (topic, Search::Hole)).collect();
    let results = search(clusters, &searches, deleted).await;

    if !results.with_hit.is_empty() {
        let found = format!(
            "truemirror cannot write control records on {}, so it cannot mirror these topics with \
             transactions, compacted offsets or gaps: {}",
            destination.name(),
            all(&results.with_hit)
        );
        let remedy = format!(
            "{allow}{}, and move them with a tool that translates offsets",
            clusters.mirror.topics.exclusion(&results.with_hit)
        );
        report.fail(CONTROL_RECORDS, found, remedy);
    }
    if !results.unfinished.is_empty() {
        let found = format!(
            "check did not read all records of {}, so they may need control records too",
            some(&Vec::from_iter(&results.unfinished))
        );
        report.warn(CONTROL_RECORDS, found, AFTER_INITIAL_SYNC);
    }
}

async fn check_batches(
    clusters: &MirrorClusters<'_>,
    limits: &BatchLimits,
    deleted: &BTreeSet<Arc<str>>,
    report: &mut CheckReport,
) {
    let searches = limits.iter().map(|(topic, limit)| {
        let bytes = usize::try_from(*limit).unwrap_or(0);
        (Arc::clone(topic), Search::BatchAbove { bytes })
    });
    let results = search(clusters, &searches.collect(), deleted).await;

    if !results.with_hit.is_empty() {
        let found = format!(
            "these topics have a batch above the largest max.message.bytes that {} accepts, so \
             they cannot be mirrored: {}",
            clusters.destination.name(),
            all(&results.with_hit)
        );
        let remedy = format!(
            "ask the cluster's operator for a higher limit, or {}",
            clusters.mirror.topics.exclusion(&results.with_hit)
        );
        report.fail(BATCH_SIZE, found, remedy);
    }
    if !results.unfinished.is_empty() {
        let found = format!(
            "check did not read all records of {}, so they may have a batch that is too large",
            some(&Vec::from_iter(&results.unfinished))
        );
        report.warn(BATCH_SIZE, found, AFTER_INITIAL_SYNC);
    }
}

fn all(topics: &BTreeSet<Arc<str>>) -> String {
    Vec::from_iter(topics.iter().map(|topic| &**topic)).join(", ")
}
