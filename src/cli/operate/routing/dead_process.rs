//! Lets `truemirror status` detect that a mirror's only truemirror process has died on this host.
//! Kafka lists the process as a group member until its session times out, so until then both
//! clusters look healthy.

use truemirror_config::Config;
use truemirror_host::host_name;
use truemirror_kafka::network::errors::is_connection_refused;
use truemirror_readiness::{Finding, Verdict, stopped_process};

use super::route::{SEARCH_TIMEOUT, listener_address};
use crate::operate::connection::server::{OperateError, Server, ServerArgs};

/// Returns a finding if the process is dead. A refused connection proves this only on the process's
/// own host. From another host, a firewall or a listener on a loopback address looks the same.
pub(crate) async fn find(verdict: &Verdict, config: &Config, args: &ServerArgs) -> Option<Finding> {
    let [process] = verdict.processes.as_deref()? else {
        return None;
    };
    let server = listener_address(config);
    let is_on_this_host = process.host_name == Some(host_name());
    let has_configured_port = process.listener.ends_with(&format!(":{}", server.port));
    if !is_on_this_host || !has_configured_port {
        return None;
    }

    let listener = ServerArgs {
        server,
        timeout: SEARCH_TIMEOUT,
        ..args.clone()
    };
    let is_refused = matches!(
        Server::connect(&listener).await,
        Err(OperateError::Unreachable { source, .. }) if is_connection_refused(&source)
    );

    is_refused.then(|| stopped_process(verdict))
}
