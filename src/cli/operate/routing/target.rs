//! Works out which mirror a command applies to, from `--mirror`, `--to` or the current direction of
//! a pair, and finds a running process for that mirror at either site. It decides by the verdicts
//! of the processes, which also name each mirror's clusters. It changes nothing.

use truemirror_domain::reasons::Code;
use truemirror_preflight::survey;
use truemirror_readiness::{Depth, Report, Verdict};

use super::route::{
    Responder, Route, SEARCH_TIMEOUT, first_responder, member_listeners, peer_listeners,
    runs_mirror,
};
use crate::operate::arguments::{MirrorArgs, RouteArgs};
use crate::operate::connection::findings::{CLUSTER_TIMEOUT, request_report, warnings};
use crate::operate::connection::server::{OperateError, ServerArgs};
use crate::operate::output::clusters::Clusters;
use crate::operate::output::console::eprint;

/// The mirror that a command changes, and the listener to send the requests to.
#[derive(Debug)]
pub struct Target {
    pub server: ServerArgs,
    pub mirror: String,
    pub(crate) clusters: Clusters,
}

impl Target {
    /// A mirror of which only the name is known.
    pub fn new(server: ServerArgs, mirror: &str) -> Self {
        Self {
            server,
            mirror: mirror.to_owned(),
            clusters: Clusters::unnamed(mirror),
        }
    }
}

/// How a command chooses between the mirrors of a pair.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Choice<'a> {
    /// The mirror that is currently replicating.
    Active,
    /// The mirror that the nearest process runs, for a command that acts on both mirrors.
    Nearest,
    /// Only by name.
    Named,
    /// For a switch or failover: by name or by the cluster in `--to`. Never by the current
    /// direction, because repeating the command would then move the clients back.
    Move { to: Option<&'a str> },
}

impl<'a> Choice<'a> {
    const fn destination(self) -> Option<&'a str> {
        match self {
            Self::Move { to, .. } => to,
            Self::Active | Self::Nearest | Self::Named => None,
        }
    }

    const fn moves_clients(self) -> bool {
        matches!(self, Self::Move { .. })
    }
}

/// Finds the mirror and the process for a command. Fails if the command line matches several
/// mirrors or none, or if no process of the mirror responds.
pub(crate) async fn find_target(
    args: &MirrorArgs,
    route_args: &RouteArgs,
    choice: Choice<'_>,
) -> Result<Target, OperateError> {
    let search = Search::begin(args, route_args).await?;
    Box::pin(search.target(choice)).await
}

/// The search for a command's target, once the nearest process has responded or failed to.
pub(crate) struct Search<'a> {
    args: &'a MirrorArgs,
    route_args: &'a RouteArgs,
    route: Route,
    nearest: Result<Responder, OperateError>,
}

impl<'a> Search<'a> {
    pub(crate) async fn begin(
        args: &'a MirrorArgs,
        route_args: &'a RouteArgs,
    ) -> Result<Self, OperateError> {
        let route = Route::new(&args.server, route_args)?;
        eprint(&warnings(route.faulty_file().as_slice()))?;
        let nearest = route.nearest().await;
        Ok(Self {
            args,
            route_args,
            route,
            nearest,
        })
    }

    /// The mirror whose running switch leaves the cluster that the command names, with a process
    /// that runs it. `None` if there is no such switch, or if no such process responds.
    pub(crate) async fn opposite_switch(&self, to: Option<&str>) -> Option<Target> {
        let Responder { listener, report } = self.nearest.as_ref().ok()?;
        let verdict = opposite_switch(&report.mirrors, self.args.name(), to)?;
        let mirror = &verdict.mirror;

        let mut server = listener.clone();
        if !verdict.is_local {
            let request = Depth::Contact.request(Some(mirror), SEARCH_TIMEOUT);
            let report = request_report(listener, &request, 2 * SEARCH_TIMEOUT).await;
            let verdicts = report.iter().flat_map(|report| &report.mirrors);
            let members = verdicts.flat_map(|verdict| member_listeners(verdict, listener));
            server = self
                .route
                .running(mirror, members.collect())
                .await?
                .listener;
        }
        Some(Target {
            server,
            mirror: mirror.clone(),
            clusters: Clusters::of(verdict.clone()),
        })
    }

