//! Generates, for each cluster, a script of `kafka-acls.sh` commands that grants truemirror the
//! permissions that its configuration needs. `check --grants` prints the full scripts, and plain
//! `check` prints one for each cluster where a permission is missing. The scripts are never run
//! here.

mod flags;
mod needed;
mod observed;
mod permissions;
mod table;

use std::fmt;
use std::path::Path;

use futures::future::join_all;
use serde::Serialize;
use truemirror_config::{Config, Scope};
use truemirror_domain::address::Address;
use truemirror_domain::side::Side;
use truemirror_host::boxed;
use truemirror_inventory::Endpoint;
use truemirror_kafka::admin::acls::AclSupport;
use truemirror_kafka::admin::default_access::DefaultAccess;
use truemirror_kafka::admin::permissions::{CLUSTER_ACTION, DESCRIBE};
use truemirror_kafka::cluster::tools::{Grantee, Tools, admin_file, quoted};

pub use self::flags::{GrantFlags, GrantOptions, UnknownSide};
use self::needed::{Account, Extras, Version, needed};
pub(super) use self::observed::allowed_operations;
pub(super) use self::permissions::{Kind, Permissions};
pub(super) use self::table::required;
pub use self::table::{PERMISSIONS, Permission, Resource, When};
use super::Sites;
use crate::survey::{self, Connected};

/// The clusters that have responded.
pub(super) type Reached<'c> = [(Endpoint<'c>, Connected)];

/// The commands for one cluster.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Script {
    side: String,
    bootstrap_server: String,
    /// The name of the cluster in a sentence.
    #[serde(skip)]
    pub(super) cluster: String,
    /// Our principal; `None` if only the brokers know it.
    #[serde(skip)]
    pub(super) principal: Option<String>,
    /// The remedy that runs the script with one command, if there is one.
    #[serde(skip)]
    pub(super) shortcut: Option<String>,
    /// The script includes the permissions for all optional operations: `truemirror drill`,
    /// `truemirror switch`, `truemirror replay` and failback.
    #[serde(skip)]
    pub(super) is_complete: bool,
    /// The principal and cluster that the script is for. In the default output, the script replaces
    /// the individual grant commands of all rows with the same grantee.
    #[serde(skip)]
    pub(super) grantee: Option<Grantee>,
    /// The permissions that are known to be missing.
    #[serde(skip)]
    pub(super) missing: Permissions,
    /// The file of `--command-config`.
    command_config: Option<String>,
    commands: Vec<String>,
}

impl Script {
    fn new(config: &Config, account: &Account<'_>, options: &GrantOptions) -> Self {
        let tools = account.tools();
        let named = tools.clone().with_names(
            options.principal.clone(),
            script_admin_file(&tools, options),
        );
        let mut commands = account.permissions.commands(&named);
        commands.extend(grant_at_controllers(config, account, options));

        Self {
            side: tools.side().to_string(),
            is_complete: options.extras.drill
                && options.extras.failback
                && options.extras.switch
                && options.extras.replay,
            bootstrap_server: tools.server().to_owned(),
            grantee: named.grantee(),
            cluster: account.cluster(),
            principal: named.own_principal(),
            shortcut: None,
            missing: Permissions::default(),
            command_config: named.admin_file().map(str::to_owned),
            commands,
        }
    }
}

/// Returns the file name for `--command-config`. Automation pipes the script into a shell and
/// relies on the default name, so that stays as released: it is derived from the cluster's address.
/// The name that `init` suggests is used instead if only that file exists.
fn script_admin_file(tools: &Tools, options: &GrantOptions) -> Option<String> {
    if options.admin_file.is_some() {
        return options.admin_file.clone();
    }

    let usual = tools.admin_file()?;
    let released = admin_file(None, tools.server());
    let has_only_usual = Path::new(usual).exists() && !Path::new(&released).exists();
    Some(if has_only_usual {
        usual.to_owned()
    } else {
        released
    })
}

