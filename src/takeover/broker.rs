//! Registers the broker of a takeover with the KRaft controllers, keeps the registration alive with
//! heartbeats, and has the broker fenced or unfenced. Where the controllers support it, the broker
//! is cordoned, so that no new partitions are placed on it. The partitions that it leads are
//! handled in `group`.

use std::net::SocketAddr;
use std::time::Duration;

use kafka_protocol::messages::broker_registration_request::{Feature, Listener};
use kafka_protocol::messages::{BrokerHeartbeatRequest, BrokerRegistrationRequest};
use ring::digest::{SHA256, digest};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;
use truemirror_domain::address::Address;
use truemirror_domain::types::BrokerId;
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;
use uuid::Uuid;

use super::cluster_info::ClusterInfo;
use super::controllers::Controllers;
use super::error::TakeoverError;

/// The time between two heartbeats. Controllers fence a broker after `broker.session.timeout.ms`, 9
/// s by default.
const INTERVAL: Duration = Duration::from_millis(500);

/// The time between two heartbeats while the controller has not yet fenced or unfenced us as
/// requested.
const SOON: Duration = Duration::from_millis(20);

/// After this long without a response, another broker may be leading our partitions.
const LEASE: Duration = Duration::from_secs(3);

/// How long a controller may take to fence or unfence us.
const CHANGE_LIMIT: Duration = Duration::from_secs(10);

/// The state that the heartbeats request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BrokerState {
    /// Fenced and not cordoned. Only then can we be added to a partition, and the controller can
    /// place new partitions on us.
    Assignable,
    /// Unfenced, and cordoned if the controllers obey that.
    Unfenced,
    /// Fenced, and cordoned if the controllers obey that.
    Fenced,
}

impl BrokerState {
    const fn is_fenced(self) -> bool {
        !matches!(self, Self::Unfenced)
    }

    fn cordoned(self, directory: Uuid) -> Vec<Uuid> {
        match self {
            Self::Assignable => Vec::new(),
            Self::Unfenced | Self::Fenced => vec![directory],
        }
    }
}

/// The controller's last response to a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HeartbeatStatus {
    /// When the heartbeat was sent.
    sent: Instant,
    requested: BrokerState,
    is_fenced: bool,
}

/// The controller's latest response to a heartbeat. `None` before the first one, and after the end
/// of the registration.
pub(super) type Heartbeats = watch::Receiver<Option<HeartbeatStatus>>;

/// True while the controller certainly considers us alive.
pub(super) fn is_alive(heartbeats: &Heartbeats) -> bool {
    let last = *heartbeats.borrow();
    last.is_some_and(|status| status.sent.elapsed() < LEASE)
}

/// For tests: a heartbeat response for which `is_alive` is true for an hour.
#[cfg(test)]
pub(super) fn alive() -> Heartbeats {
    let status = HeartbeatStatus {
        sent: Instant::now() + Duration::from_secs(3_600),
        requested: BrokerState::Unfenced,
        is_fenced: false,
    };
    watch::channel(Some(status)).1
}

/// A registered broker. Dropping it ends the heartbeats, and the controllers then fence the broker.
#[derive(Debug)]
pub(super) struct Broker {
    pub(super) id: BrokerId,
    pub(super) epoch: i64,
    /// True if the controllers obey our cordon.
    pub(super) cordons: bool,
    requested_state: watch::Sender<BrokerState>,
    heartbeats: Heartbeats,
    _heartbeat: JoinSet<()>,
}

/// How a broker is to be registered.
#[derive(Debug)]
pub(super) struct Registration<'a> {
    pub(super) id: BrokerId,
    /// Where the other brokers reach us.
    pub(super) address: Address,
    /// The port that this process has opened.
    pub(super) bind: SocketAddr,
    pub(super) cluster_info: &'a ClusterInfo,
}