    pub(crate) async fn target(self, choice: Choice<'_>) -> Result<Target, OperateError> {
        let Self {
            args,
            route_args,
            route,
            nearest,
        } = self;
        // A name without --to needs no verdict.
        let sufficient_name = match choice.destination() {
            Some(_) => None,
            None => args.name(),
        };

        let older = match &nearest {
            Err(OperateError::OlderVersion(older)) => Some(older.clone()),
            Ok(_) | Err(_) => None,
        };
        let (mut responder, verdicts) = match nearest {
            Ok(responder) => {
                let verdicts = responder.report.mirrors.clone();
                (Some(responder), verdicts)
            }
            Err(error @ (OperateError::OtherDeployment(_) | OperateError::Config(_))) => {
                return Err(error);
            }
            Err(error) => match (&route.config, sufficient_name) {
                (Some(config), _) if route_args.is_config_given || sufficient_name.is_none() => {
                    let verdicts =
                        survey::verdicts::of_file(config, Depth::Contact, SEARCH_TIMEOUT / 2);
                    (None, verdicts.await)
                }
                // No process responds. The command will report that error when it sends its own
                // request.
                (_, Some(name)) => return Ok(Target::new(args.server.clone(), name)),
                (_, None) => return Err(error),
            },
        };
        let listener = match &responder {
            Some(responder) => responder.listener.clone(),
            None => route.listeners.last().unwrap_or(&args.server).clone(),
        };

        let (mirror, clusters) = match sufficient_name {
            Some(name) if !verdicts.iter().any(|verdict| verdict.mirror == name) => {
                (name.to_owned(), Clusters::unnamed(name))
            }
            _ => {
                let choosing =
                    choose_mirror(&route, verdicts, args.name(), choice, responder.as_mut());
                let verdict = Box::pin(choosing).await?;
                if responder.is_none() || !verdict.is_local {
                    // An older process must not hide one that can run a failover, so it is reported
                    // only if there is no other.
                    let found = find_process(&route, &verdict, &listener, choice).await;
                    responder =
                        Some(found.map_err(|error| older.map_or(error, OperateError::from))?);
                }
                (verdict.mirror.clone(), Clusters::of(verdict))
            }
        };

        let server = match responder {
            Some(responder) => healthy_listener(responder, &mirror).await,
            None => listener,
        };
        Ok(Target {
            server,
            mirror,
            clusters,
        })
    }
}

/// The one mirror that is switching topics away from the cluster that `--mirror` and `--to` name.
fn opposite_switch<'v>(
    verdicts: &'v [Verdict],
    name: Option<&str>,
    to: Option<&str>,
) -> Option<&'v Verdict> {
    let leads_to = |to: &str| {
        verdicts
            .iter()
            .any(|verdict| verdict.destination.name == to)
    };
    let is_named = |verdict: &Verdict| match (name, to) {
        (_, Some(to)) if verdict.source.name != to => false,
        (Some(name), _) if verdict.pair.as_deref() == Some(name) => true,
        (Some(name), Some(_)) => verdict.mirror == name,
        // Without a pair, --to may mean another mirror that leads to the same cluster.
        (None, Some(to)) => verdict.pair.is_some() || !leads_to(to),
        (_, None) => false,
    };

    let mut switching = verdicts
        .iter()
        .filter(|verdict| verdict.has(Code::SwitchRuns) && is_named(verdict));
    switching.next().filter(|_| switching.next().is_none())
}

