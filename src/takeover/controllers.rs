//! Finds the active KRaft controller among the configured addresses, and sends it requests.
//! truemirror needs this in a takeover, to register and to send heartbeats. The caller interprets
//! the responses.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::task::TaskTracker;
use truemirror_domain::address::Address;
use truemirror_domain::error_chain::chain;
use truemirror_kafka::cluster::tools::Tools;
use truemirror_kafka::network::connect::ConnectError;
use truemirror_kafka::network::connection::{Connection, ConnectionOptions};
use truemirror_kafka::network::dial::Secured;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::schema::Request;

use super::error::TakeoverError;

/// The controllers of a cluster without ZooKeeper.
#[derive(Debug)]
pub(super) struct Controllers {
    pub(super) addresses: Arc<[Address]>,
    pub(super) secured: Secured,
    /// Builds the commands that error messages suggest, for the principal of `secured`.
    pub(super) tools: Tools,
    pub(super) client_id: Arc<str>,
    pub(super) timeout: Duration,
    pub(super) tasks: TaskTracker,
    /// The connection to the controller that responded last.
    pub(super) active: Option<Connection>,
}

impl Controllers {
    /// The error for a request that our principal may not send.
    pub(super) fn denied(&self, request: &str) -> TakeoverError {
        TakeoverError::Refused(format!(
            "the controllers denied {request}: grant ClusterAction on the cluster to the user of \
             [destination.takeover.security]: {}",
            self.tools.grant_denied(&["ClusterAction"], &["--cluster"])
        ))
    }

    /// Sends the request to the active controller. Tries each address once, and moves on if the
    /// error that `code` extracts from the response is NOT_CONTROLLER.
    pub(super) async fn call<R: Request>(
        &mut self,
        request: &R,
        code: fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response, TakeoverError> {
        let mut last_error = "there is no active controller".to_owned();
        let mut active = self.active.take().filter(Connection::is_usable);
        let addresses = Arc::clone(&self.addresses);
        let mut addresses = addresses.iter();

        loop {
            let connection = if let Some(connection) = active.take() {
                connection
            } else if let Some(address) = addresses.next() {
                match self.dial(address).await {
                    Ok(connection) => connection,
                    Err(error) => {
                        last_error = chain(&error).to_string();
                        continue;
                    }
                }
            } else {
                break;
            };

            match connection.call(request, self.timeout).await {
                Ok(response) if code(&response) == ErrorCode::NOT_CONTROLLER => {
                    last_error = format!("{} is not the active controller", connection.peer());
                }
                Ok(response) => {
                    self.active = Some(connection);
                    return Ok(response);
                }
                Err(error) => last_error = format!("{}: {}", connection.peer(), chain(&error)),
            }
        }

        Err(TakeoverError::Retriable(format!(
            "no controller in destination.takeover.controllers responded to {}: {last_error}; \
             check these addresses and [destination.takeover.security]",
            R::NAME
        )))
    }

    async fn dial(&self, address: &Address) -> Result<Connection, ConnectError> {
        let options = ConnectionOptions {
            client_id: Arc::clone(&self.client_id),
            ..ConnectionOptions::default()
        };
        self.secured
            .dial(address, options, &self.tasks, self.timeout)
            .await
    }
}
