//! Periodically checks the failover readiness of the mirrors whose state this process writes, and
//! publishes each verdict to the log and the metrics. `readiness` computes it.
//!
//! Differences between the clusters that persist are saved as a note, which both sites can read.
//! Obsolete notes are removed here too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use prometheus::core::Number;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;
use truemirror_domain::comparison::ClusterComparison;
use truemirror_domain::comparison::clock::{ComparisonTime, DifferenceClock};
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_kafka::cluster::Topics;
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::topic_ends;
use truemirror_metrics::Metrics;
use truemirror_readiness::{Depth, Finding, Severity, Verdict};
use truemirror_sync::jobs::context::MirrorContext;

use crate::other_reports::LONGEST_TIMEOUT;
use crate::verdicts::Occasion;
use crate::view::{MirrorView, View};

/// The interval between two periodic checks. With a session timeout of 10 s, a dead process at the
/// other site is logged within a minute.
const INTERVAL: Duration = Duration::from_secs(30);

/// The minimum interval between two checks. It applies after the status of a background job or the
/// note about differences has changed.
const SPACING: Duration = Duration::from_secs(2);

/// Runs until it is dropped.
pub(crate) async fn watch_verdicts(view: View, metrics: Metrics) {
    let started_at = Instant::now();
    let mut clocks = BTreeMap::<Arc<str>, DifferenceClock>::new();
    let mut logged = BTreeSet::new();
    let mut pause = INTERVAL;
    loop {
        timeout(pause, until_job_status_changes(&view)).await.ok();
        pause = INTERVAL;

        let is_watched =
            |name: &str| view.states.coordinates(name) && view.states.model().is_loaded();
        clocks.retain(|name, _| is_watched(name));

        let mut looks = Vec::new();
        for mirror in view.mirrors().iter() {
            let name = &mirror.configured.name;
            if !is_watched(name) {
                continue;
            }
            view.states.model().give_way_to_move(name).await;
            timeout(LONGEST_TIMEOUT, remove_old_notes(&mirror.context))
                .await
                .ok();

            timeout(LONGEST_TIMEOUT, end_acceptance_of_unread_ends(mirror))
                .await
                .ok();

            let request = Depth::Lag.request(Some(name), LONGEST_TIMEOUT);
            let of_mirror = Box::pin(view.inspect(mirror, &request, Occasion::PeriodicCheck)).await;
            if let Some(comparison) = of_mirror.first().and_then(|own| own.comparison.as_ref()) {
                let clock = clocks.entry(Arc::clone(name)).or_default();
                if note_differences(mirror, comparison, clock, started_at.elapsed()).await {
                    pause = SPACING;
                }
            }
            looks.push((mirror.context.stop.clone(), of_mirror));
        }

        // A reload may have removed a mirror during the check. Its metrics must not reappear.
        looks.retain(|(stop, _)| !stop.is_cancelled());
        let verdicts: Vec<_> = looks.into_iter().flat_map(|(_, found)| found).collect();

        count_findings(&verdicts, &metrics);
        show_losses(&verdicts, &metrics);
        logged = log_new_findings(&verdicts, &logged);
    }
}

async fn until_job_status_changes(view: &View) {
    loop {
        sleep(SPACING).await;
        if view
            .mirrors()
            .iter()
            .any(|mirror| mirror.context.jobs.take_readiness_change())
        {
            return;
        }
    }
}

/// Saves the lasting differences between the clusters as a note, and returns true if the note
/// changed. A failed write is retried by the next check.
async fn note_differences(
    mirror: &MirrorView,
    comparison: &ClusterComparison,
    clock: &mut DifferenceClock,
    elapsed: Duration,
) -> bool {
    let context = &mirror.context;
    let noted = context.states.model().differences(&context.mirror);
    let now = ComparisonTime {
        elapsed,
        wall_ms: (context.wall_clock_ms)(),
    };

    let due = clock.look(comparison, &noted, now, mirror.inspector.grace_period());
    if due == noted {
        return false;
    }
    let writing = context.states.decide(&context.mirror, |draft, mirror| {
        draft.note_differences(mirror, due);
    });
    matches!(timeout(LONGEST_TIMEOUT, writing).await, Ok(Ok(())))
}

fn count_findings(verdicts: &[Verdict], metrics: &Metrics) {
    metrics.findings.reset();
    for verdict in verdicts {
        for finding in &verdict.findings {
            let labels: [&str; 5] = [
                &verdict.mirror,
                &verdict.source.name,
                &verdict.destination.name,
                finding.severity.name(),
                &finding.code,
            ];
            metrics.findings.with_label_values(&labels).inc();
        }
    }
}

