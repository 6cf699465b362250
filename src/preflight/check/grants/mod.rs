//! Generates, for each cluster, a script of `kafka-acls.sh` commands that grants truemirror the
//! permissions that its configuration needs. `check --grants` prints the full scripts, and plain
//! `check` prints one for each cluster where a permission is missing. The scripts are never run
//! here.

mod flags;
mod needed;
mod table;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use futures::future::join_all;
use serde::Serialize;
use truemirror_config::{Config, Mirror, Scope};
use truemirror_domain::address::Address;
use truemirror_domain::side::Side;
use truemirror_host::boxed;
use truemirror_inventory::{Endpoint, PermissionSurvey, survey_permissions};
use truemirror_kafka::admin::acls::{self, AclSupport};
use truemirror_kafka::admin::permission_set::Permissions;
use truemirror_kafka::admin::permissions::{CLUSTER_ACTION, DESCRIBE};
use truemirror_kafka::cluster::grants::{AclResource, FIRST_ACL_WARNING, Grant, Guarded, Kind};
use truemirror_kafka::cluster::tools::{Grantee, Tools, admin_file, quoted};

pub use self::flags::{GrantFlags, GrantOptions, UnknownSide};
use self::needed::{Account, Extras, Version, needed};
pub(super) use self::table::required;
pub use self::table::{PERMISSIONS, Permission, Resource, When};
use super::Sites;
use super::report::{CheckReport, CheckResult, some};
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
    pub(super) grantee: Option<Arc<Grantee>>,
    /// The permissions that are known to be missing.
    #[serde(skip)]
    pub(super) missing: Permissions,
    /// The file of `--command-config`.
    command_config: Option<String>,
    commands: Vec<String>,
}

impl Script {
    fn new(
        config: &Config,
        account: &Account<'_>,
        options: &GrantOptions,
        guarded: &Guarded,
    ) -> Self {
        let tools = account.tools();
        let named = tools.clone().with_names(
            options.principal.clone(),
            script_admin_file(&tools, options),
        );
        let mut commands = account.permissions.commands(&named, guarded);
        if let Some(tools) = tools_for_controllers(config, account, options) {
            let grant = Grant::new(&[CLUSTER_ACTION.name], [AclResource::CLUSTER]);
            commands.extend(tools.grant_lines(&[grant], guarded));
        }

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
/// relies on the default name, which is derived from the cluster's address. The name that
/// `init` suggests is used instead if only that file exists.
fn script_admin_file(tools: &Tools, options: &GrantOptions) -> Option<String> {
    if options.admin_file.is_some() {
        return options.admin_file.clone();
    }

    let usual = tools.admin_file()?;
    let by_address = admin_file(None, tools.server());
    let has_only_usual = Path::new(usual).exists() && !Path::new(&by_address).exists();
    Some(if has_only_usual {
        usual.to_owned()
    } else {
        by_address
    })
}

/// Returns the tools for the principal with which truemirror joins the destination as a broker.
/// `None` unless it uses a different principal on the controllers than on the brokers.
fn tools_for_controllers(
    config: &Config,
    account: &Account<'_>,
    options: &GrantOptions,
) -> Option<Tools> {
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
    let file = script_admin_file(&account.tools(), options);
    let at_brokers = account.tools().with_names(None, file);
    let at_controllers = at_brokers.clone().with_login(controllers.secured());
    (at_controllers.grantee() != at_brokers.grantee()).then_some(at_controllers)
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
        let brokers = cluster
            .into_iter()
            .flat_map(|(_, connected)| &connected.brokers);
        let versions = brokers.map(|(_, connection)| Version::of_broker(connection));
        versions.min().unwrap_or_default()
    };
    needed(config, extras, version_of)
}

fn connection<'r>(reached: &'r Reached<'_>, account: &Account<'_>) -> Option<&'r Connected> {
    let mut clusters = reached.iter();
    let (_, connected) = clusters.find(|(known, _)| known.has_same_login(account.endpoint))?;
    Some(connected)
}

/// Returns the scripts printed below the table of `check`, for the clusters on which a permission is
/// missing. Adds a row if that is unknown.
pub(super) async fn lacking(
    sites: &Sites,
    options: &GrantOptions,
    reached: &Reached<'_>,
    report: &mut CheckReport,
) -> Vec<Script> {
    const CHECK: &str = "rights";

    let config = &sites.own;
    let has_failed = report.has(CheckResult::Fail);
    let mut scripts = Vec::new();
    // If all checks passed and no optional operation was asked for, print no script. An
    // administrator may deliberately have granted less than it would, such as single topics instead
    // of a whole pattern.
    if !has_failed && !report.has(CheckResult::Warn) && options.extras == Extras::default() {
        return scripts;
    }

    for mut account in accounts(config, options.extras, reached) {
        let Some(connected) = connection(reached, &account) else {
            continue;
        };
        // Without ACLs there are no commands, and the rows already name the missing permissions.
        if !uses_acls(connected).await {
            continue;
        }

        let cluster = account.cluster();
        let observed = observe(config, connected, &mut account.permissions).await;
        if observed.failure.is_some()
            && let Some(found) = note_about(&cluster, &observed)
        {
            report.warn(CHECK, found, "check again");
        }
        if observed.missing.is_empty() {
            continue;
        }

        let script = Script {
            shortcut: shortcut(sites, &account, options),
            missing: observed.missing,
            ..Script::new(config, &account, options, &observed.guarded)
        };
        if sites.other.is_some() && !has_failed {
            let found = format!(
                "permissions for a drill, a switch or a repair are missing on {cluster}: {}",
                some(&script.missing.in_words())
            );
            let row = report.warn(CHECK, found, "run the commands below");
            row.brief.grantee = account.tools().grantee();
        }
        scripts.push(script);
    }
    scripts
}

