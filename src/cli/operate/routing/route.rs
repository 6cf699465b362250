//! Finds a running truemirror process for a command to talk to. A *route* is the list of listener
//! addresses to try, taken from `--server` and from the configuration file. This file probes them
//! for one that responds. It changes nothing, and leaves the choice of the mirror to `target`.

use std::net::Ipv4Addr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{FuturesOrdered, FuturesUnordered};
use truemirror_config::{Config, ConfigErrors, Security};
use truemirror_domain::address::Address;
use truemirror_domain::reasons::Code;
use truemirror_readiness::Severity::ActionNeeded;
use truemirror_readiness::{Depth, Finding, Report, Verdict};
use truemirror_wire::mirror_rpc::DescribeReadinessRequest;

use super::deployment::is_other_deployment;
use crate::operate::arguments::RouteArgs;
use crate::operate::connection::findings::request_report;
use crate::operate::connection::server::{OperateError, ServerArgs};

/// The timeout for each probe.
pub(crate) const SEARCH_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The listeners at which a process may be reached.
pub(crate) struct Route {
    /// `None` if `--server` takes precedence over the configuration file, or if that cannot be
    /// loaded.
    pub(crate) config: Option<Config>,
    /// The errors of a file that was only used to find the listeners.
    errors: Option<ConfigErrors>,
    /// The listeners from the command line and the configuration file, in order of preference.
    pub(crate) listeners: Vec<ServerArgs>,
    /// The deployment, if the operator has chosen it by its file and not by `--server`.
    deployment: Option<Box<Config>>,
}

/// A process that has responded.
pub(crate) struct Responder {
    pub(crate) listener: ServerArgs,
    pub(crate) report: Report,
}

impl Route {
    pub(crate) fn new(given: &ServerArgs, args: &RouteArgs) -> Result<Self, OperateError> {
        let without_file = Self {
            config: None,
            listeners: vec![given.clone()],
            errors: None,
            deployment: None,
        };
        if args.is_server_given && !args.is_config_given {
            return Ok(without_file);
        }

        let path = &args.config;
        let (config, errors) = match Config::load(path, given.site()) {
            Ok(config) => (config, None),
            Err(errors) => match Config::salvage(path, given.site()) {
                Some(config) => (config, Some(errors)),
                None if args.is_config_given => return Err(errors.into()),
                None => return Ok(without_file),
            },
        };

        let other_name = config.other_site.as_deref();
        let other_site = other_name.and_then(|site| Config::salvage(path, Some(site)));
        let has_credentials = config.peers != Security::default();
        let credentials_file = match &given.command_config {
            Some(file) => Some(file),
            None => has_credentials.then_some(path),
        };

        let mut listeners = Vec::new();
        if !args.is_config_given {
            listeners.push(given.clone());
        }
        for site in std::iter::once(&config).chain(&other_site) {
            let server = if args.is_server_given {
                given.server.clone()
            } else {
                listener_address(site)
            };
            listeners.push(ServerArgs {
                server,
                command_config: credentials_file.cloned(),
                ..given.clone()
            });
        }
        listeners.dedup_by(|later, earlier| {
            later.server == earlier.server && later.command_config == earlier.command_config
        });

        Ok(Self {
            config: errors.is_none().then(|| config.clone()),
            errors,
            listeners,
            deployment: (args.is_config_given && !args.is_server_given).then(|| config.into()),
        })
    }

    /// The finding about a configuration file with errors.
    pub(crate) fn faulty_file(&self) -> Option<Finding> {
        let errors = self.errors.as_ref()?;
        let text =
            format!("the running processes ignore this file, and could not restart\n{errors}");
        let remedy = "correct the file";
        Some(Finding::new(
            ActionNeeded,
            Code::ConfigDiffers,
            text,
            remedy,
        ))
    }

    /// Asks a process for the names of its mirrors. Fails if it belongs to another deployment.
    async fn probe(&self, listener: ServerArgs) -> Result<Responder, OperateError> {
        let responder = ask_for_names(listener).await?;
        if let Some(config) = &self.deployment
            && Box::pin(is_other_deployment(config, &responder.report.mirrors)).await
        {
            return Err(OperateError::OtherDeployment(responder.listener.server));
        }
        Ok(responder)
    }

    /// The first process of the deployment to respond that runs `mirror`, among the route's
    /// listeners and `more`.
    pub(crate) async fn running(&self, mirror: &str, more: Vec<ServerArgs>) -> Option<Responder> {
        let listeners = more.into_iter().chain(self.listeners.clone());
        let responses = listeners.map(|listener| self.probe(listener)).collect();
        first_fitting(responses, |report| runs_mirror(report, mirror)).await
    }

