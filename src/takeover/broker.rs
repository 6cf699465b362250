//! truemirror as a broker of the cluster: registered, fenced or not, alive by its heartbeats. Must not know partitions.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ring::digest::{SHA256, digest};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::cluster_info::ClusterInfo;
use super::controllers::Controllers;
use super::error::TakeoverError;
use crate::domain::address::Address;
use crate::domain::types::{BrokerId, Uuid};
use crate::wire::api::broker_lifecycle::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationRequest, Feature, Listener,
};
use crate::wire::error_code::ErrorCode;

/// The time between two heartbeats. Controllers give up a broker after `broker.session.timeout.ms`, 9 s by default.
const INTERVAL: Duration = Duration::from_millis(500);

/// The time between two heartbeats while the controller has not done yet what we want.
const SOON: Duration = Duration::from_millis(20);

/// Without a response for so long, another broker may lead our partitions.
const LEASE: Duration = Duration::from_secs(3);

/// How long a controller may take to fence or unfence us.
const CHANGE_LIMIT: Duration = Duration::from_secs(10);

/// The controller's last response to a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HeartbeatStatus {
    /// When the heartbeat was sent.
    sent: Instant,
    is_fenced: bool,
}

/// The responses of the controller. `None` before the first one, and after the end of the registration.
pub(super) type Heartbeats = watch::Receiver<Option<HeartbeatStatus>>;

/// True while the controller surely takes us for alive.
pub(super) fn is_alive(heartbeats: &Heartbeats) -> bool {
    let last = *heartbeats.borrow();
    last.is_some_and(|status| status.sent.elapsed() < LEASE)
}

/// A registered broker. Without it the heartbeats end, and the controllers fence the broker.
#[derive(Debug)]
pub(super) struct Broker {
    pub(super) id: BrokerId,
    pub(super) epoch: i64,
    /// True if new partitions are kept away from us while we are unfenced.
    pub(super) cordons: bool,
    wants_fence: watch::Sender<bool>,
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
    /// The same id after a crash, so that the controllers accept us before the old session ends. No two living processes have it, because
    /// only one of them can open the port.
    fn incarnation(&self) -> Uuid {
        let name = format!("{} {} {}", self.id, self.bind, self.address);
        let hash = digest(&SHA256, name.as_bytes());
        Uuid(hash.as_ref().first_chunk().copied().unwrap_or_default())
    }

    /// Registers the broker. It begins fenced: no partition is led by it, and none is placed on it.
    pub(super) async fn register(
        self,
        mut controllers: Controllers,
        statuses: watch::Sender<Option<HeartbeatStatus>>,
    ) -> Result<Broker, TakeoverError> {
        let incarnation_id = self.incarnation();
        let directory = incarnation_id;
        let ClusterInfo {
            cluster_id,
            listener,
            rack,
            features,
        } = self.cluster_info;
        let features = features.iter().map(|feature| Feature {
            name: Arc::clone(&feature.name),
            min_supported_version: feature.min_version,
            max_supported_version: feature.max_version,
        });
        let request = BrokerRegistrationRequest {
            broker_id: self.id,
            cluster_id: Arc::clone(cluster_id),
            incarnation_id,
            listeners: vec![Listener {
                name: Arc::clone(&listener.name),
                host: self.address.host,
                port: self.address.port,
                security_protocol: listener.protocol,
            }],
            features: features.collect(),
            rack: rack.clone(),
            log_dirs: vec![directory],
            ..BrokerRegistrationRequest::default()
        };
        let response = controllers
            .call(&request, |response| response.error_code)
            .await?;
        response
            .error_code
            .ok()
            .map_err(|code| refused(&controllers, self.id, code))?;
        let version = controllers.active.as_ref();
        let version = version.and_then(|active| active.version_of::<BrokerHeartbeatRequest>().ok());
        let cordons = version.is_some_and(|version| version >= 2);
        let heartbeats = statuses.subscribe();
        let (wants_fence, wanted) = watch::channel(true);
        let heartbeat = HeartbeatTask {
            controllers,
            id: self.id,
            epoch: response.broker_epoch,
            directory: cordons.then_some(directory),
            wanted,
            statuses,
        };
        let mut task = JoinSet::new();
        task.spawn(heartbeat.run());
        let broker = Broker {
            id: self.id,
            epoch: response.broker_epoch,
            cordons,
            wants_fence,
            heartbeats,
            _heartbeat: task,
        };
        broker.fence(true).await?;
        Ok(broker)
    }
}

fn refused(controllers: &Controllers, id: BrokerId, code: ErrorCode) -> TakeoverError {
    match code {
        ErrorCode::DUPLICATE_BROKER_REGISTRATION => TakeoverError::Passing(format!(
            "broker {id} (destination.takeover.broker_id) is registered: another truemirror process works as this broker, or has \
             ended a moment ago"
        )),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => controllers.denied("BrokerRegistration"),
        code => {
            TakeoverError::Refused(format!("the controllers refuse BrokerRegistration: {code}"))
        }
    }
}

impl Broker {
    /// True while the controllers surely take us for alive.
    pub(super) fn is_alive(&self) -> bool {
        is_alive(&self.heartbeats)
    }

    /// True if the controller has fenced us. A fenced broker leads nothing.
    pub(super) fn is_fenced(&self) -> bool {
        self.heartbeats
            .borrow()
            .is_none_or(|status| status.is_fenced)
    }

    /// Changes whether we are fenced, and waits until the controller has done it.
    pub(super) async fn fence(&self, is_fenced: bool) -> Result<(), TakeoverError> {
        let mut heartbeats = self.heartbeats.clone();
        self.wants_fence.send_replace(is_fenced);
        let begun = Instant::now();
        let is_done = |status: &Option<HeartbeatStatus>| {
            status.is_some_and(|status| status.sent >= begun && status.is_fenced == is_fenced)
        };
        match timeout(CHANGE_LIMIT, heartbeats.wait_for(is_done)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(TakeoverError::Passing(format!(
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
    wanted: watch::Receiver<bool>,
    statuses: watch::Sender<Option<HeartbeatStatus>>,
}

impl HeartbeatTask {
    async fn run(mut self) {
        loop {
            let wants_fence = *self.wanted.borrow_and_update();
            let request = BrokerHeartbeatRequest {
                broker_id: self.id,
                broker_epoch: self.epoch,
                // We need no metadata log. The controller unfences only beyond our last registration, which can be later than the epoch.
                current_metadata_offset: i64::MAX,
                want_fence: wants_fence,
                // An unfenced broker without this would get its share of all new partitions.
                cordoned_log_dirs: self.directory.map(|directory| match wants_fence {
                    true => Vec::new(),
                    false => vec![directory],
                }),
                ..BrokerHeartbeatRequest::default()
            };
            let sent = Instant::now();
            let code = |response: &BrokerHeartbeatResponse| response.error_code;
            let mut is_done = false;
            match self.controllers.call(&request, code).await {
                Ok(response) if response.error_code.is_none() => {
                    is_done = response.is_fenced == wants_fence;
                    self.statuses.send_replace(Some(HeartbeatStatus {
                        sent,
                        is_fenced: response.is_fenced,
                    }));
                }
                Ok(response) => {
                    debug!(broker = self.id.0, code = %response.error_code, "heartbeat refused");
                }
                Err(error) => {
                    debug!(broker = self.id.0, %error, "heartbeat not answered")
                }
            }
            tokio::select! {
                () = sleep(if is_done { INTERVAL } else { SOON }) => {}
                changed = self.wanted.changed() => if changed.is_err() { return },
            }
        }
    }
}
