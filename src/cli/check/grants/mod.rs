//! One script for each cluster that grants all rights of a configuration. Must not run it.

mod flags;
mod needed;
mod observed;
mod rights;
mod scope;

use std::fmt;

use futures::future::join_all;
use serde::Serialize;

pub use self::flags::GrantFlags;
pub(super) use self::needed::ORIGINAL;
use self::needed::{Account, Extras, Version, needed};
pub(super) use self::rights::{Kind, Rights};
pub(super) use self::scope::Scope;
use crate::cli::mirrors::Endpoint;
use crate::cli::survey::{self, Connected};
use crate::config::Config;
use crate::domain::address::Address;
use crate::kafka::cluster::Side;
use crate::kafka::permissions::CLUSTER_ACTION;
use crate::kafka::tools::{Tools, quoted};

/// The clusters that have responded.
pub(super) type Reached<'c> = [(Endpoint<'c>, Connected)];

/// The commands for one cluster.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Script {
    side: String,
    bootstrap_server: String,
    /// The file of `--command-config`.
    command_config: Option<String>,
    commands: Vec<String>,
}

impl Script {
    fn new(config: &Config, account: &Account<'_>, flags: &GrantFlags) -> Self {
        let tools = Tools::new(&account.endpoint.options());
        let named = |principal| {
            tools
                .clone()
                .with_names(principal, flags.admin_file.clone())
        };
        let mut commands = account.rights.commands(&named(flags.principal.clone()));
        let takeover = config.destination.takeover.as_ref();
        // If the controllers' listener has no login, the brokers are anonymous there too, and have the right.
        if let Some(takeover) = takeover.filter(|_| tools.side() == Side::Destination)
            && takeover.security.principal() != "User:ANONYMOUS"
        {
            let controllers = Endpoint {
                security: &takeover.security,
                ..account.endpoint
            };
            let grant = |tools: Tools| tools.grant(&[CLUSTER_ACTION.0], &["--cluster"]);
            let command = grant(named(None).with_login(controllers.secured()));
            if command != grant(named(None)) {
                commands.push(command);
            }
        }
        Self {
            side: tools.side().to_string(),
            bootstrap_server: tools.server().to_owned(),
            command_config: tools.admin_file().map(str::to_owned),
            commands,
        }
    }
}

impl fmt::Display for Script {
    /// A heading that a shell takes for a comment, and the commands.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (side, server) = (&self.side, quoted(&self.bootstrap_server));
        write!(f, "# Paste this to grant all rights at the {side} {server}")?;
        if let Some(file) = self.command_config.as_deref().map(quoted) {
            write!(
                f,
                "\n# First copy the client.properties of its administrator to {file}"
            )?;
        }
        write!(f, "\n\n{}", self.commands.join("\n"))
    }
}

fn accounts<'c>(config: &'c Config, extras: Extras, reached: &Reached<'_>) -> Vec<Account<'c>> {
    let version_of = |servers: &[Address]| -> Version {
        let found = reached.iter().find(|(known, _)| known.servers == servers);
        let version = found.map(|(_, connected)| observed::version(connected));
        version.unwrap_or_default()
    };
    needed(config, extras, version_of)
}

fn connection<'r>(reached: &'r Reached<'_>, account: &Account<'_>) -> Option<&'r Connected> {
    let wanted = (account.endpoint.servers, account.endpoint.security);
    let mut all = reached.iter();
    let found = all.find(|(known, _)| (known.servers, known.security) == wanted);
    found.map(|(_, connected)| connected)
}

/// The scripts below the table of `check`. A cluster that lacks nothing gets none: with `allow.everyone.if.no.acl.found=true`, new ACLs
/// would lock out its other clients.
pub(super) async fn lacking(
    config: &Config,
    flags: &GrantFlags,
    reached: &Reached<'_>,
    has_findings: bool,
) -> Vec<Script> {
    let mut scripts = Vec::new();
    // An administrator may have granted less than the script, such as single topics of a pattern.
    if !has_findings && flags.extras == Extras::default() {
        return scripts;
    }
    for account in accounts(config, flags.extras, reached) {
        if let Some(connected) = connection(reached, &account)
            && observed::lacks_any(connected, &account.rights).await
        {
            scripts.push(Script::new(config, &account, flags));
        }
    }
    scripts
}

/// The output of `check --grants`.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Grants {
    /// Only commands, with an empty line between two clusters.
    pub script: String,
    /// Lines for standard error.
    pub notes: Vec<String>,
}

/// The complete scripts. Asks the clusters only for their versions and authorizers, so it also works before truemirror can log in.
pub async fn grants(config: &Config, flags: &GrantFlags) -> Grants {
    let (mut reached, mut notes) = (Vec::new(), Vec::new());
    let all = accounts(config, Extras::default(), &[]);
    let tried = join_all(all.iter().map(|account| survey::connect(account.endpoint))).await;
    let named = |account: &Account<'_>| {
        let tools = Tools::new(&account.endpoint.options());
        format!("the {} {}", tools.side(), tools.server())
    };
    for (account, outcome) in all.iter().zip(tried) {
        match outcome {
            Ok(connected) => reached.push((account.endpoint, connected)),
            Err(error) => notes.push(format!(
                "the commands assume that {} has Kafka 4.0 or later and an authorizer: {}",
                named(account),
                error.found
            )),
        }
    }
    let mut scripts = Vec::new();
    for account in accounts(config, flags.extras, &reached) {
        if flags.side.is_some_and(|side| side != account.endpoint.side) {
            continue;
        }
        if let Some(connected) = connection(&reached, &account) {
            if observed::has_no_authorizer(connected).await {
                let cluster = named(&account);
                notes.push(format!("{cluster} has no authorizer and needs no commands"));
                continue;
            }
            if !observed::lacks_any(connected, &account.rights).await {
                notes.push(format!(
                    "{} shows no missing right. If it has allow.everyone.if.no.acl.found=true, do not run its commands: they would \
                     lock out other clients",
                    named(&account)
                ));
            }
        }
        scripts.push(Script::new(config, &account, flags).commands.join("\n"));
    }
    join_all(reached.iter().map(|(_, one)| one.cluster.close())).await;
    Grants {
        script: scripts.join("\n\n"),
        notes,
    }
}
