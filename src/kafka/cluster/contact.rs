//! Tracks whether a cluster is reachable, from the successes and failures that the users of the
//! cluster report. It logs once when the cluster becomes unreachable, and once when it is reachable
//! again. It also probes a silent cluster, so that a failover finds the decision whether its source
//! is down already made.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::source_liveness::{PROBE_TIMEOUT, SILENT, Silence};
use truemirror_domain::side::Side;

use super::{Cluster, Lane};
use crate::network::sign_of_life::SignOfLife;

/// Probes begin after this much silence, so that one has ended when the silence has lasted 10 s.
const PROBED_AFTER: Duration = Duration::from_secs(5);

const PROBE_PAUSE: Duration = Duration::from_millis(250);

/// Whether one cluster is reachable. All users of the cluster share this value.
#[derive(Debug)]
pub struct Contact {
    mirror: String,
    side: Side,
    cluster: Option<String>,
    created_at: Instant,
    seen: Mutex<Seen>,
    sign_of_life: SignOfLife,
}

#[derive(Debug, Default)]
struct Seen {
    last_answer: Option<Instant>,
    error: Option<String>,
    /// When the last probe on a new connection began, if it got no response.
    unanswered_probe: Option<Instant>,
}

/// A snapshot of [`Contact`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ContactView {
    /// True if the cluster has responded, and no request to the cluster as a whole has failed
    /// since.
    pub reachable: bool,
    /// The time since any broker last showed a sign of life, even if authentication failed or a
    /// quota is delaying our requests. `None` before the first sign.
    pub since_last_answer: Option<Duration>,
    /// Why the cluster cannot be reached.
    pub error: Option<String>,
}

impl Contact {
    /// Starts without any response. `mirror` is the name to use in the log.
    pub fn new(mirror: &str, side: Side) -> Self {
        Self {
            mirror: mirror.to_owned(),
            side,
            cluster: None,
            created_at: Instant::now(),
            seen: Mutex::default(),
            sign_of_life: SignOfLife::default(),
        }
    }

    /// Like `new`, but also counts the signs of life that only the connections of `cluster` see,
    /// such as a broker that responds but rejects our credentials.
    pub fn of(mirror: &str, cluster: &Cluster) -> Self {
        Self {
            cluster: Some(cluster.name().to_owned()),
            sign_of_life: cluster.inner.sign_of_life.clone(),
            ..Self::new(mirror, cluster.side())
        }
    }

    /// Records that a broker of the cluster responded.
    pub fn answered(&self) {
        let earlier_error = {
            let mut seen = self.seen.lock();
            seen.last_answer = Some(Instant::now());
            seen.error.take()
        };

        if earlier_error.is_some() {
            let cluster = &self.cluster;
            info!(cluster, mirror = %self.mirror, side = %self.side, "cluster is reachable again");
        }
    }

    /// Records that the cluster has responded to another truemirror process. It is alive, even if
    /// this process cannot reach it.
    pub fn responded_elsewhere(&self) {
        self.seen.lock().last_answer = Some(Instant::now());
    }

    /// Records that another truemirror process has found a broker alive, although failed
    /// authentication or a quota blocks that process's requests.
    pub fn blocked_elsewhere(&self) {
        self.sign_of_life.note(Instant::now());
    }

    /// Records that no broker of the cluster could be reached. Logs only the first failure after a
    /// response.
    pub fn failed(&self, error: &(dyn std::error::Error + 'static)) {
        let message = chain(error).to_string();
        let is_first_failure = self.seen.lock().error.replace(message.clone()).is_none();

        if is_first_failure {
            warn!(
                cluster = self.cluster,
                mirror = %self.mirror,
                side = %self.side,
                error = %message,
                "cluster cannot be reached, retrying"
            );
        }
    }

    /// The current state.
    pub fn view(&self) -> ContactView {
        let seen = self.seen.lock();
        let last_sign = seen.last_answer.max(self.sign_of_life.latest());
        ContactView {
            reachable: seen.error.is_none() && seen.last_answer.is_some(),
            since_last_answer: last_sign.map(|at| at.elapsed()),
            error: seen.error.clone(),
        }
    }

    /// Like `view`, but only responses to requests count. So the time keeps growing while a live
    /// cluster rejects our credentials, which monitoring needs to see.
    pub fn view_of_responses(&self) -> ContactView {
        let since_last_answer = self.seen.lock().last_answer.map(|at| at.elapsed());
        ContactView {
            since_last_answer,
            ..self.view()
        }
    }

    /// True if a failover may proceed without the cluster. Any answer makes this false again.
    pub fn is_down(&self) -> bool {
        self.silence().is_down()
    }

    pub fn silence(&self) -> Silence {
        let since_last_answer = self.view().since_last_answer;
        Silence {
            lasted: since_last_answer.unwrap_or_else(|| self.created_at.elapsed()),
            since_unanswered_probe: self.seen.lock().unanswered_probe.map(|at| at.elapsed()),
        }
    }

    pub fn note_unanswered_probe(&self, began_at: Instant) {
        self.seen.lock().unanswered_probe = Some(began_at);

        // Without this, the failure would show only when a fetch reaches the request timeout.
        if self.is_down() && self.view().error.is_none() {
            let cause = format!("no broker has responded for {SILENT:?}");
            self.failed(&io::Error::other(cause));
        }
    }

    /// Asks any broker for a sign of life, on a connection that no other request can hold up.
    pub async fn probe(&self, cluster: &Cluster) {
        let began_at = Instant::now();
        let connecting = timeout(PROBE_TIMEOUT, cluster.any(Lane::Probe)).await;
        let Ok(Ok(connection)) = connecting else {
            return self.note_unanswered_probe(began_at);
        };

        // An older connection can hang although its broker is up, so that proves nothing. The
        // failed ping closes it, and the next probe opens a new one.
        if connection.ping(PROBE_TIMEOUT).await.is_ok() {
            self.seen.lock().unanswered_probe = None;
            self.sign_of_life.note(Instant::now());
        }
    }

    pub async fn probe_while_silent(&self, cluster: &Cluster) -> Infallible {
        loop {
            match PROBED_AFTER.checked_sub(self.silence().lasted) {
                Some(time_left) => sleep(time_left).await,
                None => self.probe(cluster).await,
            }
            sleep(PROBE_PAUSE).await;
        }
    }
}
