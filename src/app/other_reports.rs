//! Asks other processes for their reports, also for the age of the synced consumer offsets. Only the
//! process that syncs the offsets knows that age, so the active site has to query the other site.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};
use truemirror_domain::address::Address;
use truemirror_host::host_name;
use truemirror_readiness::{Depth, Process, Report, Verdict};
use truemirror_wire::mirror_rpc::DescribeReadinessRequest;

use crate::view::View;

pub(crate) const LONGEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of an urgent readiness request, if the source has already been unresponsive for this
/// long. It is also how long this process tries to reach the clusters on its own before it asks the
/// other processes.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_millis(700);
const AGE_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a process is not queried again after it has failed to respond. A firewall between the
/// sites must not delay every verdict, and rejected credentials must not flood the other site's
/// log.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

impl View {
    /// Asks another process for its report. That process does not forward the request again.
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

        // The call gets a longer timeout, because a timeout would close the shared connection.
        let peers = &self.other_processes.peers;
        let call = peers.call(address, &request, 3 * LONGEST_TIMEOUT);
        let response = timeout(limit, call).await.ok()?.ok()?;
        serde_json::from_slice(&response.report).ok()
    }

    pub(crate) async fn add_commit_age(&self, verdict: &mut Verdict) {
        if !verdict.leads() || verdict.commit_age_seconds.is_some() {
            return;
        }

        let listeners = self.listeners_to_ask(verdict).into_iter();
        let requests = listeners.map(|listener| self.request_verdict(listener, &verdict.mirror));
        let others = Vec::from_iter(join_all(requests).await.into_iter().flatten());

        // During a rebalance, two processes may both report an age. The larger one is the safe
        // choice.
        let ages = others.iter().filter_map(|other| other.commit_age_seconds);
        verdict.commit_age_seconds = ages.reduce(f64::max);
        let is_synced = others.iter().find_map(|other| other.copies_commits);
        verdict.copies_commits = verdict.copies_commits.or(is_synced);
    }

    fn listeners_to_ask(&self, verdict: &Verdict) -> Vec<Address> {
        let mut failed_at = self.failed_queries.lock();
        failed_at.retain(|_, time| time.elapsed() < RETRY_PAUSE);

        let own_host = host_name();
        let processes = verdict.processes.iter().flatten();
        processes
            .filter_map(|process| usable_listener(process, &own_host))
            .filter(|listener| *listener != self.this.advertised)
            .filter(|listener| !failed_at.contains_key(listener))
            .collect()
    }

    async fn request_verdict(&self, listener: Address, mirror: &str) -> Option<Verdict> {
        let request = Depth::Names.request(Some(mirror), AGE_TIMEOUT);
        let Some(report) = self.ask(&listener, &request).await else {
            self.failed_queries.lock().insert(listener, Instant::now());
            return None;
        };

        let mut verdicts = report.mirrors.into_iter();
        verdicts.find(|verdict| verdict.mirror == mirror)
    }
}

pub(crate) fn timeout_of(request: &DescribeReadinessRequest) -> Duration {
    Duration::from_millis(request.timeout_ms.unsigned_abs().into()).min(LONGEST_TIMEOUT)
}

/// Returns the address at which `process` receives requests. Returns `None` for a loopback address
/// of another host, which would reach the wrong program from here.
fn usable_listener(process: &Process, own_host: &str) -> Option<Address> {
    let listener: Address = process.listener.parse().ok()?;
    let is_loopback = listener
        .host
        .parse()
        .is_ok_and(|ip: IpAddr| ip.is_loopback());
    let is_on_own_host = process.host_name.as_deref() == Some(own_host);
    (is_on_own_host || !is_loopback).then_some(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loopback_listener_is_asked_only_on_its_own_host() {
        for (listener, host_name, is_asked) in [
            ("127.0.0.1:9496", Some("eu-1"), true),
            ("127.0.0.1:9496", Some("us-1"), false),
            ("[::1]:9496", None, false),
            ("us-1:9494", None, true),
        ] {
            let process = Process {
                listener: listener.to_owned(),
                host_name: host_name.map(str::to_owned),
                ..Process::default()
            };
            let usable = usable_listener(&process, "eu-1");
            assert_eq!(usable.is_some(), is_asked, "{process:?}");
        }
    }
}
