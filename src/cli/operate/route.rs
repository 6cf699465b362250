//! Finds the mirror that a command means, and a process that has it, at either site. Must not
//! change anything.

use std::net::Ipv4Addr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use truemirror_config::{FullConfig, Security};
use truemirror_domain::address::Address;
use truemirror_host as host;
use truemirror_preflight::survey;
use truemirror_readiness::{Depth, Report, Verdict};

use super::change::write;
use super::findings::{PATIENCE, report};
use super::route_flags::RouteFlags;
use super::server::{OperateError, ServerArgs};

/// The time limit of each step of a search.
pub(super) const STEP: Duration = Duration::from_millis(1_500);

/// How a command chooses between the mirrors of a pair.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Choice {
    /// The mirror that copies now.
    Active,
    /// Only by name.
    Named,
    /// By name or `--to`, for the command of this name. A repeated command must not move the
    /// clients back.
    Move(&'static str),
}

pub(super) struct Route<'f> {
    flags: &'f RouteFlags,
    pub(super) config: Option<FullConfig>,
    /// The listeners that the command line and the file name, the best first.
    pub(super) listeners: Vec<ServerArgs>,
}

fn listener_of(config: &FullConfig) -> Address {
    let bind = config.listener.bind;
    let ip = if bind.ip().is_unspecified() {
        Ipv4Addr::LOCALHOST.into()
    } else {
        bind.ip()
    };
    config
        .listener
        .advertised
        .clone()
        .unwrap_or_else(|| Address {
            host: ip.to_string().into(),
            port: bind.port(),
        })
}

fn has(report: &Report, mirror: &str) -> bool {
    report
        .mirrors
        .iter()
        .any(|one| one.is_local && one.mirror == mirror)
}

/// The first listener whose report fits.
async fn first(
    listeners: impl IntoIterator<Item = ServerArgs>,
    fits: impl Fn(&Report) -> bool,
) -> Option<(ServerArgs, Report)> {
    let ask = async |args| {
        Some((
            report(&args, &Depth::Names.request(None, STEP), STEP)
                .await
                .ok()?,
            args,
        ))
    };
    let mut asked: FuturesUnordered<_> = listeners.into_iter().map(ask).collect();
    loop {
        if let Some((report, args)) = asked.next().await?.filter(|(report, _)| fits(report)) {
            return Some((args, report));
        }
    }
}

fn at(like: &ServerArgs, address: &str) -> Option<ServerArgs> {
    Some(ServerArgs {
        server: address.parse().ok()?,
        ..like.clone()
    })
}

impl<'f> Route<'f> {
    pub(super) fn new(flags: &'f RouteFlags, given: &ServerArgs) -> Result<Self, OperateError> {
        let mut route = Self {
            flags,
            config: None,
            listeners: vec![given.clone()],
        };
        let Some(path) = flags
            .config
            .as_ref()
            .filter(|_| flags.has_config || !flags.has_server)
        else {
            return Ok(route);
        };
        let config = match FullConfig::load(path) {
            Err(_) if !flags.has_config => return Ok(route),
            loaded => loaded?,
        };
        route.listeners.retain(|_| !flags.has_config);
        let login = given
            .command_config
            .clone()
            .or_else(|| (config.peers != Security::default()).then(|| path.clone()));
        let other = config.load_other_site(path).and_then(Result::ok);
        for site in std::iter::once(&config).chain(&other) {
            let server = if flags.has_server {
                given.server.clone()
            } else {
                listener_of(site)
            };
            route.listeners.push(ServerArgs {
                server,
                command_config: login.clone(),
                ..given.clone()
            });
        }
        route.listeners.dedup_by(|one, other| {
            (&one.server, &one.command_config) == (&other.server, &other.command_config)
        });
        Ok(Self {
            config: Some(config),
            ..route
        })
    }

