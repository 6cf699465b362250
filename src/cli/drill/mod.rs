//! `truemirror drill`: tests and times a failover with a temporary topic, the canary. The command
//! runs a complete truemirror instance for that topic alone, alongside the processes of the real
//! mirrors. It never touches other topics or consumer groups.

mod canary;
mod configuration;
mod report;
mod steps;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tokio::net::TcpSocket;
use truemirror_config::{Config, ConfigErrors};
use truemirror_domain::address::Address;
use truemirror_domain::error_chain::chain;
use truemirror_domain::topics::drill::canary_topic;
use truemirror_domain::topics::read_only::ReadOnlyPolicy;
use truemirror_inventory::Endpoint;
use truemirror_kafka::cluster::Cluster;
use truemirror_preflight::mirrors::{NotOneMirror, only};
use truemirror_terminal::arguments::ConfigArgs;

use self::canary::{Canary, StepError};
use self::configuration::{drill_config_text, reset_settings_of_real_topics};
pub use self::report::{DrillReport, Loss};

/// Arguments of `drill`.
#[derive(Debug, Args)]
pub struct DrillArgs {
    /// The configuration.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// The mirror whose clusters are tested; optional if there is only one
    #[arg(long, short, value_name = "NAME")]
    pub mirror: Option<String>,
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
}

/// Why a drill could not begin.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The configuration has errors.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// The command line does not select exactly one mirror of the configuration file.
    #[error(transparent)]
    Mirror(#[from] NotOneMirror),
    /// The address of a cluster is invalid.
    #[error("{0}")]
    Address(String),
    /// No free port is available for the drill's listener.
    #[error("cannot prepare the drill: {0}")]
    Prepare(#[from] io::Error),
}

/// Runs one drill. `run` must run truemirror with the given configuration until its future is
/// dropped. The path passed to it is empty: a drill writes no files, so that it works on a
/// read-only file system.
///
/// # Errors
/// See [`DrillError`]. A failed step is part of the report.
pub async fn drill(
    args: &DrillArgs,
    site: Option<&str>,
    run: impl AsyncFnOnce(Config, PathBuf) -> Result<(), String>,
) -> Result<DrillReport, DrillError> {
    let (config, tables) = Config::load_tables(&args.config.config, site)?;
    let mirror = only(&config, args.mirror.as_deref())?;
    let name = canary_topic(&mirror.name);

    let (listener, _reservation) = reserve_port()?;
    let text = drill_config_text(&tables, &mirror.name, &name, &listener);
    let mut drill_config = Config::parse("the configuration of the drill", &text, site)?;
    reset_settings_of_real_topics(&mut drill_config);

    let cluster = |endpoint: Endpoint<'_>| {
        let cluster = Cluster::new(endpoint.options());
        cluster.map_err(|error| DrillError::Address(chain(&error).to_string()))
    };
    let canary = Canary {
        source: cluster(Endpoint::source(&config, mirror))?,
        destination: cluster(Endpoint::destination(&config))?,
        state_topic: format!("{name}.state").into(),
        name,
        denies_writes: mirror.read_only == ReadOnlyPolicy::Acl,
        copies_groups: mirror.groups.sync,
        request_timeout: config.destination.connection.request_timeout,
    };

    let mut report = DrillReport::new(&mirror.name);
    if steps::prepare(&canary, &mut report).await.is_ok() {
        let running = run(drill_config, PathBuf::new());
        tokio::select! {
            ended = running => {
                let message = ended.err().unwrap_or_else(|| "interrupted".to_owned());
                let name = "run truemirror for the canary topic";
                report.add(name, Duration::ZERO, &Err(StepError(message)));
            }
            // The report has the outcome.
            _ = steps::fail_over(&canary, &listener, &mut report) => {}
        }
    }

    steps::clean_up(&canary, &mut report).await;
    canary.source.close().await;
    canary.destination.close().await;
    Ok(report)
}

/// Reserves a free local port. While the socket is open, the system assigns the port to no other
/// socket. The socket does not listen, so a listener can still bind the port by its number.
fn reserve_port() -> io::Result<(Address, TcpSocket)> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(([127, 0, 0, 1], 0).into())?;

    let address = Address {
        host: "127.0.0.1".into(),
        port: socket.local_addr()?.port(),
    };
    Ok((address, socket))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_reserved_port_stays_in_use_until_the_listener_binds_it() {
        let (address, _reservation) = reserve_port().unwrap();
        let address = address.to_string().parse().unwrap();
        let refused = TcpSocket::new_v4().unwrap().bind(address).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AddrInUse);
        truemirror_host::Listener::bind(address).await.unwrap();
    }
}