impl Registration<'_> {
    /// Returns an incarnation ID that is the same after a crash, so that the controllers accept us
    /// before the old session ends. No two live processes share it, because it is derived from the
    /// address, and only one of them can open that port.
    fn incarnation(&self) -> Uuid {
        let name = format!("{} {} {}", self.id, self.bind, self.address);
        let hash = digest(&SHA256, name.as_bytes());
        Uuid::from_bytes(hash.as_ref().first_chunk().copied().unwrap_or_default())
    }

    /// Registers the broker. It begins as [`BrokerState::Assignable`].
    pub(super) async fn register(
        self,
        mut controllers: Controllers,
        statuses: watch::Sender<Option<HeartbeatStatus>>,
    ) -> Result<Broker, TakeoverError> {
        let incarnation_id = self.incarnation();
        let directory = incarnation_id;
        let info = self.cluster_info;

        let features = info.features.iter().map(|feature| {
            Feature::default()
                .with_name(text(&feature.name))
                .with_min_supported_version(feature.min_version)
                .with_max_supported_version(feature.max_version)
        });
        let listener = Listener::default()
            .with_name(text(&info.listener.name))
            .with_host(text(&self.address.host))
            .with_port(self.address.port)
            .with_security_protocol(info.listener.protocol);
        let request = BrokerRegistrationRequest::default()
            .with_broker_id(self.id.0.into())
            .with_cluster_id(text(&info.cluster_id))
            .with_incarnation_id(incarnation_id)
            .with_listeners(vec![listener])
            .with_features(features.collect())
            .with_rack(info.rack.as_deref().map(text))
            .with_log_dirs(vec![directory]);

        let response = controllers
            .call(&request, |response| ErrorCode(response.error_code))
            .await?;
        ErrorCode(response.error_code)
            .ok()
            .map_err(|code| match code {
                ErrorCode::CLUSTER_AUTHORIZATION_FAILED => controllers.denied("BrokerRegistration"),
                code => refused(self.id, code),
            })?;

        // Limit the heartbeat timeout to `LEASE`, because a later response would not show that we
        // are still alive. A frozen controller must also not keep us waiting until our session
        // ends, while its successor is already active.
        controllers.timeout = controllers.timeout.min(LEASE);
        let heartbeats = statuses.subscribe();
        let (requested_state, changes) = watch::channel(BrokerState::Assignable);
        let heartbeat = HeartbeatTask {
            controllers,
            id: self.id,
            epoch: response.broker_epoch,
            directory: info.cordons.then_some(directory),
            requested_state: changes,
            statuses,
        };
        let mut task = JoinSet::new();
        task.spawn(heartbeat.run());

        let broker = Broker {
            id: self.id,
            epoch: response.broker_epoch,
            cordons: info.cordons,
            requested_state,
            heartbeats,
            _heartbeat: task,
        };
        broker.change(BrokerState::Assignable).await?;
        Ok(broker)
    }
}

fn refused(id: BrokerId, code: ErrorCode) -> TakeoverError {
    match code {
        ErrorCode::DUPLICATE_BROKER_REGISTRATION => TakeoverError::Busy(id),
        ErrorCode::REQUEST_TIMED_OUT => TakeoverError::Retriable(format!(
            "the controllers have not registered broker {id}: {code}"
        )),
        code => TakeoverError::Refused(format!(
            "the controllers rejected BrokerRegistration: {code}"
        )),
    }
}

/// True if this response to a heartbeat says that the registration is gone, or belongs to another
/// process now.
fn ends_registration(code: ErrorCode) -> bool {
    code == ErrorCode::STALE_BROKER_EPOCH || code == ErrorCode::BROKER_ID_NOT_REGISTERED
}

impl Broker {
    /// Fails unless the controllers certainly consider us alive.
    pub(super) fn check_alive(&self) -> Result<(), TakeoverError> {
        if !is_alive(&self.heartbeats) {
            let message = "the controllers are not responding to heartbeats";
            return Err(TakeoverError::Retriable(message.to_owned()));
        }
        Ok(())
    }

    /// True until a controller says that the registration is gone.
    pub(super) fn is_registered(&self) -> bool {
        self.heartbeats.borrow().is_some()
    }

    /// True if the controller has fenced us. A fenced broker leads nothing.
    pub(super) fn is_fenced(&self) -> bool {
        self.heartbeats
            .borrow()
            .is_none_or(|status| status.is_fenced)
    }

