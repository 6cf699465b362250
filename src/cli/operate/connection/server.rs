//! The connection from an operator's command to the listener of a running truemirror process, and
//! the errors of these commands. It retries while the mirror's coordinator is unavailable, and
//! turns connection failures into advice. It is generic over the requests that it sends.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;
use truemirror_config::{ConfigErrors, Security};
use truemirror_domain::error_chain::chain;
use truemirror_domain::release::OlderVersion;
use truemirror_kafka::network::connect::{Address, ConnectError};
use truemirror_kafka::network::connection::{Connection, RequestError};
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::network::errors::{LostReason, is_certificate_failure, is_login_failure};
use truemirror_kafka::network::peer::{check_listener_version, connect, lacks_credentials};
use truemirror_terminal::selection::Selection;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    COMMAND_CLIENT_ID, DescribeClusterMirrorsRequest, DescribeClusterMirrorsResponse,
    MirrorRequest, MirrorResponse, client_id_of_command,
};

use super::invocation::Invocation;
use super::messages::refusal;

/// The listener to call.
#[derive(Clone, Debug, Args)]
pub struct ServerArgs {
    /// Listener address of any truemirror process at the site
    #[arg(
        long,
        value_name = "HOST:PORT",
        env = "TRUEMIRROR_SERVER",
        default_value = "127.0.0.1:9494"
    )]
    pub server: Address,
    /// File with TLS settings and credentials for the listener: Kafka's client.properties, or TOML
    /// with the settings of [peers.security], such as protocol, ca_file, username and
    /// password_file, without a section header
    #[arg(long, value_name = "FILE", env = "TRUEMIRROR_COMMAND_CONFIG")]
    pub command_config: Option<PathBuf>,
    /// Timeout for a response
    #[arg(long, value_name = "DURATION", default_value = "35s", value_parser = duration)]
    pub timeout: Duration,
    /// The value of `--site`, which chooses the login if `command_config` is the file of a pair.
    #[arg(from_global)]
    pub site: Option<String>,
    /// Set for the calls of a command that changes something.
    #[arg(skip)]
    pub invocation: Option<Arc<Invocation>>,
}

impl ServerArgs {
    /// Returns the value of `--site`. An empty value counts as none.
    pub(crate) fn site(&self) -> Option<&str> {
        self.site.as_deref().filter(|site| !site.is_empty())
    }

    pub(crate) fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout,
            ..self.clone()
        }
    }

    /// Sends one request on a connection of its own. If the listener rejects it, the error begins
    /// with `what`.
    pub(crate) async fn call<R: MirrorRequest<Response: MirrorResponse>>(
        &self,
        what: &str,
        request: &R,
    ) -> Result<R::Response, OperateError> {
        let server = Server::connect(self).await?;
        server.call_checked(what, request).await
    }
}

/// Parses a duration, which must be greater than zero.
pub fn duration(text: &str) -> Result<Duration, String> {
    let duration = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if duration.is_zero() {
        return Err("the duration must be greater than zero, such as 10s".to_owned());
    }
    Ok(duration)
}

/// The message for a failed connection: what happened, and what to try first.
fn connect_failure(server: &Address, error: &ConnectError) -> String {
    let cause = chain(error);
    if is_login_failure(error) {
        return format!(
            "truemirror is reachable, but authentication failed: {cause}\n\
             Correct the credentials in the --command-config file or in [peers.security]."
        );
    }

    let advice = match error {
        _ if is_certificate_failure(error) => {
            "Provide the listener's CA and your credentials with --command-config FILE"
        }
        ConnectError::Setup { source, .. }
            if matches!(source.lost_reason(), Some(LostReason::OtherProtocol(_))) =>
        {
            "If the listener uses TLS, provide its CA and your credentials with --command-config \
             FILE\n\
             If its listener.bind is a different address, add --server HOST:PORT"
        }
        ConnectError::Setup { .. } | ConnectError::Tls { .. } => {
            "The port is open. A process closes new connections when it reaches \
             limits.connections, or half of that for one host.\n\
             Check its log for the cause."
        }
        _ => {
            "Check that the process is running. If its listener.bind is a different address, add \
             --server HOST:PORT"
        }
    };
    format!("cannot reach truemirror at {server}: {cause}\n{advice}")
}

fn refusal_advice(code: ErrorCode) -> &'static str {
    if code.is_coordinator_error() {
        "\nTry again. If the site has other processes, select one with --server HOST:PORT"
    } else if code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
        "\nNothing was changed. If the listener has users, provide an operator's credentials with \
         --command-config FILE"
    } else {
        ""
    }
}