/// Returns a one-line remedy that pipes one cluster's script into a shell. `None` with several
/// mirrors, because `--side source` would select all their sources.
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
                error.text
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

/// Compares the `needed` permissions with the cluster. On an open cluster this adds topics that have
/// ACLs, but only those that a mirror selects.
async fn observe(
    config: &Config,
    connected: &Connected,
    needed: &mut Permissions,
) -> PermissionSurvey {
    let is_relevant = |resource: &AclResource| {
        let name = resource.scope.example();
        let selects = |mirror: &Mirror| {
            let filter = &mirror.topics.filter;
            filter.matches(&name) || filter.matches(&filter.prefix.copy(&name))
        };
        resource.kind != Kind::Topic || config.mirrors.iter().any(selects)
    };
    survey_permissions(&connected.permissions, needed, is_relevant).await
}

/// True if ACLs control the access to this cluster, and can be set through Kafka.
async fn uses_acls(connected: &Connected) -> bool {
    !connected.tools.has_iam() && acl_support(connected).await == AclSupport::Acls
}

/// Whether the cluster supports ACLs. If it does not, `kafka-acls.sh` would fail.
async fn acl_support(connected: &Connected) -> AclSupport {
    match connected.any().await {
        Ok(connection) => acls::acl_support(&connection, connected.time_limit).await,
        Err(_) => AclSupport::Acls,
    }
}

/// The note printed instead of a script for a cluster without ACLs.
async fn note_without_acls(connected: &Connected, account: &Account<'_>) -> Option<String> {
    let cluster = account.cluster();
    match acl_support(connected).await {
        AclSupport::Acls => None,
        AclSupport::NoAuthorizer => Some(format!("{cluster} has no authorizer and needs no ACLs")),
        AclSupport::NoApi => Some(format!(
            "{cluster} does not support ACL requests, so grant these permissions with its \
             operator's tools:\n  {}",
            account.permissions.in_words().join("\n  ")
        )),
    }
}

/// Says what is known about the missing permissions, unless the script speaks for itself.
fn note_about(cluster: &str, observed: &PermissionSurvey) -> Option<String> {
    if let Some(cause) = &observed.failure {
        return Some(format!(
            "cannot tell which permissions are missing on {cluster}: {cause}"
        ));
    }

    let limit = if observed.has_unreported {
        ", as far as its brokers report them"
    } else {
        ""
    };
    let is_complete = observed.missing.is_empty();
    is_complete.then(|| format!("no permissions are missing on {cluster}{limit}"))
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
        // During a migration, `status` can then warn if a consumer group that is about to move
        // reads a topic that is not mirrored. This is optional, so it is left out where it could
        // not be a comment.
        let can_comment = connected.is_some() || !options.is_for_strimzi;
        if options.is_for_migration && account.endpoint.side == Side::Source && can_comment {
            account
                .permissions
                .add(Kind::Topic, &[Scope::All], &[DESCRIBE]);
        }

        let mut guarded = Guarded::default();
        if account.tools().has_iam() {
            let script = Script::new(config, &account, options, &guarded);
            notes.push(policy_note(&cluster, &script.commands));
            continue;
        }
        if let Some(connected) = connected {
            if let Some(note) = note_without_acls(connected, &account).await {
                notes.push(note);
                continue;
            }
            let observed = observe(config, connected, &mut account.permissions).await;
            notes.extend(note_about(&cluster, &observed));
            guarded = observed.guarded;
        }

        if !options.is_for_strimzi {
            let script = Script::new(config, &account, options, &guarded);
            if script.commands.iter().any(|line| line.starts_with('#')) {
                notes.push(format!(
                    "some commands for {cluster} are only comments, because they could lock out \
                     other clients"
                ));
            }
            scripts.push(script.commands.join("\n"));
            continue;
        }

        // truemirror cannot connect until its `KafkaUser` exists, so that user must be complete.
        let spec = match connected {
            Some(_) => account.permissions.strimzi_spec(&guarded),
            None => {
                let spec = account.permissions.strimzi_spec(&Guarded::everything());
                format!("{}\n{spec}", FIRST_ACL_WARNING.join("\n"))
            }
        };
        scripts.push(format!("---\n# For the KafkaUser on {cluster}\n{spec}"));
        if tools_for_controllers(config, &account, options).is_some() {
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
        let start = "# kafka-acls.sh --bootstrap-server 127.0.0.1:2 ";
        let mut lines = printed.script.lines().skip(FIRST_ACL_WARNING.len());
        assert!(lines.all(|line| line.starts_with(start)), "{printed:?}");
        assert_eq!(printed.notes.len(), 2, "{printed:?}");
        for words in [
            "the destination 127.0.0.1:1 uses IAM, so grant the permissions in a policy",
            "\n  allow Describe, Alter, DescribeConfigs on the cluster in the IAM policy",
        ] {
            assert!(printed.notes[1].contains(words), "{printed:?}");
        }
    }
}
