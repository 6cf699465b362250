//! Produces the verdict of each mirror inside a running process. It gives `readiness`, which
//! applies the rules, the facts that only the daemon has: the progress of replication and the
//! results of the sync jobs.
//!
//! If this process cannot reach a cluster, it uses the verdict of a process that can.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_domain::assign::offers::Paths;
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::reasons::Code;
use truemirror_kafka::membership::Identity;
use truemirror_readiness::{Depth, Measured, Report, Verdict};
use truemirror_wire::mirror_rpc::DescribeReadinessRequest;

use crate::other_reports::{SHORT_TIMEOUT, timeout_of};
use crate::view::{MirrorView, View};

/// The timeout of each Kafka request for the report on consumer groups (`describe --groups`). It is
/// short because the report takes several such requests, and the command that asked for it waits
/// for all of them within its own timeout.
const APPLICATIONS_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    Request,
    PeriodicCheck,
}

fn unreachable_clusters(verdicts: &[Verdict]) -> usize {
    verdicts
        .iter()
        .flat_map(|verdict| [&verdict.source, &verdict.destination])
        .filter(|cluster| cluster.answers == Some(false))
        .count()
}

impl View {
    /// Returns the verdicts of the requested mirrors. A cluster is reported as unreachable only if
    /// no process can reach it.
    #[truemirror_host::boxed]
    pub(crate) async fn report(&self, request: DescribeReadinessRequest) -> Report {
        let is_loading = !self.states.model().is_loaded();
        let mirrors = self.mirrors();
        let mut inspections = Vec::new();
        for mirror in mirrors.iter() {
            if self.is_requested(&mirror.configured.name, &request.mirror_names) {
                inspections.push(self.inspect(mirror, &request, Occasion::Request));
            }
        }

        let names = mirrors
            .iter()
            .map(|mirror| mirror.configured.name.to_string());
        let mut mirrors = join_all(inspections).await.concat();
        if Depth::of(&request) == Depth::Lag && !request.is_forwarded {
            join_all(mirrors.iter_mut().map(|one| self.add_commit_age(one))).await;
        }

        // A process that is cut off from its group has not heard that another one has taken over.
        let has_lease = self.group.lease().may_decide();
        let coordinates = names.filter(|name| has_lease && self.states.coordinates(name));
        Report {
            mirrors,
            coordinates: coordinates.collect(),
            is_impaired: self.is_impaired(),
            is_loading,
            peers: self
                .others()
                .iter()
                .map(|member| member.advertised.to_string())
                .collect(),
        }
    }

    pub(crate) async fn applications_json(self, requested: Vec<Arc<str>>) -> Vec<u8> {
        let mirrors = self.mirrors();
        let mut inspections = Vec::new();
        for mirror in mirrors.iter() {
            if self.is_requested(&mirror.configured.name, &requested) {
                inspections.push(mirror.inspector.applications(APPLICATIONS_TIMEOUT));
            }
        }
        serde_json::to_vec(&join_all(inspections).await).unwrap_or_default()
    }

    /// True if this process may not make decisions because its last group heartbeat is too old (its
    /// lease has expired), has not loaded the state topic, or has a connectivity problem.
    fn is_impaired(&self) -> bool {
        !self.group.lease().may_decide()
            || !self.states.model().is_loaded()
            || *self.group.paths().borrow() != Paths::default()
    }

    /// Whether a request for the mirrors `requested` includes `mirror`. A request may also name the
    /// other mirror of its pair. An empty list means all mirrors.
    fn is_requested(&self, mirror: &Arc<str>, requested: &[Arc<str>]) -> bool {
        let has_pair = || {
            let pairing = self.states.pairing(mirror);
            pairing.is_some_and(|pairing| requested.contains(&pairing.names.pair))
        };
        requested.is_empty() || requested.contains(mirror) || has_pair()
    }

    /// This process's verdicts or, if it cannot reach a cluster, those of a process that reaches
    /// both.
    pub(crate) async fn inspect(
        &self,
        mirror: &MirrorView,
        request: &DescribeReadinessRequest,
        occasion: Occasion,
    ) -> Vec<Verdict> {
        let depth = Depth::of(request);
        let since_last_answer = mirror.context.source_contact.view().since_last_answer;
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

        // `Err` is not a failure here. It ends the join without waiting for the other processes.
        let here = async {
            let verdicts = self.inspect_here(mirror, depth, limit, occasion).await;
            if others.is_empty() || unreachable_clusters(&verdicts) == 0 {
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
            if let Some(age) = mirror.context.commit_age() {
                own.commit_age_seconds = Some(age.as_secs_f64());
            }
            self.advise_other_process(own);
        }
        verdicts
    }

    /// A process outside its group cannot ask the others of its site, which may well reach the
    /// source. Its word alone is no reason for a failover.
    fn advise_other_process(&self, verdict: &mut Verdict) {
        let is_outside_group = !self.group.lease().may_decide() && self.others().is_empty();
        if !is_outside_group || verdict.destination.answers != Some(true) {
            return;
        }

        let findings = verdict.findings.iter_mut();
        for finding in findings.filter(|finding| finding.is(Code::ClusterSilent)) {
            finding.remedy = format!(
                "the process at {} has not joined its group, so it could not ask other processes. \
                 If the site has any, select one with --server HOST:PORT. Otherwise, {}",
                self.this.advertised, finding.remedy
            );
        }
    }

    async fn inspect_here(
        &self,
        mirror: &MirrorView,
        depth: Depth,
        limit: Duration,
        occasion: Occasion,
    ) -> Vec<Verdict> {
        // The ages count back from a later moment, so a slow response cannot make a copy look newer.
        let observed_at_ms = Some((mirror.context.wall_clock_ms)());
        let observations = match depth {
            Depth::Names | Depth::Contact => Observations::new(),
            // The observations come from the processes that replicate the partitions, and a
            // failover must not wait for one that is unresponsive. The failover's result includes
            // the observations anyway.
            Depth::Findings => timeout(limit / 4, mirror.owners.observe())
                .await
                .unwrap_or_default(),
            Depth::Lag | Depth::Records | Depth::Switch | Depth::Finish => {
                mirror.owners.observe().await
            }
        };
        let runs_jobs = self.states.coordinates(&mirror.configured.name);
        let measured = Measured {
            observations,
            observed_at_ms,
            jobs: runs_jobs.then(|| mirror.context.job_reads(mirror.inspector.grace_period())),
            is_periodic_check: occasion == Occasion::PeriodicCheck,
            has_failed_acl_sync: false,
            is_for_check: false,
            state_error: self.state_error.borrow().clone(),
            members: self.group.membership().borrow().members.clone(),
            offers: self.group.offers().as_ref().clone(),
        };
        mirror.inspector.inspect(depth, limit, &measured).await
    }

    /// The report of the first of `others` that reaches both clusters of the mirror.
    async fn inspect_elsewhere(
        &self,
        others: &[Identity],
        mirror: &str,
        depth: Depth,
        limit: Duration,
    ) -> Option<Report> {
        let reaches_clusters = |report: &Report| {
            !report.mirrors.is_empty() && unreachable_clusters(&report.mirrors) == 0
        };

        // The delay avoids needless requests: `inspect` drops this future as soon as both clusters
        // have responded to this process.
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
}
