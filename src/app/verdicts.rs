//! The verdicts on readiness in a running process: on request, and regularly for the log and a
//! metric. Must not judge: `readiness` does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tracing::warn;
use truemirror_domain::address::Address;
use truemirror_domain::assign::offers::Paths;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_kafka::cluster::Topics;
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::topic_ends;
use truemirror_metrics::Metrics;
use truemirror_readiness::{Depth, Finding, Report, Severity, Verdict};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_wire::mirror_rpc::DescribeReadinessRequest;

use crate::view::{MirrorView, View};

/// With a session of 10 s, a dead partner is named within a minute.
const INTERVAL: Duration = Duration::from_secs(30);
const LONGEST_PATIENCE: Duration = Duration::from_secs(10);
/// A failover gives so much time to a source that has not answered for as long.
const SHORT_PATIENCE: Duration = Duration::from_millis(700);

fn silent_clusters(verdicts: &[Verdict]) -> usize {
    verdicts
        .iter()
        .flat_map(|one| [&one.source, &one.destination])
        .filter(|cluster| cluster.answers == Some(false))
        .count()
}

impl View {
    /// The report of another process alone.
    pub(crate) async fn ask(
        &self,
        address: &Address,
        request: &DescribeReadinessRequest,
    ) -> Option<Report> {
        let request = DescribeReadinessRequest {
            is_forwarded: true,
            ..request.clone()
        };
        let limit = patience(&request) + SHORT_PATIENCE;
        // A missed deadline of the call would close the connection for other requests.
        let response = tokio::time::timeout(
            limit,
            self.inspections
                .call(address, &request, 3 * LONGEST_PATIENCE),
        )
        .await
        .ok()?
        .ok()?;
        serde_json::from_slice(&response.report).ok()
    }

    /// A cluster counts as silent only if no process reaches it.
    #[truemirror_host::boxed]
    pub(crate) async fn report(&self, request: DescribeReadinessRequest) -> Report {
        let mirrors = self.mirrors();
        let mut inspections = Vec::new();
        for mirror in mirrors.iter() {
            let name = &mirror.configured.name;
            let wanted = &request.mirror_names;
            if wanted.is_empty()
                || wanted.contains(name)
                || self
                    .states
                    .pairing(name)
                    .is_some_and(|one| wanted.contains(&one.names.pair))
            {
                inspections.push(self.inspect(mirror, &request));
            }
        }
        let names = mirrors.iter().map(|one| one.configured.name.to_string());
        Report {
            mirrors: join_all(inspections).await.concat(),
            coordinates: names.filter(|name| self.states.coordinates(name)).collect(),
            is_impaired: !self.group.lease().may_decide()
                || !self.states.model().is_loaded()
                || *self.group.paths().borrow() != Paths::default(),
            is_loading: !self.states.model().is_loaded(),
            peers: self
                .others()
                .iter()
                .map(|one| one.advertised.to_string())
                .collect(),
        }
    }