    /// The most preferred listener that responds. If none does, the error of the first one, or of
    /// one that belongs to another deployment.
    pub(crate) async fn nearest(&self) -> Result<Responder, OperateError> {
        let listeners = self.listeners.iter().cloned();
        let mut responses: FuturesOrdered<_> =
            listeners.map(|listener| self.probe(listener)).collect();

        let mut first_error = None;
        while let Some(response) = responses.next().await {
            match response {
                Ok(responder) => return Ok(responder),
                Err(error @ OperateError::OtherDeployment(_)) => first_error = Some(error),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        // The errors of the file may be why no process was found.
        let of_file = self.errors.clone().filter(|_| self.deployment.is_some());
        let error = of_file.map(OperateError::from).or(first_error);
        Err(error.unwrap_or(OperateError::Declined))
    }

    /// Looks for a process that runs `mirror` and reaches its destination, although the `report` of
    /// the process at `asked` calls that cluster unreachable. The result has a report of the depth
    /// `Contact`.
    ///
    /// Processes learn of each other from their group on the destination, so one that has never
    /// reached it cannot ask the others itself. The opposite site of a pair can name them.
    pub(crate) async fn better_connected(
        &self,
        asked: &ServerArgs,
        report: &Report,
        mirror: &str,
    ) -> Option<Responder> {
        let request = Depth::Contact.request(Some(mirror), SEARCH_TIMEOUT);
        let reaches_destination = |report: &Report| {
            let mut verdicts = report.mirrors.iter();
            verdicts.any(|verdict| {
                verdict.mirror == mirror && verdict.destination.answers == Some(true)
            })
        };
        let ask_others = |report: &Report| {
            let members = report.mirrors.iter();
            let mut listeners: Vec<_> = members
                .flat_map(|verdict| member_listeners(verdict, asked))
                .chain(peer_listeners(report, asked))
                .chain(self.listeners.clone())
                .collect();
            listeners.retain(|listener| listener.server != asked.server);

            let ask = |listener| ask(listener, &request, 2 * SEARCH_TIMEOUT);
            listeners.into_iter().map(ask).collect()
        };

        let witness = first_fitting(ask_others(report), reaches_destination).await?;
        let fits = |report: &Report| runs_mirror(report, mirror) && reaches_destination(report);
        if fits(&witness.report) {
            return Some(witness);
        }
        first_fitting(ask_others(&witness.report), fits).await
    }
}

/// The listener for a read-only command. If none responds, returns the preferred one, so that the
/// command itself reports the error.
pub(crate) async fn find_listener(
    given: &ServerArgs,
    mirror: Option<&str>,
    args: &RouteArgs,
) -> Result<ServerArgs, OperateError> {
    let route = Route::new(given, args)?;

    let preferred = route.listeners.first().unwrap_or(given).clone();
    if route.listeners.len() == 1 && route.deployment.is_none() {
        return Ok(preferred);
    }

    if let Some(mirror) = mirror
        && let Some(responder) = route.running(mirror, Vec::new()).await
    {
        return Ok(responder.listener);
    }
    match route.nearest().await {
        Ok(responder) => Ok(responder.listener),
        Err(error @ (OperateError::OtherDeployment(_) | OperateError::Config(_))) => Err(error),
        Err(_) => Ok(preferred),
    }
}

/// Asks all listeners concurrently, and returns the first to respond with a report that `fits`.
pub(crate) async fn first_responder(
    listeners: Vec<ServerArgs>,
    fits: impl Fn(&Report) -> bool,
) -> Option<Responder> {
    first_fitting(listeners.into_iter().map(ask_for_names).collect(), fits).await
}

async fn first_fitting(
    mut responses: FuturesUnordered<impl Future<Output = Result<Responder, OperateError>>>,
    fits: impl Fn(&Report) -> bool,
) -> Option<Responder> {
    while let Some(response) = responses.next().await {
        if let Ok(responder) = response
            && fits(&responder.report)
        {
            return Some(responder);
        }
    }
    None
}

async fn ask_for_names(listener: ServerArgs) -> Result<Responder, OperateError> {
    let request = Depth::Names.request(None, SEARCH_TIMEOUT);
    ask(listener, &request, SEARCH_TIMEOUT).await
}

async fn ask(
    listener: ServerArgs,
    request: &DescribeReadinessRequest,
    timeout: Duration,
) -> Result<Responder, OperateError> {
    let report = request_report(&listener, request, timeout).await?;
    Ok(Responder { listener, report })
}

/// The listeners of the processes that run the verdict's mirror, with the credentials of `known`.
pub(crate) fn member_listeners(verdict: &Verdict, known: &ServerArgs) -> Vec<ServerArgs> {
    let members = verdict.processes.iter().flatten();
    members
        .filter_map(|process| with_address(known, &process.listener))
        .collect()
}

/// The listeners of the other processes at the report's site, with the credentials of `known`.
pub(crate) fn peer_listeners(report: &Report, known: &ServerArgs) -> Vec<ServerArgs> {
    let peers = report.peers.iter();
    peers.filter_map(|peer| with_address(known, peer)).collect()
}

/// Another address with the credentials and timeout of `listener`. `None` if the address is
/// invalid.
fn with_address(listener: &ServerArgs, address: &str) -> Option<ServerArgs> {
    Some(ServerArgs {
        server: address.parse().ok()?,
        ..listener.clone()
    })
}

/// Whether the process that sent the report runs the mirror itself, rather than only knowing that
/// the other site runs it.
pub(crate) fn runs_mirror(report: &Report, mirror: &str) -> bool {
    let mut verdicts = report.mirrors.iter();
    verdicts.any(|verdict| verdict.is_local && verdict.mirror == mirror)
}

pub(crate) fn listener_address(config: &Config) -> Address {
    if let Some(advertised) = &config.listener.advertised {
        return advertised.clone();
    }

    let bind = config.listener.bind;
    let ip = if bind.ip().is_unspecified() {
        Ipv4Addr::LOCALHOST.into()
    } else {
        bind.ip()
    };
    Address {
        host: ip.to_string().into(),
        port: bind.port(),
    }
}