    /// The best listener that responds. Else the error of the best listener.
    pub(super) async fn nearest(&self) -> Result<(ServerArgs, Report), OperateError> {
        let request = Depth::Names.request(None, STEP);
        let mut errors = Vec::new();
        let mut asked: futures::stream::FuturesOrdered<_> = self
            .listeners
            .iter()
            .map(async |args| (args, report(args, &request, STEP).await))
            .collect();
        while let Some((args, response)) = asked.next().await {
            match response {
                Ok(report) => return Ok((args.clone(), report)),
                Err(error) => errors.push(error),
            }
        }
        Err(errors.into_iter().next().unwrap_or(OperateError::Declined))
    }

    fn choose(
        &self,
        verdicts: &[Verdict],
        mirror: &str,
        choice: Choice,
    ) -> Result<Verdict, OperateError> {
        let mut found: Vec<_> = verdicts
            .iter()
            .filter(|one| {
                (mirror.is_empty() || one.mirror == mirror)
                    && self
                        .flags
                        .to
                        .as_ref()
                        .is_none_or(|to| *to == one.destination.name)
            })
            .collect();
        if found.len() > 1 && choice == Choice::Active {
            found.retain(|one| one.pair.is_none() || one.leads());
        }
        if let [only] = *found {
            return Ok(only.clone());
        }
        let line = |one: &Verdict| {
            let flags = if let Choice::Move(_) = choice {
                one.flags_for_all()
            } else {
                format!("--mirror {}", one.mirror)
            };
            format!(
                "\n  {flags}   (from {} to {})",
                one.source.name, one.destination.name
            )
        };
        Err(OperateError::Choice(
            match verdicts.iter().map(line).collect::<String>() {
                none if none.is_empty() => "the process has an older version, which needs \
                                            --mirror and does not know --to"
                    .to_owned(),
                lines => format!("the command must mean exactly one of these mirrors:{lines}"),
            },
        ))
    }

    /// A process of a mirror, by the members of its group.
    async fn process_of(
        &self,
        verdict: &Verdict,
        like: &ServerArgs,
        choice: Choice,
    ) -> Result<(ServerArgs, Report), OperateError> {
        let mirror = &verdict.mirror;
        let site = &verdict.destination.name;
        let processes = verdict.processes.as_deref();
        let listeners = processes
            .into_iter()
            .flatten()
            .filter_map(|one| at(like, &one.listener))
            .chain(self.listeners.clone());
        if let Some(found) = first(listeners, |report| has(report, mirror)).await {
            return Ok(found);
        }
        let command = match (choice, &self.flags.to) {
            (Choice::Move(verb), Some(to)) => {
                format!("truemirror {verb} --to {to}, with the other flags of this command")
            }
            _ => format!("this command with --mirror {mirror}"),
        };
        Err(OperateError::Elsewhere(match processes.map(<[_]>::first) {
            Some(Some(one)) => format!(
                "mirror {mirror} runs on host {}, and its listener {} does not answer from here. \
                 Run there: {command}",
                one.host, one.listener
            ),
            Some(None) => format!(
                "no process of mirror {mirror} runs. Start truemirror beside {site}, and run \
                 there: {command}"
            ),
            None => format!(
                "no process of mirror {mirror} answers from here. Run on a host of truemirror at \
                 {site}: {command}"
            ),
        }))
    }
}

fn is_only_destination_silent(verdict: &Verdict) -> bool {
    (verdict.source.answers, verdict.destination.answers) == (Some(true), Some(false))
}

/// Names the right half of a pair. Fails if the clients would move to a dead cluster.
fn name_other_half(verdict: &Verdict, all: &[Verdict], verb: &str) -> Result<(), OperateError> {
    let Some(back) = all
        .iter()
        .find(|one| Some(&one.mirror) == verdict.pair.as_ref())
    else {
        return Ok(());
    };
    let from = &verdict.source.name;
    let to = &verdict.destination.name;
    let flags = back.flags_for_all();
    if is_only_destination_silent(verdict) {
        return Err(OperateError::Elsewhere(
            match verdict.source.active_topics > 0 && verdict.destination.active_topics == 0 {
                true => format!("{to} does not answer, so the clients stay at {from}"),
                false => format!(
                    "{to} does not answer. To move the clients to {from}, run: truemirror \
                     failover {flags}"
                ),
            },
        ));
    }
    if !verdict.stands_by() {
        return Ok(());
    }

    let line = match verdict.source.answers {
        Some(true) => format!(
            "{to} is active already. To move the clients to {from}, run: truemirror {verb} \
             {flags}\n"
        ),
        Some(false) | None => format!(
            "{to} was active when it last heard of {from}, which does not answer. If {from} has \
             taken over since, both clusters stay writable when it returns, and truemirror status \
             shows a conflict\n"
        ),
    };
    write(host::stderr(), &line)
}