/// Returns the command that grants ClusterAction to the principal with which truemirror joins the
/// destination as a broker. `None` unless it uses a different principal on the controllers than on
/// the brokers.
fn grant_at_controllers(
    config: &Config,
    account: &Account<'_>,
    options: &GrantOptions,
) -> Option<String> {
    let security = &config.destination.takeover.as_ref()?.security;
    // If the controller listener has no authentication, the brokers are anonymous there too, so the
    // anonymous user is already allowed to join.
    if account.endpoint.side != Side::Destination || security.principal() == "User:ANONYMOUS" {
        return None;
    }

    let controllers = Endpoint {
        security,
        ..account.endpoint
    };
    let grant = |tools: Tools| tools.grant(&[CLUSTER_ACTION.name], &["--cluster"]);
    let file = script_admin_file(&account.tools(), options);
    let at_brokers = account.tools().with_names(None, file);
    let command = grant(at_brokers.clone().with_login(controllers.secured()));
    (command != grant(at_brokers)).then_some(command)
}

impl fmt::Display for Script {
    /// A heading in the form of shell comments, followed by the commands.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = &self.cluster;
        write!(
            f,
            "# Run these commands to grant all permissions on {cluster}"
        )?;
        f.write_str(
            "\n# Strimzi removes manually created ACLs: with Strimzi, use check --grants --strimzi",
        )?;
        if let Some(file) = self.command_config.as_deref().map(quoted) {
            write!(
                f,
                "\n# First save an administrator's client.properties as {file}"
            )?;
        }
        write!(f, "\n\n{}", self.commands.join("\n"))
    }
}

fn accounts<'c>(config: &'c Config, extras: Extras, reached: &Reached<'_>) -> Vec<Account<'c>> {
    let version_of = |servers: &[Address]| -> Version {
        let cluster = reached.iter().find(|(known, _)| known.servers == servers);
        let version = cluster.map(|(_, connected)| observed::version(connected));
        version.unwrap_or_default()
    };
    needed(config, extras, version_of)
}

fn connection<'r>(reached: &'r Reached<'_>, account: &Account<'_>) -> Option<&'r Connected> {
    let mut clusters = reached.iter();
    let (_, connected) = clusters.find(|(known, _)| known.has_same_login(account.endpoint))?;
    Some(connected)
}

/// Returns the scripts printed below the table of `check`. A cluster where nothing is missing gets
/// none, because with `allow.everyone.if.no.acl.found=true` new ACLs would lock out its other
/// clients.
pub(super) async fn lacking(
    sites: &Sites,
    options: &GrantOptions,
    reached: &Reached<'_>,
    has_findings: bool,
) -> Vec<Script> {
    let config = &sites.own;
    let mut scripts = Vec::new();
    // If all checks passed and no optional operation was asked for, print no script. An
    // administrator may deliberately have granted less than it would, such as single topics instead
    // of a whole pattern.
    if !has_findings && options.extras == Extras::default() {
        return scripts;
    }

    for mut account in accounts(config, options.extras, reached) {
        // IAM has no ACL commands, and the rows already name the missing permissions.
        if !account.tools().has_iam()
            && let Some(connected) = connection(reached, &account)
        {
            let missing = observed::missing(connected, &account.permissions).await;
            if !missing.is_empty() && observed::acl_support(connected).await == AclSupport::Acls {
                if observed::default_access(connected).await == DefaultAccess::Open {
                    account.permissions = missing.clone();
                }
                scripts.push(Script {
                    missing,
                    shortcut: shortcut(sites, &account, options),
                    ..Script::new(config, &account, options)
                });
            }
        }
    }
    scripts
}

