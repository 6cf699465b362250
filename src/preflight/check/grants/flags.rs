//! The flags of `truemirror check` that control the generated `kafka-acls.sh` scripts (`--grants`,
//! `--for`, `--side` and others), and the options that they resolve to.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use truemirror_config::Config;
use truemirror_domain::side::Side;

use super::needed::Extras;

/// The flags of `check` about permissions.
#[derive(Clone, Debug, Default, Args)]
pub struct GrantFlags {
    /// Print only the commands that grant all permissions for this configuration
    #[arg(long = "grants", conflicts_with = "json")]
    pub only_grants: bool,
    /// Also grant the permissions for these operations. A pair always gets all of them
    #[arg(long = "for", value_name = "WORK", value_delimiter = ',')]
    work: Vec<GrantPurpose>,
    /// Print only the commands for this cluster: its name, or source or destination
    #[arg(long, value_name = "SIDE", requires = "only_grants")]
    side: Option<String>,
    /// truemirror's principal, if the brokers map its username to a different one
    #[arg(long, value_name = "User:NAME", value_parser = principal, requires = "only_grants")]
    principal: Option<String>,
    /// An administrator's client.properties, used as --command-config in the printed commands
    #[arg(
        long,
        value_name = "FILE",
        value_parser = NonEmptyStringValueParser::new(),
        requires = "side"
    )]
    admin_config: Option<String>,
    /// Print the permissions as KafkaUser ACLs, because Strimzi removes all others
    #[arg(long, requires = "only_grants", conflicts_with_all = ["principal", "admin_config"])]
    strimzi: bool,
}

/// The values of `--for`. [`Extras`] explains them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum GrantPurpose {
    Drill,
    Failback,
    Switch,
    Replay,
}

fn principal(text: &str) -> Result<String, &'static str> {
    match text.split_once(':') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok(text.to_owned()),
        _ => Err("a principal has a type and a name, such as User:truemirror"),
    }
}

/// The value of `--side` is neither a side nor the name of a cluster.
#[derive(Debug, thiserror::Error)]
#[error("--side {0}: expected source, destination, or a cluster name if there is only one mirror")]
pub struct UnknownSide(String);

/// Which scripts to generate.
#[derive(Clone, Debug, Default)]
pub struct GrantOptions {
    pub(super) extras: Extras,
    /// The values of `--for` as they were given.
    pub(super) work: Vec<String>,
    /// `None` means both sides.
    pub(super) side: Option<Side>,
    pub(super) principal: Option<String>,
    pub(super) admin_file: Option<String>,
    pub(super) is_for_strimzi: bool,
    /// `--for switch` was given explicitly, as in the steps that `init --migration` prints. Unlike
    /// `extras.switch`, this is not implied by a configuration that mirrors in both directions.
    pub(super) is_for_migration: bool,
}

impl GrantOptions {
    /// Resolves the flags. `other_site` is the configuration of the other site in a pair, which
    /// needs the permissions for all operations. A cluster name in `--side` is ignored.
    pub fn new(flags: &GrantFlags, other_site: Option<&Config>) -> Self {
        let is_for = |work| other_site.is_some() || flags.work.contains(&work);
        let extras = Extras {
            drill: is_for(GrantPurpose::Drill),
            failback: is_for(GrantPurpose::Failback),
            switch: is_for(GrantPurpose::Switch),
            replay: is_for(GrantPurpose::Replay),
            failback_takes_over: other_site.is_some_and(|site| site.destination.takeover.is_some()),
        };
        let work = flags.work.iter().filter_map(ValueEnum::to_possible_value);
        let is_named = |side: &Side| flags.side == Some(side.to_string());

        Self {
            extras,
            work: work.map(|value| value.get_name().to_owned()).collect(),
            side: Side::BOTH.into_iter().find(is_named),
            principal: flags.principal.clone(),
            admin_file: flags.admin_config.clone(),
            is_for_strimzi: flags.strimzi,
            is_for_migration: flags.work.contains(&GrantPurpose::Switch),
        }
    }

    /// Like [`Self::new`], but `--side` can also name a cluster, if `config` has a single mirror.
    pub fn resolve(
        flags: &GrantFlags,
        config: &Config,
        other_site: Option<&Config>,
    ) -> Result<Self, UnknownSide> {
        let mut options = Self::new(flags, other_site);
        if options.side.is_none()
            && let Some(name) = &flags.side
        {
            let side = side_of_cluster(config, name).ok_or_else(|| UnknownSide(name.clone()))?;
            options.side = Some(side);
        }
        Ok(options)
    }
}

fn side_of_cluster(config: &Config, name: &str) -> Option<Side> {
    let [mirror] = config.mirrors.as_slice() else {
        return None;
    };
    let names = config.cluster_names(mirror);
    Side::BOTH.into_iter().find(|side| names[*side] == name)
}