    /// Changes our state, and waits until the controller has done it.
    pub(super) async fn change(&self, state: BrokerState) -> Result<(), TakeoverError> {
        let mut heartbeats = self.heartbeats.clone();
        let begun_at = Instant::now();
        let is_fenced = state.is_fenced();
        self.requested_state.send_replace(state);

        let is_done = |status: &Option<HeartbeatStatus>| {
            status.is_some_and(|status| {
                status.sent >= begun_at
                    && status.requested == state
                    && status.is_fenced == is_fenced
            })
        };
        match timeout(CHANGE_LIMIT, heartbeats.wait_for(is_done)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(TakeoverError::Retriable(format!(
                "the controllers have not {} broker {} within {CHANGE_LIMIT:?}",
                if is_fenced { "fenced" } else { "unfenced" },
                self.id
            ))),
        }
    }
}

/// Sends the heartbeats of one registration.
struct HeartbeatTask {
    controllers: Controllers,
    id: BrokerId,
    epoch: i64,
    /// Our only log directory, if the controllers can cordon it.
    directory: Option<Uuid>,
    requested_state: watch::Receiver<BrokerState>,
    statuses: watch::Sender<Option<HeartbeatStatus>>,
}

impl HeartbeatTask {
    async fn run(mut self) {
        loop {
            let requested = *self.requested_state.borrow_and_update();
            let cordoned = self
                .directory
                .map(|directory| requested.cordoned(directory));
            // We do not read the metadata log, so report that we have all of it. The controller
            // unfences a broker only if this offset is past its last registration record, which can
            // be later than the broker epoch.
            let request = BrokerHeartbeatRequest::default()
                .with_broker_id(self.id.0.into())
                .with_broker_epoch(self.epoch)
                .with_current_metadata_offset(i64::MAX)
                .with_want_fence(requested.is_fenced())
                .with_cordoned_log_dirs(cordoned);

            let sent = Instant::now();
            let mut is_done = false;
            let call = self
                .controllers
                .call(&request, |response| ErrorCode(response.error_code));
            match call
                .await
                .map(|response| (ErrorCode(response.error_code), response))
            {
                Ok((ErrorCode::NONE, response)) => {
                    is_done = response.is_fenced == requested.is_fenced();
                    self.statuses.send_replace(Some(HeartbeatStatus {
                        sent,
                        requested,
                        is_fenced: response.is_fenced,
                    }));
                }
                Ok((code, _)) if ends_registration(code) => {
                    self.statuses.send_replace(None);
                    return;
                }
                Ok((code, _)) => {
                    debug!(broker = self.id.0, %code, "the controller rejected a broker heartbeat");
                }
                Err(error) => {
                    debug!(broker = self.id.0, %error, "the controller did not respond to a broker heartbeat")
                }
            }

            tokio::select! {
                () = sleep(if is_done { INTERVAL } else { SOON }) => {}
                changed = self.requested_state.changed() => if changed.is_err() { return },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_temporary_broker_is_cordoned_except_while_it_can_be_added_to_partitions() {
        for (state, is_fenced, cordoned) in [
            (BrokerState::Assignable, true, 0),
            (BrokerState::Unfenced, false, 1),
            (BrokerState::Fenced, true, 1),
        ] {
            let found = (
                state.is_fenced(),
                state.cordoned(Uuid::from_bytes([7; 16])).len(),
            );
            assert_eq!(found, (is_fenced, cordoned), "{state:?}");
        }
    }

    #[test]
    fn a_controller_change_does_not_end_the_broker_registration() {
        for (code, ends) in [
            (ErrorCode::NOT_CONTROLLER, false),
            (ErrorCode::REQUEST_TIMED_OUT, false),
            (ErrorCode::STALE_BROKER_EPOCH, true),
            (ErrorCode::BROKER_ID_NOT_REGISTERED, true),
        ] {
            assert_eq!(ends_registration(code), ends, "{code}");
        }
    }

    #[test]
    fn a_broker_registration_is_retried_unless_an_operator_must_act() {
        for (code, is_retriable) in [
            (ErrorCode::REQUEST_TIMED_OUT, true),
            (ErrorCode::DUPLICATE_BROKER_REGISTRATION, true),
            (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, false),
            (ErrorCode::UNSUPPORTED_VERSION, false),
        ] {
            let found = matches!(
                refused(BrokerId(9), code),
                TakeoverError::Retriable(_) | TakeoverError::Busy(_)
            );
            assert_eq!(found, is_retriable, "{code}");
            let is_duplicate = code == ErrorCode::DUPLICATE_BROKER_REGISTRATION;
            assert_eq!(refused(BrokerId(9), code).is_busy(), is_duplicate, "{code}");
        }
    }
}