/// Returns a one-line remedy that pipes one cluster's script into a shell. `None` with several
/// mirrors: `--side source` would also select the sources that lack nothing, where new ACLs can
/// lock out other clients.
fn shortcut(sites: &Sites, account: &Account<'_>, options: &GrantOptions) -> Option<String> {
    if sites.own.mirrors.len() > 1 {
        return None;
    }

    // `--side` always reads "source" and "destination" as sides, even if a cluster has that name.
    let is_side = |name: &str| Side::BOTH.iter().any(|side| side.to_string() == name);
    let name = account.endpoint.name.filter(|name| !is_side(name));
    let side = name.map_or_else(|| account.endpoint.side.to_string(), quoted);

    let mut command = format!("{} --grants --side {side}", sites.command("check")?);
    if let Some(site) = &sites.own.site {
        command += &format!(" --site {}", quoted(site));
    }
    if !options.work.is_empty() {
        command += &format!(" --for {}", options.work.join(","));
    }

    let tools = account.tools();
    let Some(file) = tools.admin_file().map(quoted) else {
        return Some(format!("grant the permissions: {command} | sh -e"));
    };
    Some(format!(
        "save an administrator's client.properties as {file}, and grant the permissions:\n\
         {command} --admin-config {file} | sh -e"
    ))
}

/// The output of `check --grants`.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Grants {
    /// Only commands, with an empty line between two clusters. With `--strimzi`, a YAML document
    /// for each cluster.
    pub script: String,
    /// Lines for standard error.
    pub notes: Vec<String>,
}

/// The note printed instead of a script for a cluster that uses IAM.
fn policy_note(cluster: &str, permissions: &[String]) -> String {
    format!(
        "{cluster} uses IAM, so grant the permissions in a policy instead. Allow \
         kafka-cluster:Connect and the actions for these operations (see \
         docs/reference/permissions.md):\n  \
         {}",
        permissions.join("\n  ")
    )
}

/// The complete scripts. No cluster has to respond, so this also works before truemirror can
/// authenticate.
#[boxed]
pub async fn grants(config: &Config, options: &GrantOptions) -> Grants {
    let mut reached = Vec::new();
    let mut notes = Vec::new();

    let accounts_to_reach = accounts(config, Extras::default(), &[]);
    let outcomes = join_all(
        accounts_to_reach
            .iter()
            .map(|account| survey::connect(account.endpoint)),
    )
    .await;
    for (account, outcome) in accounts_to_reach.iter().zip(outcomes) {
        match outcome {
            Ok(connected) => reached.push((account.endpoint, connected)),
            Err(error) => notes.push(format!(
                "the commands assume that {} runs Kafka 4.0 or later with an authorizer: {}",
                account.cluster(),
                error.found
            )),
        }
    }

    let mut grants = printed(config, options, &reached).await;
    join_all(
        reached
            .iter()
            .map(|(_, connected)| connected.cluster.close()),
    )
    .await;
    notes.append(&mut grants.notes);
    Grants { notes, ..grants }
}

/// Adds Describe on all topics of a source. During a migration, `status` can then warn if a
/// consumer group that is about to move reads a topic that is not mirrored. If this ACL could lock
/// out other clients, returns the command as shell comments instead.
async fn reveal_all_topics(
    config: &Config,
    account: &mut Account<'_>,
    options: &GrantOptions,
    connected: Option<&Connected>,
) -> Vec<String> {
    let on_topics = account.permissions.of(Kind::Topic);
    if on_topics.iter().any(|(scope, _)| **scope == Scope::All) {
        return Vec::new();
    }

    let is_closed = match connected {
        _ if account.tools().has_iam() => true,
        Some(connected) => observed::are_topics_closed(connected).await,
        None => false,
    };
    if is_closed {
        account
            .permissions
            .add(Kind::Topic, &[Scope::All], &[DESCRIBE]);
        return Vec::new();
    }

    let mut optional = Account {
        endpoint: account.endpoint,
        permissions: Permissions::default(),
    };
    optional
        .permissions
        .add(Kind::Topic, &[Scope::All], &[DESCRIBE]);

    let purpose = "To let truemirror name the topics that it does not mirror, also run this, unless \
                   the cluster has allow.everyone.if.no.acl.found=true:";
    let lines = [purpose.to_owned()].into_iter();
    let lines = lines.chain(Script::new(config, &optional, options).commands);
    lines.map(|line| format!("# {line}")).collect()
}

