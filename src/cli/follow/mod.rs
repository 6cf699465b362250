//! `truemirror follow`: asks both sites of a mirrored pair of clusters which cluster is active,
//! once a second, and runs the user's command whenever that changes. Users point a DNS name or a
//! proxy at the active cluster this way. This file has the polling loop;
//! `domain::failback::follower` chooses the cluster from the responses.

mod announcer;
mod memory;
mod process_group;
mod sites;
mod user_command;

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::error;
use truemirror_config::is_topic_name;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::follower::{Follower, FollowerStatus};
use truemirror_host::{programs, systemd};
use truemirror_kafka::network::http::parse_url;

use self::announcer::keep_announcing;
use self::memory::{StateFile, StateFileError};
use self::sites::{Sites, TokenError};
use self::user_command::Announcement;
use crate::exit;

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
    /// A file with the token of http.token_file; give one for all sites, or one for each --url in
    /// the same order
    #[arg(long = "token-file", value_name = "FILE")]
    pub token_files: Vec<PathBuf>,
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
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error(
        "the command {} does not exist, or this user may not execute it; check its path and its \
         permissions, and pass its arguments as separate words",
        .0.display()
    )]
    MissingCommand(OsString),
    #[error("cannot listen for signals")]
    Signals(#[from] io::Error),
}

impl FollowError {
    pub(crate) const fn exit_code(&self) -> u8 {
        match self {
            Self::Token(TokenError::Count { .. }) => exit::USAGE,
            _ => exit::BAD_CONFIG,
        }
    }
}

/// Runs until SIGTERM or SIGINT.
pub(crate) async fn follow(args: &FollowArgs) -> Result<(), FollowError> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let sites = Sites::new(args)?;
    if let Some(program) = args.command.first()
        && programs::is_missing(program)
    {
        return Err(FollowError::MissingCommand(program.clone()));
    }
    let memory = StateFile::open(&args.state_file, args.topic.clone())?;
    systemd::notify_ready();

    let (latest_sender, latest) = watch::channel(None);
    let (applied_sender, applied) = watch::channel(None);
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = poll(sites, memory, latest_sender, applied) => {}
        () = keep_announcing(&args.command, latest, applied_sender) => {}
    }
    Ok(())
}

/// Publishes what the command must be told in `latest`, and reports `applied` to the sites.
async fn poll(
    mut sites: Sites,
    mut memory: StateFile,
    latest: watch::Sender<Option<Announcement>>,
    mut applied: watch::Receiver<Option<i64>>,
) {
    let mut follower = Follower {
        choice: memory.choice(),
    };
    let mut last_outlook = FollowerStatus::Settled;

    loop {
        // A switch or failover waits for the applied generation. So a new one starts the next poll
        // at once, even while this poll waits for a dead site.
        let generation = *applied.borrow_and_update();
        let answers = tokio::select! {
            answers = sites.ask(generation) => answers,
            Ok(()) = applied.changed() => continue,
        };

        let outlook = follower.observe(&answers);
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

        latest.send_replace(follower.choice.clone().map(|choice| Announcement {
            choice,
            is_moving: outlook == FollowerStatus::Moving,
        }));
        tokio::select! {
            () = sleep(POLL_PAUSE) => {}
            Ok(()) = applied.changed() => {}
        }
    }
}