fn show_losses(verdicts: &[Verdict], metrics: &Metrics) {
    let gauges = [
        &metrics.loss_min_records,
        &metrics.loss_max_records,
        &metrics.loss_max_seconds,
    ];
    for gauge in gauges {
        gauge.reset();
    }

    for verdict in verdicts.iter().filter(|verdict| verdict.leads()) {
        let Some(loss) = &verdict.loss else { continue };
        let labels: [&str; 3] = [
            &verdict.mirror,
            &verdict.source.name,
            &verdict.destination.name,
        ];
        let bounds = [
            Some(loss.least_records.into_f64()),
            loss.most_records.map(Number::into_f64),
            loss.most_seconds,
        ];

        // An unknown upper bound must exceed every alert threshold.
        for (gauge, bound) in gauges.into_iter().zip(bounds) {
            let value = bound.unwrap_or(f64::INFINITY);
            gauge.with_label_values(&labels).set(value);
        }
    }
}

/// Logs the findings whose texts are not in `logged`. Returns the texts of all logged findings that
/// still apply.
fn log_new_findings(verdicts: &[Verdict], logged: &BTreeSet<String>) -> BTreeSet<String> {
    let mut current = BTreeSet::new();
    for verdict in verdicts {
        let mirror = &verdict.mirror;
        for finding in &verdict.findings {
            // A topic that appears hidden, with the severity `Wait`, only means that the source is
            // unreachable. That has already been logged.
            let awaits_source = finding.is(Code::TopicHidden) && finding.severity == Severity::Wait;
            if awaits_source || !finding.rules().is_logged {
                continue;
            }

            let Finding { code, text, .. } = finding;
            let is_first_of_its_text = current.insert(text.clone());
            if is_first_of_its_text && !logged.contains(text) {
                warn!(mirror, code, "{}", finding.in_one_line());
            }
        }
    }
    current
}

/// An operator can allow `truemirror finish` to end a migration although the old cluster's end
/// offsets cannot be read. This withdraws that consent for the topics whose end offsets are
/// readable again, because it covers one outage and not a later one.
async fn end_acceptance_of_unread_ends(view: &MirrorView) -> Option<()> {
    let MirrorContext { mirror, states, .. } = &view.context;
    let mut readable = states
        .model()
        .noted_topics(NoteKind::UnreadEndsAccepted, mirror);
    if readable.is_empty() || !view.context.source_contact.view().reachable {
        return None;
    }

    for topic in view.inspector.unread_for_finish(readable.clone()).await {
        readable.remove(&topic);
    }
    states
        .remove_notes(
            mirror,
            Vec::from_iter(readable),
            NoteKind::UnreadEndsAccepted,
        )
        .await
        .ok()
}

/// Removes two kinds of obsolete notes. One stores the end offsets that the source had when
/// mirroring began, and is obsolete once the copy has reached them. The other is about a rescue
/// topic, and is obsolete once that topic has been deleted.
async fn remove_old_notes(context: &MirrorContext) -> Option<()> {
    let MirrorContext {
        mirror,
        states,
        destination,
        ..
    } = context;

    let mut first_ends = states.model().first_ends(mirror);
    let mut acknowledged = states.model().noted_topics(NoteKind::Acknowledged, mirror);
    let mut with_offsets = states
        .model()
        .noted_topics(NoteKind::FailoverOffsets, mirror);
    let is_held = |name: &Arc<str>| {
        states
            .model()
            .topic(mirror, name)
            .is_some_and(|record| record.is_held())
    };
    first_ends.retain(|name, _| is_held(name));

    let rescue_topics = acknowledged.union(&with_offsets);
    let names: Vec<_> = first_ends.keys().chain(rescue_topics).cloned().collect();
    if names.is_empty() {
        return None;
    }
    let metadata = destination
        .refresh(Topics::Named(names.clone()))
        .await
        .ok()?;
    let ends = topic_ends(destination, &metadata, &names, OffsetKind::HighWatermark).await;

    // Mirroring of the topic may have been stopped during the requests above, which makes it
    // writable. Records from producers would then be mistaken for mirrored ones, so `is_held`
    // checks again that the topic is still mirrored.
    first_ends.retain(|name, first_ends| {
        let Some(ends) = ends.get(name) else {
            return false;
        };
        let is_reached = |(partition, first_end)| ends.get(partition) >= Some(first_end);
        is_held(name) && first_ends.iter().all(is_reached)
    });
    let is_deleted = |name: &Arc<str>| metadata.id_of(name).is_none();
    acknowledged.retain(is_deleted);
    with_offsets.retain(is_deleted);

    for (kind, topics) in [
        (NoteKind::FirstEnds, first_ends.into_keys().collect()),
        (NoteKind::Acknowledged, Vec::from_iter(acknowledged)),
        (NoteKind::FailoverOffsets, Vec::from_iter(with_offsets)),
    ] {
        states.remove_notes(mirror, topics, kind).await.ok()?;
    }
    Some(())
}