/// The verdict of the mirror that the command refers to. If the first report leaves the mirror's
/// direction uncertain, the process is asked to contact the clusters. If only
/// another process reaches the destination, that one replaces `responder`.
async fn choose_mirror(
    route: &Route,
    mut verdicts: Vec<Verdict>,
    name: Option<&str>,
    choice: Choice<'_>,
    mut responder: Option<&mut Responder>,
) -> Result<Verdict, OperateError> {
    let mut verdict = only_match(&verdicts, name, choice)?;
    let mirror = verdict.mirror.clone();

    if let Some(responder) = responder.as_deref_mut()
        && is_direction_uncertain(&verdict, &responder.report)
    {
        for timeout in [SEARCH_TIMEOUT, CLUSTER_TIMEOUT] {
            let request = Depth::Contact.request(Some(&mirror), timeout);
            if let Ok(report) = request_report(&responder.listener, &request, 2 * timeout).await {
                responder.report = report;
            }
            verdict = only_match(&responder.report.mirrors, Some(&mirror), choice)?;

            if is_only_destination_unreachable(&verdict)
                && let Some(other) = route
                    .better_connected(&responder.listener, &responder.report, &mirror)
                    .await
            {
                *responder = other;
                verdict = only_match(&responder.report.mirrors, Some(&mirror), choice)?;
            }

            // A destination that is merely slow must not lead to the advice to fail over in the
            // other direction, so it gets a second attempt with a longer timeout.
            if !(choice.moves_clients() && is_only_destination_unreachable(&verdict)) {
                break;
            }
        }
        verdicts.clone_from(&responder.report.mirrors);
    }

    if choice.moves_clients() {
        check_direction(&verdict, &verdicts, responder.as_deref())?;
    }
    Ok(verdict)
}

fn is_direction_uncertain(verdict: &Verdict, report: &Report) -> bool {
    !verdict.is_local || (verdict.pair.is_some() && (verdict.stands_by() || report.is_impaired))
}

fn is_only_destination_unreachable(verdict: &Verdict) -> bool {
    verdict.source.answers == Some(true) && verdict.destination.answers == Some(false)
}

/// The one verdict that matches `--mirror` and `--to`. The error lists all mirrors.
fn only_match(
    verdicts: &[Verdict],
    name: Option<&str>,
    choice: Choice<'_>,
) -> Result<Verdict, OperateError> {
    let destination = choice.destination();
    let mut candidates: Vec<_> = verdicts
        .iter()
        .filter(|verdict| name.is_none_or(|name| verdict.mirror == name))
        .filter(|verdict| destination.is_none_or(|name| verdict.destination.name == name))
        .collect();
    if candidates.len() > 1 && choice == Choice::Active {
        candidates.retain(|verdict| verdict.pair.is_none() || verdict.leads());
    }
    if candidates.len() > 1 && choice == Choice::Nearest {
        candidates.retain(|verdict| verdict.is_local);
    }
    if let [only] = *candidates {
        return Ok(only.clone());
    }

    if let Some(text) = failback_advice(verdicts, name, choice) {
        return Err(OperateError::Choice(text));
    }
    if verdicts.is_empty() {
        return Err(OperateError::no_such_mirror());
    }

    let mut text = "specify exactly one of these directions:".to_owned();
    for verdict in verdicts {
        let flags = if choice.moves_clients() {
            verdict.flags_for_all()
        } else {
            format!("--mirror {}", verdict.mirror)
        };
        let from = &verdict.source.name;
        let to = &verdict.destination.name;
        text.push_str(&format!("\n  {flags}   (from {from} to {to})"));
    }
    Err(OperateError::Choice(text))
}

/// Explains the failback, if `--to` names a cluster that is only the source of one-way mirrors.
fn failback_advice(verdicts: &[Verdict], name: Option<&str>, choice: Choice<'_>) -> Option<String> {
    let to = choice.destination()?;
    if verdicts
        .iter()
        .any(|verdict| verdict.destination.name == to)
    {
        return None;
    }

    let mut named = verdicts
        .iter()
        .filter(|verdict| name.is_none_or(|name| verdict.mirror == name));
    let forward = named.find(|verdict| verdict.source.name == to)?;
    let from = &forward.destination.name;
    Some(format!(
        "nothing mirrors from {from} to {to}, so topics cannot move there. Nothing was changed.\n\
         A failback needs a reverse mirror, which first copies the newer records to {to}. Follow \
         docs/runbook/way-back.md, which starts with: truemirror reverse"
    ))
}

