//! `truemirror follow`: asks both sites of a mirrored pair of clusters which cluster is active,
//! once a second, and runs the user's command whenever that changes. Users point a DNS name or a
//! proxy at the active cluster this way. This file has the polling loop;
//! `domain::failback::follower` chooses the cluster from the responses.

mod memory;
mod sites;
mod user_command;

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;
use tracing::{error, info, warn};
use truemirror_config::is_topic_name;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::follower::{Follower, FollowerStatus};
use truemirror_kafka::network::http::parse_url;
use truemirror_security::SecretError;

use self::memory::{StateFile, StateFileError};
use self::sites::Sites;
use self::user_command::Announcement;

const POLL_PAUSE: Duration = Duration::from_secs(1);

/// Arguments of `follow`.
#[derive(Debug, Args)]
pub struct FollowArgs {
    /// The HTTP endpoint of a truemirror process; repeat it for both sites
    #[arg(long = "url", value_name = "URL", required = true, value_parser = base_url)]
    pub urls: Vec<String>,
    /// Follow only this topic, for a pair whose topics move separately
    #[arg(long, value_name = "TOPIC", value_parser = topic_name)]
    pub topic: Option<String>,
    /// The file in which the last choice outlasts a restart
    #[arg(long, value_name = "FILE")]
    pub state_file: PathBuf,
    /// A file with the token of http.token_file
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// The CAs of HTTPS endpoints. Default: the system's CAs
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// The program to run, with its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

fn base_url(text: &str) -> Result<String, &'static str> {
    match parse_url(text) {
        Ok(url) if url.query().is_none() && !text.contains('@') => {
            Ok(text.trim_end_matches('/').to_owned())
        }
        _ => Err("expected a URL without a query or a password, such as http://west:9495"),
    }
}

fn topic_name(text: &str) -> Result<String, &'static str> {
    is_topic_name(text)
        .then(|| text.to_owned())
        .ok_or("expected the name of one topic")
}

/// Why `follow` did not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowError {
    #[error(transparent)]
    StateFile(#[from] StateFileError),
    #[error("cannot read --token-file")]
    Token(#[from] SecretError),
    #[error("cannot listen for signals")]
    Signals(#[from] io::Error),
}

/// Runs until SIGTERM or SIGINT.
pub(crate) async fn follow(args: &FollowArgs) -> Result<(), FollowError> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let sites = Sites::new(args)?;
    let memory = StateFile::open(&args.state_file, args.topic.clone())?;

    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = poll(sites, memory, &args.command) => {}
    }
    Ok(())
}

async fn poll(mut sites: Sites, mut memory: StateFile, command: &[OsString]) {
    let mut follower = Follower {
        choice: memory.choice(),
    };
    let mut last_outlook = FollowerStatus::Settled;
    let mut announced = None;

    loop {
        let outlook = follower.observe(&sites.ask().await);
        if outlook == FollowerStatus::Conflict && last_outlook != outlook {
            error!(
                "the sites disagree with each other or with the last choice, so the address stays \
                 as it is. Run truemirror status. If it shows no conflict, confirm the active \
                 cluster with: truemirror switch --to CLUSTER"
            );
        }
        last_outlook = outlook;

        // A full disk must not keep clients on a dead cluster, so the command runs even if saving
        // fails.
        if let Err(error) = memory.save(follower.choice.as_ref()) {
            error!(error = %chain(&error), "a restart may return to an older choice");
        }

        let due = follower.choice.clone().map(|choice| Announcement {
            choice,
            is_moving: outlook == FollowerStatus::Moving,
        });
        if let Some(due) = due.filter(|due| announced.as_ref() != Some(due)) {
            // A failed command may have done part of its work. `announced` is then `None`, so the
            // command runs again in the next poll, even if the choice returns to the previous
            // cluster.
            announced = announce(due, command).await;
        }
        sleep(POLL_PAUSE).await;
    }
}

/// Runs the user's command, and returns the announcement if the command has succeeded.
async fn announce(announcement: Announcement, command: &[OsString]) -> Option<Announcement> {
    let state = announcement.state();
    let cluster = &announcement.choice.cluster;
    let generation = announcement.choice.generation;

    match announcement.run(command).await {
        Ok(()) => {
            info!(state, cluster, generation, "the command has succeeded");
            Some(announcement)
        }
        Err(error) => {
            warn!(state, cluster, error = %chain(&error), "the command has failed, retrying");
            None
        }
    }
}
