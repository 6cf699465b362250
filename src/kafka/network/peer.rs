//! Sends requests to other truemirror processes (*peers*). This file keeps one connection to the
//! listener of each, which it opens at the first request and reopens after it breaks.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;
use truemirror_domain::release::{OlderVersion, check_version};
use truemirror_wire::api::sasl::SaslHandshakeRequest;
use truemirror_wire::mirror_rpc::{
    DescribeFollowersRequest, ListClusterMirrorsRequest, PEER_CLIENT_ID,
};
use truemirror_wire::schema::Request;

use crate::network::connect::{Address, ConnectError};
use crate::network::connection::{Connection, ConnectionOptions, RequestError};
use crate::network::dial::Secured;

/// The time limit of a connection attempt. Even the most distant listener accepts a connection
/// sooner.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a request to a listener has no response.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    /// The listener cannot be reached.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The listener does not respond.
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    OlderVersion(#[from] OlderVersion),
    /// Another request is opening the connection, and that is taking too long.
    #[error("no connection to {address} within {} s", waited.as_secs_f64())]
    Waited {
        /// The listener.
        address: Address,
        /// The time that the request waited.
        waited: Duration,
    },
}

/// Connects to the listener at `address`, within `time_limit`. The task of the connection belongs
/// to `tasks`.
///
/// # Errors
/// If nothing listens there, if the listener does not speak Kafka's protocol, or if it rejects the
/// credentials.
pub async fn connect(
    address: &Address,
    secured: &Secured,
    client_id: Arc<str>,
    time_limit: Duration,
    tasks: &TaskTracker,
) -> Result<Connection, ConnectError> {
    let options = ConnectionOptions {
        client_id,
        ..ConnectionOptions::default()
    };
    let limit = time_limit.min(CONNECT_TIMEOUT);
    secured.dial(address, options, tasks, limit).await
}

/// True if the listener waits for a password that `secured` does not have. It would close the
/// connection at the first request, without a response.
pub fn lacks_credentials(connection: &Connection, secured: &Secured) -> bool {
    // A broker offers SASL on every port. A listener offers it only to a client that needs it.
    let is_listener = connection.offers::<ListClusterMirrorsRequest>(0);
    is_listener && connection.offers::<SaslHandshakeRequest>(0) && secured.has_no_login()
}

/// Fails if the listener at `address` belongs to a process that is too old. The calls that it offers
/// show this without a further request: DescribeFollowers came with 0.7.0.
pub fn check_listener_version(
    connection: &Connection,
    address: &Address,
) -> Result<(), OlderVersion> {
    let is_listener = connection.offers::<ListClusterMirrorsRequest>(0);
    if !is_listener || connection.offers::<DescribeFollowersRequest>(0) {
        return Ok(());
    }
    check_version(format_args!("the process at {address}"), "0.6.0 or earlier")
}

type Slot = Arc<tokio::sync::Mutex<Option<Connection>>>;

/// One connection to each listener that has had a request.
#[derive(Debug, Default)]
pub struct Peers {
    secured: Secured,
    slots: Mutex<FxHashMap<Address, Slot>>,
    tasks: TaskTracker,
}

impl Peers {
    /// Begins without connections. `secured` says how to secure them.
    pub fn new(secured: Secured) -> Self {
        Self {
            secured,
            ..Self::default()
        }
    }

    /// Sends a request to the listener at `address`, and waits for the response.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn call<R: Request>(
        &self,
        address: &Address,
        request: &R,
        time_limit: Duration,
    ) -> Result<R::Response, PeerError> {
        let connection = timeout(time_limit, self.connection(address, time_limit))
            .await
            .map_err(|_| PeerError::Waited {
                address: address.clone(),
                waited: time_limit,
            })??;
        Ok(connection.call(request, time_limit).await?)
    }

    async fn connection(
        &self,
        address: &Address,
        time_limit: Duration,
    ) -> Result<Connection, PeerError> {
        let slot = {
            let mut slots = self.slots.lock();
            Arc::clone(slots.entry(address.clone()).or_default())
        };
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref()
            && connection.is_usable()
        {
            return Ok(connection.clone());
        }

        let client_id = PEER_CLIENT_ID.into();
        let connection =
            connect(address, &self.secured, client_id, time_limit, &self.tasks).await?;
        check_listener_version(&connection, address)?;
        *slot = Some(connection.clone());
        Ok(connection)
    }
}