/// Drops the permissions that the cluster cannot accept as ACLs, or that would lock out other
/// clients. Returns a note that explains this.
async fn fit_to_cluster(connected: &Connected, account: &mut Account<'_>) -> Option<String> {
    let cluster = account.cluster();
    match observed::acl_support(connected).await {
        AclSupport::Acls => {}
        AclSupport::NoAuthorizer => {
            account.permissions = Permissions::default();
            return Some(format!("{cluster} has no authorizer and needs no ACLs"));
        }
        AclSupport::NoApi => {
            let permissions = std::mem::take(&mut account.permissions)
                .in_words()
                .join("\n  ");
            return Some(format!(
                "{cluster} does not support ACL requests, so grant these permissions with its \
                 operator's tools:\n  {permissions}"
            ));
        }
    }

    let missing = observed::missing(connected, &account.permissions).await;
    if observed::default_access(connected).await == DefaultAccess::Open {
        account.permissions = missing;
        return Some(format!(
            "{cluster} allows everyone to use a resource without ACLs, so only the missing \
             permissions are printed: further ACLs would lock out other clients"
        ));
    }
    missing.is_empty().then(|| {
        format!(
            "no permissions are missing on {cluster}. If it has \
             allow.everyone.if.no.acl.found=true, do not run its commands: they would lock out \
             other clients"
        )
    })
}

/// The script or a note for each cluster.
async fn printed(config: &Config, options: &GrantOptions, reached: &Reached<'_>) -> Grants {
    let mut scripts = Vec::new();
    let mut notes = Vec::new();
    for mut account in accounts(config, options.extras, reached) {
        if options
            .side
            .is_some_and(|side| side != account.endpoint.side)
        {
            continue;
        }

        let cluster = account.cluster();
        let connected = connection(reached, &account);
        let mut comments = Vec::new();
        if options.is_for_migration && account.endpoint.side == Side::Source {
            comments = reveal_all_topics(config, &mut account, options, connected).await;
        }

        if account.tools().has_iam() {
            notes.push(policy_note(
                &cluster,
                &Script::new(config, &account, options).commands,
            ));
            continue;
        }
        if let Some(connected) = connected {
            notes.extend(fit_to_cluster(connected, &mut account).await);
            if account.permissions.is_empty() {
                continue;
            }
        }

        if !options.is_for_strimzi {
            let commands = Script::new(config, &account, options).commands;
            scripts.push([commands, comments].concat().join("\n"));
            continue;
        }

        let spec = account.permissions.strimzi_spec();
        scripts.push(format!("---\n# For the KafkaUser on {cluster}\n{spec}"));
        if grant_at_controllers(config, &account, options).is_some() {
            notes.push(format!(
                "the user of [destination.takeover.security] also needs ClusterAction on {cluster}"
            ));
        }
    }

    Grants {
        script: scripts.join("\n\n"),
        notes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cluster_with_iam_gets_a_note_and_no_commands() {
        let text = "[destination]\nbootstrap_servers = \
                    [\"127.0.0.1:1\"]\n[destination.security]\nprotocol = \
                    \"SASL_SSL\"\nsasl_mechanism = \"OAUTHBEARER\"\noauth_provider = \
                    \"aws\"\n[[mirror]]\nname = \"m\"\n[mirror.source]\nbootstrap_servers = \
                    [\"127.0.0.1:2\"]\n[mirror.topics]\ninclude = [\"t\"]\n";
        let config = Config::parse("f", text, None).unwrap();
        let printed = printed(&config, &GrantOptions::default(), &[]).await;
        let start = "kafka-acls.sh --bootstrap-server 127.0.0.1:2 ";
        let mut lines = printed.script.split('\n');
        assert!(lines.all(|line| line.starts_with(start)), "{printed:?}");
        assert_eq!(printed.notes.len(), 1, "{printed:?}");
        for words in [
            "the destination 127.0.0.1:1 uses IAM, so grant the permissions in a policy",
            "\n  allow Alter, DescribeConfigs on the cluster in the IAM policy",
        ] {
            assert!(printed.notes[0].contains(words), "{printed:?}");
        }
    }
}