/// For a pair: fails if the clients would move to an unreachable cluster, and warns if an
/// unreachable source may have become active in the meantime.
fn check_direction(
    verdict: &Verdict,
    verdicts: &[Verdict],
    responder: Option<&Responder>,
) -> Result<(), OperateError> {
    let is_reverse_mirror = |other: &&Verdict| Some(&other.mirror) == verdict.pair.as_ref();
    let Some(reverse_mirror) = verdicts.iter().find(is_reverse_mirror) else {
        return Ok(());
    };
    let from = &verdict.source.name;
    let to = &verdict.destination.name;
    let flags = reverse_mirror.flags_for_all();

    if is_only_destination_unreachable(verdict) {
        let are_clients_at_source =
            verdict.source.active_topics > 0 && verdict.destination.active_topics == 0;
        // A process without its state knows neither the active cluster nor the other processes of
        // its site, which may well reach the destination. Its word is no reason for a failover.
        let cut_off = responder.filter(|process| verdict.is_local && process.report.is_loading);
        let text = if let Some(process) = cut_off {
            format!(
                "{to} is unreachable from the process at {}, which has not read its state yet. \
                 Nothing was changed.\n\
                 If the site has other processes, select one with --server HOST:PORT. Otherwise, \
                 for the next step, run: truemirror status",
                process.listener.server
            )
        } else if are_clients_at_source {
            format!("{to} is unreachable, so {from} remains active")
        } else {
            format!(
                "{to} is unreachable. To move the clients to {from}, run: truemirror failover \
                 {flags}"
            )
        };
        return Err(OperateError::Elsewhere(text));
    }
    if !verdict.stands_by() || verdict.source.answers == Some(true) {
        return Ok(());
    }

    eprint(&format!(
        "{to} was active when it last had contact with {from}, which is now unreachable.\n\
         If {from} has become active since then, both will be writable when it comes back, and \
         truemirror status will show a conflict.\n"
    ))
}

/// Finds a process that runs the mirror, among the members of its group and the configured
/// listeners. The error says where to run the command instead.
async fn find_process(
    route: &Route,
    verdict: &Verdict,
    listener: &ServerArgs,
    choice: Choice<'_>,
) -> Result<Responder, OperateError> {
    let mirror = &verdict.mirror;
    let processes = verdict.processes.as_deref();

    let members = member_listeners(verdict, listener);
    if let Some(responder) = route.running(mirror, members).await {
        return Ok(responder);
    }

    let site = &verdict.destination.name;
    let repeat = match choice {
        Choice::Nearest | Choice::Named | Choice::Move { .. } => {
            "run this command again".to_owned()
        }
        Choice::Active => format!("run this command again with --mirror {mirror}"),
    };
    let has_sites = route
        .config
        .as_ref()
        .is_some_and(|config| config.other_site.is_some());
    let site_flag = if has_sites {
        format!(" --site {site}")
    } else {
        String::new()
    };

    let text = match processes {
        Some([process, ..]) => format!(
            "This command needs truemirror at {site}, but this host cannot reach its listener {}.\n\
             Log in to its host {}, and {repeat}",
            process.listener, process.host
        ),
        Some([]) => format!(
            "truemirror is not running at {site}. Start it there before you {repeat}: truemirror \
             run{site_flag}"
        ),
        None => {
            format!(
                "This command needs truemirror at {site}, which this host cannot reach.\n\
                 Log in to one of its hosts, and {repeat}"
            )
        }
    };
    Err(OperateError::Elsewhere(text))
}

/// Returns the listener of `responder` if that process coordinates the mirror, or runs it and has
/// no problems of its own. Otherwise prefers another process at its site that does.
async fn healthy_listener(responder: Responder, mirror: &str) -> ServerArgs {
    let is_healthy = |report: &Report| {
        let is_coordinator = report.coordinates.iter().any(|name| name == mirror);
        is_coordinator || (!report.is_impaired && runs_mirror(report, mirror))
    };
    if is_healthy(&responder.report) {
        return responder.listener;
    }

    let peers = peer_listeners(&responder.report, &responder.listener);
    let peer = first_responder(peers, is_healthy).await;
    peer.unwrap_or(responder).listener
}