impl RouteFlags {
    /// True if the command means all topics, unless it names some.
    pub(crate) fn means_all(&self) -> bool {
        self.to.is_some()
    }

    /// Sets the listener of a command that only reads. The command itself reports a listener that
    /// does not respond.
    pub(crate) async fn find_listener(
        &self,
        server: &mut ServerArgs,
        mirror: Option<&str>,
    ) -> Result<(), OperateError> {
        let route = Route::new(self, server)?;
        let found = match mirror {
            _ if route.listeners.len() == 1 => None,
            Some(mirror) => first(route.listeners.clone(), |report| has(report, mirror)).await,
            None => route.nearest().await.ok(),
        };
        *server = found
            .map(|(found, _)| found)
            .or_else(|| route.listeners.first().cloned())
            .unwrap_or_else(|| server.clone());
        Ok(())
    }

    /// Sets the mirror, if it is empty, and the listener.
    pub(crate) async fn find(
        &self,
        server: &mut ServerArgs,
        mirror: &mut String,
        choice: Choice,
    ) -> Result<(), OperateError> {
        let route = Route::new(self, server)?;
        let is_named = !mirror.is_empty() && self.to.is_none();
        let (mut found, mut verdicts) = match (route.nearest().await, &route.config) {
            (Ok((args, report)), _) => (Some((args, report.clone())), report.mirrors),
            (Err(_), Some(config)) if self.has_config || !is_named => (
                None,
                survey::verdicts::of_file(config, Depth::Contact, STEP / 2).await,
            ),
            (Err(_), _) if is_named => return Ok(()),
            (Err(error), _) => return Err(error),
        };
        *server = found
            .as_ref()
            .map(|(args, _)| args)
            .or_else(|| route.listeners.last())
            .unwrap_or(server)
            .clone();
        if !is_named || verdicts.iter().any(|one| one.mirror == *mirror) {
            let mut verdict = route.choose(&verdicts, mirror, choice)?;
            mirror.clone_from(&verdict.mirror);
            let is_in_doubt = |(_, report): &(_, Report)| {
                !verdict.is_local
                    || (verdict.pair.is_some() && (verdict.stands_by() || report.is_impaired))
            };
            let mut asks = found.as_ref().is_some_and(is_in_doubt);
            for patience in [STEP, PATIENCE] {
                let request = Depth::Contact.request(Some(mirror), patience);
                if asks && let Ok(report) = report(server, &request, 2 * patience).await {
                    verdicts = report.mirrors;
                    verdict = route.choose(&verdicts, mirror, choice)?;
                }
                // A slow destination must not get the advice to fail over in the other direction.
                asks &= matches!(choice, Choice::Move(_)) && is_only_destination_silent(&verdict);
            }
            if let Choice::Move(verb) = choice {
                name_other_half(&verdict, &verdicts, verb)?;
            }
            if found.is_none() || !verdict.is_local {
                found = Some(route.process_of(&verdict, server, choice).await?);
            }
        }
        if let Some((args, report)) = found {
            let is_good = |report: &Report| {
                report.coordinates.contains(mirror) || (!report.is_impaired && has(report, mirror))
            };
            let peers = report
                .peers
                .iter()
                .filter(|_| !is_good(&report))
                .filter_map(|peer| at(&args, peer));
            *server = first(peers, is_good)
                .await
                .map_or(args, |(better, _)| better);
        }
        Ok(())
    }
}