fn outcome_advice(error: &RequestError) -> &'static str {
    if error.outcome_unknown() {
        "\nThe command may have taken effect. To find out, run: truemirror status"
    } else {
        ""
    }
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum OperateError {
    /// The connection failed.
    #[error("{}", connect_failure(.server, .source))]
    Unreachable {
        /// The listener.
        server: Address,
        /// The cause.
        source: ConnectError,
    },
    /// The listener requires a password, and the command has none.
    #[error(
        "truemirror at {0} requires credentials\n\
         Nothing was changed. Provide a username and password, or the certificate of a user, with \
         --command-config FILE"
    )]
    NoCredentials(Address),
    #[error("{0}\nNothing was changed. Until you upgrade, use the command of the older version.")]
    OlderVersion(#[from] OlderVersion),
    /// The port belongs to another program.
    #[error(
        "{server} is not a compatible truemirror listener: {source}\n\
         Set --server to the listener.bind address (port 9494 by default), not to a Kafka broker."
    )]
    NotOurs {
        /// The address.
        server: Address,
        /// The error for the unsupported request.
        source: RequestError,
    },
    /// A request got no response.
    #[error("{server}: {}{}", chain(.source), outcome_advice(.source))]
    Request {
        /// The listener.
        server: Address,
        /// The cause.
        source: RequestError,
    },
    /// The server rejected the whole request.
    #[error("{what}: {}{}", refusal(*.code, .message.as_deref()), refusal_advice(*.code))]
    Refused {
        /// The command or the mirror.
        what: String,
        /// The error.
        code: ErrorCode,
        /// The message of the server.
        message: Option<Arc<str>>,
    },
    /// No topic matches.
    #[error(
        "mirror {mirror}: no topic matches {patterns}\n\
         To list its topics, run: truemirror describe --mirror {mirror}"
    )]
    NoTopic {
        /// The mirror.
        mirror: String,
        /// The patterns of the command line.
        patterns: String,
    },
    /// The file of --command-config has errors.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// The command needs a confirmation, but has neither a terminal nor `--yes`.
    #[error(
        "Nothing was changed: cannot ask for confirmation without a terminal. To proceed, add --yes"
    )]
    NoConsent,
    /// A failover now would lose more than the command line allows.
    #[error("a failover could lose more than your limit allows ({0})")]
    AboveLimit(String),
    /// The command line does not identify one mirror.
    #[error("{0}")]
    Choice(String),
    /// The command must run on another host, or for the mirror in the opposite direction.
    #[error("{0}")]
    Elsewhere(String),
    /// The listener of the configuration file belongs to a process that mirrors other clusters.
    #[error(
        "the truemirror process at {0} mirrors other clusters than this configuration file\n\
         Nothing was changed. Give each deployment its own listener.bind, and start this one: \
         truemirror run"
    )]
    OtherDeployment(Address),
    /// The operator did not confirm.
    #[error("nothing was changed")]
    Declined,
    /// The result cannot be written.
    #[error("cannot write the result: {0}")]
    Output(#[source] std::io::Error),
}

impl OperateError {
    pub(crate) fn no_topic(mirror: &str, selection: &Selection) -> Self {
        Self::NoTopic {
            mirror: mirror.to_owned(),
            patterns: selection.quoted_patterns(),
        }
    }

    pub(crate) fn no_such_mirror() -> Self {
        Self::Choice("there is no such mirror; truemirror list shows all mirrors".to_owned())
    }

    /// True if the command line is incomplete.
    pub const fn is_usage(&self) -> bool {
        matches!(self, Self::NoConsent | Self::Choice(_))
    }

    /// The first line of the message. The other lines give advice about `--server` or about
    /// commands that make changes.
    pub(crate) fn first_line(&self) -> String {
        let message = self.to_string();
        message.lines().next().unwrap_or_default().to_owned()
    }
}

/// Fails if `code` is an error. `what` names the command or the mirror.
pub(crate) fn ensure_accepted(
    what: &str,
    code: ErrorCode,
    message: Option<&Arc<str>>,
) -> Result<(), OperateError> {
    code.ok().map_err(|code| OperateError::Refused {
        what: what.to_owned(),
        code,
        message: message.cloned(),
    })
}

