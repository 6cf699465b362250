//! Supplies the status page with each mirror's verdict, and adds the age of the synced consumer
//! offsets. Only the process that syncs the offsets knows that age, and it runs next to the standby
//! cluster. A page that is served at the active site therefore has to query a process at the other
//! site.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use tokio::time::Instant;
use truemirror_domain::address::Address;
use truemirror_host::host_name;
use truemirror_http::ReportSource;
use truemirror_readiness::{Depth, Process, Verdict};

use crate::view::View;

/// After this time, the status page shows a cluster as not responding.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(4);
const AGE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a process is not queried again after it has failed to respond. A firewall between the
/// sites must not delay every verdict, and rejected credentials must not flood the other site's
/// log.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

pub(crate) fn source(view: View) -> ReportSource {
    let verdicts = Arc::new(PageVerdicts {
        view,
        failed_at: Mutex::default(),
    });
    Arc::new(move || Arc::clone(&verdicts).json().boxed())
}

pub(crate) fn applications_source(view: View) -> ReportSource {
    Arc::new(move || view.clone().applications_json(Vec::new()).boxed())
}

struct PageVerdicts {
    view: View,
    /// When each process last failed to respond.
    failed_at: Mutex<BTreeMap<Address, Instant>>,
}

impl PageVerdicts {
    async fn json(self: Arc<Self>) -> Vec<u8> {
        let request = Depth::Lag.request(None, CLUSTER_TIMEOUT);
        let mut report = self.view.report(request).await;

        for verdict in &mut report.mirrors {
            if verdict.leads() && verdict.commit_age_seconds.is_none() {
                verdict.commit_age_seconds = self.commit_age(verdict).await;
            }
        }
        serde_json::to_vec(&report).unwrap_or_default()
    }

    async fn commit_age(&self, verdict: &Verdict) -> Option<f64> {
        let mut requests = Vec::new();
        for listener in self.listeners_to_ask(verdict) {
            requests.push(self.request_age(listener, &verdict.mirror));
        }

        // During a rebalance, two processes may both report an age. The larger one is the safe
        // choice.
        let ages = join_all(requests).await;
        ages.into_iter().flatten().reduce(f64::max)
    }

    fn listeners_to_ask(&self, verdict: &Verdict) -> Vec<Address> {
        let mut failed_at = self.failed_at();
        failed_at.retain(|_, time| time.elapsed() < RETRY_PAUSE);

        let own_host = host_name();
        let processes = verdict.processes.iter().flatten();
        processes
            .filter_map(|process| usable_listener(process, &own_host))
            .filter(|listener| *listener != self.view.this.advertised)
            .filter(|listener| !failed_at.contains_key(listener))
            .collect()
    }

    async fn request_age(&self, listener: Address, mirror: &str) -> Option<f64> {
        let request = Depth::Names.request(Some(mirror), AGE_TIMEOUT);
        let Some(report) = self.view.ask(&listener, &request).await else {
            self.failed_at().insert(listener, Instant::now());
            return None;
        };

        let mut verdicts = report.mirrors.into_iter();
        let verdict = verdicts.find(|verdict| verdict.mirror == mirror)?;
        verdict.commit_age_seconds
    }

    fn failed_at(&self) -> MutexGuard<'_, BTreeMap<Address, Instant>> {
        self.failed_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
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