    async fn inspect(
        &self,
        mirror: &MirrorView,
        request: &DescribeReadinessRequest,
    ) -> Vec<Verdict> {
        let is_silent = mirror
            .source_contact
            .view()
            .since_last_answer
            .is_none_or(|since| since > SHORT_PATIENCE);
        let limit = if request.is_urgent && is_silent {
            SHORT_PATIENCE
        } else {
            patience(request)
        };
        let name = &*mirror.configured.name;
        let mut others = self.others();
        others.retain(|_| !request.is_forwarded && !request.is_urgent);
        let contact = Depth::Contact.request(Some(name), limit / 2);
        let whole = Depth::of(request).request(Some(name), limit);
        let elsewhere = async {
            // A healthy process is done by then, and asks nobody.
            tokio::time::sleep(SHORT_PATIENCE).await;
            let mut asked = Vec::new();
            for other in &others {
                asked.push(self.ask(&other.advertised, &contact));
            }
            let reports = join_all(asked).await;
            let is_well = |report: &Report| {
                !report.mirrors.is_empty() && silent_clusters(&report.mirrors) == 0
            };
            let (other, _) = others
                .iter()
                .zip(reports)
                .find(|(_, report)| report.as_ref().is_some_and(is_well))?;
            self.ask(&other.advertised, &whole).await.filter(is_well)
        };
        let here = async {
            let verdicts = mirror.inspector.inspect(Depth::of(request), limit).await;
            if others.is_empty() || silent_clusters(&verdicts) == 0 {
                Err(verdicts)
            } else {
                Ok(verdicts)
            }
        };
        let mut verdicts = match tokio::try_join!(here, async { Ok(elsewhere.await) }) {
            Ok((_, Some(report))) => report.mirrors,
            Ok((verdicts, None)) | Err(verdicts) => verdicts,
        };
        if let Some(own) = verdicts
            .first_mut()
            .filter(|_| Depth::of(request) >= Depth::Findings)
        {
            for job in mirror.jobs.view() {
                let (subject, done) = job.job.words();
                let text = job
                    .last_error
                    .map(|error| format!("{subject} are not {done}: {error}"));
                own.findings.extend(text.map(|text| {
                    Finding::new(
                        Severity::Task,
                        Code::SyncFailed,
                        text,
                        "follow the reason; truemirror retries",
                    )
                }));
            }
        }
        verdicts
    }

    /// Logs new findings of the mirrors that this process coordinates, and counts them in the
    /// metric. Runs until it is dropped.
    pub(crate) async fn watch_verdicts(self, metrics: Metrics) {
        let mut logged = BTreeSet::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let mirrors = self.mirrors();
            let mut verdicts = Vec::new();
            for mirror in mirrors.iter() {
                if self.states.coordinates(&mirror.configured.name)
                    && self.states.model().is_loaded()
                {
                    tokio::time::timeout(
                        LONGEST_PATIENCE,
                        remove_old_notes(&mirror.lister.context),
                    )
                    .await
                    .ok();
                    verdicts.extend(
                        self.report(
                            Depth::Findings
                                .request(Some(&mirror.configured.name), LONGEST_PATIENCE),
                        )
                        .await
                        .mirrors,
                    );
                }
            }
            metrics.findings.reset();
            let mut now = BTreeSet::new();
            for Verdict {
                mirror,
                source,
                destination,
                findings,
                ..
            } in verdicts
            {
                for finding in findings {
                    metrics
                        .findings
                        .with_label_values(&[
                            &mirror,
                            &source.name,
                            &destination.name,
                            finding.severity.name(),
                            &finding.code,
                        ])
                        .inc();
                    // The other findings have their own lines in the log.
                    let is_only_here = [Code::NoProcess, Code::RightsMissing, Code::IncompleteCopy]
                        .into_iter()
                        .any(|code| finding.is(code));
                    if is_only_here
                        && now.insert(finding.text.clone())
                        && !logged.contains(&finding.text)
                    {
                        warn!(
                            mirror,
                            code = finding.code,
                            "{}; {}",
                            finding.text,
                            finding.remedy
                        );
                    }
                }
            }
            logged = now;
        }
    }
}

fn patience(request: &DescribeReadinessRequest) -> Duration {
    Duration::from_millis(request.patience_ms.unsigned_abs().into()).min(LONGEST_PATIENCE)
}

/// Removes the first ends that a copy has reached, and the acknowledgements of deleted rescue
/// topics.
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
    names.first()?;
    let metadata = destination
        .refresh(Topics::Named(names.clone()))
        .await
        .ok()?;
    let ends = topic_ends(destination, &metadata, &names, OffsetKind::HighWatermark).await;
    // After a stop, the records of clients would count as copies.
    first_ends.retain(|name, first| {
        is_held(name)
            && ends
                .get(name)
                .is_some_and(|now| first.iter().all(|(index, end)| now.get(index) >= Some(end)))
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