/// Reads the JSON in a response. `what` names the command.
pub(crate) fn decode_report<T: DeserializeOwned>(
    what: &str,
    listener: &ServerArgs,
    json: &[u8],
) -> Result<T, OperateError> {
    serde_json::from_slice(json).map_err(|error| OperateError::Refused {
        what: what.to_owned(),
        code: ErrorCode::CORRUPT_MESSAGE,
        message: Some(format!("cannot parse the report from {}: {error}", listener.server).into()),
    })
}

/// A connection to one listener.
pub(crate) struct Server {
    address: Address,
    connection: Connection,
    timeout: Duration,
    invocation: Option<Arc<Invocation>>,
}

/// The TLS settings and credentials from the command line.
pub(crate) fn secured(args: &ServerArgs) -> Result<Secured, OperateError> {
    let security = match &args.command_config {
        None => Security::default(),
        Some(path) => Security::load(path, args.site())?,
    };
    Ok(Secured::for_command(&security, "listener", args.timeout))
}

/// The pause between two requests to a coordinator that is not ready.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

impl Server {
    /// Connects to the process that the command line names.
    pub(crate) async fn connect(args: &ServerArgs) -> Result<Self, OperateError> {
        let invocation = args.invocation.clone();
        Self::open(&args.server, &secured(args)?, args.timeout, invocation).await
    }

    /// Connects for read-only requests.
    pub(crate) async fn connect_to(
        address: &Address,
        secured: &Secured,
        timeout: Duration,
    ) -> Result<Self, OperateError> {
        Self::open(address, secured, timeout, None).await
    }

    async fn open(
        address: &Address,
        secured: &Secured,
        timeout: Duration,
        invocation: Option<Arc<Invocation>>,
    ) -> Result<Self, OperateError> {
        let unreachable = |source| OperateError::Unreachable {
            server: address.clone(),
            source,
        };
        let tasks = TaskTracker::new();
        let client_id = match &invocation {
            Some(invocation) => client_id_of_command(&invocation.name).into(),
            None => COMMAND_CLIENT_ID.into(),
        };

        let connection = connect(address, secured, client_id, timeout, &tasks)
            .await
            .map_err(unreachable)?;
        check_listener_version(&connection, address)?;
        if lacks_credentials(&connection, secured) {
            return Err(OperateError::NoCredentials(address.clone()));
        }

        Ok(Self {
            address: address.clone(),
            connection,
            timeout,
            invocation,
        })
    }

    /// Sends DescribeClusterMirrors. Fails if the server rejects the whole request.
    pub(crate) async fn describe(
        &self,
        request: &DescribeClusterMirrorsRequest,
    ) -> Result<DescribeClusterMirrorsResponse, OperateError> {
        self.call_checked("describe", request).await
    }

    /// Returns the response, even if it has an error code. Retries until the timeout while the
    /// coordinator is moving or loading.
    pub(crate) async fn call<R: MirrorRequest>(
        &self,
        request: &R,
    ) -> Result<R::Response, OperateError>
    where
        R::Response: MirrorResponse,
    {
        if let Some(invocation) = &self.invocation {
            invocation.note_request(request);
        }

        let deadline = Instant::now() + self.timeout;
        loop {
            let time_left = deadline.saturating_duration_since(Instant::now());
            let response = self.connection.call(request, time_left).await;
            let response = response.map_err(|source| self.request_error(source))?;
            if let Some(invocation) = &self.invocation {
                invocation.note_results(R::results(&response));
            }

            let is_too_late_to_retry = || Instant::now() + RETRY_PAUSE >= deadline;
            if !response.error_code().is_coordinator_error() || is_too_late_to_retry() {
                return Ok(response);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Like [`Self::call`], but fails if the process rejects the request. `what` names the command
    /// or the mirror.
    pub(crate) async fn call_checked<R: MirrorRequest<Response: MirrorResponse>>(
        &self,
        what: &str,
        request: &R,
    ) -> Result<R::Response, OperateError> {
        let response = self.call(request).await?;
        ensure_accepted(what, response.error_code(), response.error_message())?;
        Ok(response)
    }

    fn request_error(&self, source: RequestError) -> OperateError {
        let server = self.address.clone();
        match source {
            RequestError::UnsupportedVersion(_) => OperateError::NotOurs { server, source },
            // Report the whole timeout, which the operator waited for, not the remainder that the
            // last attempt had.
            RequestError::TimedOut { api, .. } => OperateError::Request {
                server,
                source: RequestError::TimedOut {
                    api,
                    after: self.timeout,
                },
            },
            source => OperateError::Request { server, source },
        }
    }
}
