//! The verdicts on readiness in a running process: on request, and regularly for the log and the
//! metrics. Must not judge: `readiness` does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use prometheus::core::Number;
use tracing::warn;
use truemirror_domain::address::Address;
use truemirror_domain::assign::offers::Paths;
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::status::JobName;
use truemirror_kafka::cluster::Topics;
use truemirror_kafka::membership::Identity;
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::topic_ends;
use truemirror_metrics::Metrics;
use truemirror_readiness::{Depth, Finding, Report, Severity, Verdict};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_wire::mirror_rpc::DescribeReadinessRequest;

use crate::view::{MirrorView, View};

/// The pause between two regular inspections. With a session timeout of 10 s, the log names a dead
/// process of the other site within a minute.
const INTERVAL: Duration = Duration::from_secs(30);
const LONGEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit of an urgent request, if the source has already been silent for this long. Also
/// the time that this process has before it asks the others.
const SHORT_TIMEOUT: Duration = Duration::from_millis(700);

fn silent_clusters(verdicts: &[Verdict]) -> usize {
    verdicts
        .iter()
        .flat_map(|verdict| [&verdict.source, &verdict.destination])
        .filter(|cluster| cluster.answers == Some(false))
        .count()
}

impl View {
    /// Asks another process for its report. That process does not ask further ones.
    pub(crate) async fn ask(
        &self,
        address: &Address,
        request: &DescribeReadinessRequest,
    ) -> Option<Report> {
        let request = DescribeReadinessRequest {
            is_forwarded: true,
            ..request.clone()
        };
        let limit = timeout_of(&request) + SHORT_TIMEOUT;

        // A missed deadline of the call would close the connection for other requests.
        let call = self
            .inspections
            .call(address, &request, 3 * LONGEST_TIMEOUT);
        let response = tokio::time::timeout(limit, call).await.ok()?.ok()?;
        serde_json::from_slice(&response.report).ok()
    }

    /// A cluster counts as silent only if no process reaches it.
    #[truemirror_host::boxed]
    pub(crate) async fn report(&self, request: DescribeReadinessRequest) -> Report {
        let is_loading = !self.states.model().is_loaded();
        let mirrors = self.mirrors();
        let mut inspections = Vec::new();
        for mirror in mirrors.iter() {
            if self.is_requested(&mirror.configured.name, &request.mirror_names) {
                inspections.push(self.inspect(mirror, &request));
            }
        }

        let names = mirrors
            .iter()
            .map(|mirror| mirror.configured.name.to_string());
        Report {
            mirrors: join_all(inspections).await.concat(),
            coordinates: names.filter(|name| self.states.coordinates(name)).collect(),
            is_impaired: self.is_impaired(),
            is_loading,
            peers: self
                .others()
                .iter()
                .map(|member| member.advertised.to_string())
                .collect(),
        }
    }

    /// True if this process has no lease, lacks the states, or has a broken path.
    fn is_impaired(&self) -> bool {
        !self.group.lease().may_decide()
            || !self.states.model().is_loaded()
            || *self.group.paths().borrow() != Paths::default()
    }

    /// A request can name a mirror also by the name of its pair. No name means all mirrors.
    fn is_requested(&self, mirror: &Arc<str>, requested: &[Arc<str>]) -> bool {
        let has_pair = || {
            let pairing = self.states.pairing(mirror);
            pairing.is_some_and(|pairing| requested.contains(&pairing.names.pair))
        };
        requested.is_empty() || requested.contains(mirror) || has_pair()
    }

    /// The verdicts of this process. If a cluster is silent here, those of a process that reaches
    /// both clusters.
    async fn inspect(
        &self,
        mirror: &MirrorView,
        request: &DescribeReadinessRequest,
    ) -> Vec<Verdict> {
        let depth = Depth::of(request);
        let since_last_answer = mirror.source_contact.view().since_last_answer;
        let is_silent = since_last_answer.is_none_or(|since| since > SHORT_TIMEOUT);
        let limit = if request.is_urgent && is_silent {
            SHORT_TIMEOUT
        } else {
            timeout_of(request)
        };
        let others = if request.is_forwarded || request.is_urgent {
            Vec::new()
        } else {
            self.others()
        };

        // `Err` is no failure: it ends the join without waiting for the other processes.
        let here = async {
            let verdicts = self.inspect_here(mirror, depth, limit).await;
            if others.is_empty() || silent_clusters(&verdicts) == 0 {
                Err(verdicts)
            } else {
                Ok(verdicts)
            }
        };
        let elsewhere = async {
            let name = &mirror.configured.name;
            Ok(self.inspect_elsewhere(&others, name, depth, limit).await)
        };
        let mut verdicts = match tokio::try_join!(here, elsewhere) {
            Ok((_, Some(report))) => report.mirrors,
            Ok((verdicts, None)) | Err(verdicts) => verdicts,
        };

        if let Some(own) = verdicts.first_mut() {
            if let Some(age) = mirror.jobs.commit_age() {
                own.commit_age_seconds = Some(age.as_secs_f64());
            }
            if depth >= Depth::Findings {
                own.findings.extend(failed_jobs(mirror));
            }
        }
        verdicts
    }

    async fn inspect_here(
        &self,
        mirror: &MirrorView,
        depth: Depth,
        limit: Duration,
    ) -> Vec<Verdict> {
        let observations = if depth == Depth::Lag {
            mirror.owners.observe().await
        } else {
            Observations::new()
        };
        mirror.inspector.inspect(depth, limit, &observations).await
    }

    /// The report of the first of `others` that reaches both clusters of the mirror.
    async fn inspect_elsewhere(
        &self,
        others: &[Identity],
        mirror: &str,
        depth: Depth,
        limit: Duration,
    ) -> Option<Report> {
        let reaches_clusters =
            |report: &Report| !report.mirrors.is_empty() && silent_clusters(&report.mirrors) == 0;

        // The delay spares the other processes: `inspect` drops this future as soon as both
        // clusters have answered here.
        tokio::time::sleep(SHORT_TIMEOUT).await;

        let request = Depth::Contact.request(Some(mirror), limit / 2);
        let mut calls = Vec::new();
        for other in others {
            calls.push(self.ask(&other.advertised, &request));
        }
        let reports = join_all(calls).await;
        let (healthy, _) = others
            .iter()
            .zip(reports)
            .find(|(_, report)| report.as_ref().is_some_and(reaches_clusters))?;

        let request = depth.request(Some(mirror), limit);
        self.ask(&healthy.advertised, &request)
            .await
            .filter(reaches_clusters)
    }

    /// Logs new findings of the mirrors that this process coordinates, and shows findings and
    /// losses in the metrics. Runs until it is dropped.
    pub(crate) async fn watch_verdicts(self, metrics: Metrics) {
        let mut logged = BTreeSet::new();
        loop {
            tokio::time::sleep(INTERVAL).await;

            let mirrors = self.mirrors();
            let mut verdicts = Vec::new();
            for mirror in mirrors.iter() {
                let name = &mirror.configured.name;
                if self.states.coordinates(name) && self.states.model().is_loaded() {
                    let removal = remove_old_notes(&mirror.lister.context);
                    tokio::time::timeout(LONGEST_TIMEOUT, removal).await.ok();

                    let request = Depth::Lag.request(Some(name), LONGEST_TIMEOUT);
                    verdicts.extend(self.report(request).await.mirrors);
                }
            }

            count_findings(&verdicts, &metrics);
            show_losses(&verdicts, &metrics);
            logged = log_new_findings(&verdicts, &logged);
        }
    }
}

fn failed_jobs(mirror: &MirrorView) -> Vec<Finding> {
    const REMEDY: &str = "follow the reason; truemirror retries";

    let mut findings = Vec::new();
    for job in mirror.jobs.view() {
        if let Some(error) = job.last_error {
            let (subject, done) = job.job.words();
            let text = format!("{subject} are not {done}: {error}");
            findings.push(Finding {
                is_retried_by_switch: job.job == JobName::Groups,
                ..Finding::new(Severity::Task, Code::SyncFailed, text, REMEDY)
            });
        }
    }
    findings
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

        // An unknown upper bound lies above every threshold of an alert.
        for (gauge, bound) in gauges.into_iter().zip(bounds) {
            let value = bound.unwrap_or(f64::INFINITY);
            gauge.with_label_values(&labels).set(value);
        }
    }
}

/// Logs the findings whose texts are not in `logged`. Returns the texts of all that are in the log
/// and still hold.
fn log_new_findings(verdicts: &[Verdict], logged: &BTreeSet<String>) -> BTreeSet<String> {
    let mut current = BTreeSet::new();
    for verdict in verdicts {
        let mirror = &verdict.mirror;
        for finding in &verdict.findings {
            // Such a finding only repeats that the source is unreachable, which the log has already.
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

fn timeout_of(request: &DescribeReadinessRequest) -> Duration {
    Duration::from_millis(request.patience_ms.unsigned_abs().into()).min(LONGEST_TIMEOUT)
}

/// Removes the notes that are of no more use: the first ends of a source that its copy has reached,
/// and the acknowledgements of deleted rescue topics.
async fn remove_old_notes(context: &MirrorContext) -> Option<()> {
    let MirrorContext {
        mirror,
        states,
        destination,
        ..
    } = context;

    let mut first_ends = states.model().first_ends(mirror);
    let mut acknowledged = states.model().noted_topics(NoteKind::Acknowledged, mirror);
    let is_held = |name: &Arc<str>| {
        states
            .model()
            .topic(mirror, name)
            .is_some_and(|record| record.is_held())
    };
    first_ends.retain(|name, _| is_held(name));

    let names: Vec<_> = first_ends.keys().chain(&acknowledged).cloned().collect();
    if names.is_empty() {
        return None;
    }
    let metadata = destination
        .refresh(Topics::Named(names.clone()))
        .await
        .ok()?;
    let ends = topic_ends(destination, &metadata, &names, OffsetKind::HighWatermark).await;

    // The topic may have been stopped during the requests. Then the records of clients would count
    // as copies.
    first_ends.retain(|name, first_ends| {
        let Some(ends) = ends.get(name) else {
            return false;
        };
        let is_reached = |(partition, first_end)| ends.get(partition) >= Some(first_end);
        is_held(name) && first_ends.iter().all(is_reached)
    });
    acknowledged.retain(|name| metadata.id_of(name).is_none());

    for (kind, topics) in [
        (NoteKind::FirstEnds, first_ends.into_keys().collect()),
        (NoteKind::Acknowledged, Vec::from_iter(acknowledged)),
    ] {
        states.remove_notes(mirror, topics, kind).await.ok()?;
    }
    Some(())
}
