//! The flags of `check` that choose its scripts. Must not make a script.

use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgAction, ArgMatches};
use truemirror_config::FullConfig;
use truemirror_domain::side::Side;

use super::needed::Extras;

/// The flags of `check` about rights. They stand apart from its other arguments, whose type is
/// released.
#[derive(Clone, Debug, Default)]
pub struct GrantFlags {
    /// Print only the scripts.
    pub only_grants: bool,
    pub(super) extras: Extras,
    pub(super) side: Option<Side>,
    /// The value of `--side`, if it is the name of a cluster.
    pub(super) cluster: Option<String>,
    pub(super) principal: Option<String>,
    pub(super) admin_file: Option<String>,
}

impl GrantFlags {
    #[doc(hidden)]
    pub fn definitions() -> [Arg; 5] {
        let flag = |name: &'static str| Arg::new(name).long(name);
        [
            flag("grants")
                .action(ArgAction::SetTrue)
                .conflicts_with("json")
                .help("Print only the commands that grant all rights of this configuration"),
            flag("for")
                .value_name("WORK")
                .value_parser(["drill", "failback", "switch"])
                .value_delimiter(',')
                .action(ArgAction::Append)
                .help(
                    "Also grant the rights for drills, for the way back after a failover, or for \
                     a switch",
                ),
            flag("side")
                .value_name("SIDE")
                .requires("grants")
                .help("Print only the commands for this side: source, destination, or a name"),
            flag("principal")
                .value_name("User:NAME")
                .value_parser(principal)
                .requires("grants")
                .help(
                    "The principal of truemirror, if brokers give it another name than its login",
                ),
            flag("admin-config")
                .value_name("FILE")
                .value_parser(NonEmptyStringValueParser::new())
                .requires("side")
                .help(
                    "The client.properties of an administrator, for --command-config of the \
                     commands",
                ),
        ]
    }

    /// The file of a pair needs all rights. `other` is its configuration at the other site.
    pub(crate) fn with_way_back(&self, other: Option<&FullConfig>) -> Self {
        let all = |other: &FullConfig| Extras {
            drill: true,
            failback: true,
            switch: true,
            back_takes_over: other.destination.takeover.is_some(),
        };
        Self {
            extras: other.map_or(self.extras, all),
            ..self.clone()
        }
    }

    /// The same, with the side of a named cluster.
    #[doc(hidden)]
    pub fn for_sites(&self, own: &FullConfig, other: Option<&FullConfig>) -> Result<Self, String> {
        let mut flags = self.with_way_back(other);
        if let Some(name) = &self.cluster {
            let mut sides = own
                .mirrors
                .iter()
                .filter(|_| own.mirrors.len() == 1)
                .flat_map(|mirror| own.cluster_names(mirror))
                .zip([Side::Source, Side::Destination]);
            let allowed = "source, destination and the names of the clusters of a single mirror";
            let found = sides
                .find(|(known, _)| known == name)
                .ok_or_else(|| format!("--side {name}: allowed are {allowed}"))?;
            flags.side = Some(found.1);
        }
        Ok(flags)
    }

    /// The flags in `matches`, if its subcommand is `check`.
    #[doc(hidden)]
    pub fn from_matches(matches: &ArgMatches) -> Self {
        let Some(flags) = matches.subcommand_matches("check") else {
            return Self::default();
        };
        let text = |name: &str| flags.get_one::<String>(name).cloned();
        let side = [Side::Source, Side::Destination]
            .into_iter()
            .find(|side| text("side") == Some(side.to_string()));
        let is_for = |work: &str| {
            let mut named = flags.get_many::<String>("for").into_iter().flatten();
            named.any(|name| name == work)
        };
        Self {
            only_grants: flags.get_flag("grants"),
            extras: Extras {
                drill: is_for("drill"),
                failback: is_for("failback"),
                switch: is_for("switch"),
                back_takes_over: false,
            },
            side,
            cluster: text("side").filter(|_| side.is_none()),
            principal: text("principal"),
            admin_file: text("admin-config"),
        }
    }
}

fn principal(text: &str) -> Result<String, &'static str> {
    match text.split_once(':') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok(text.to_owned()),
        _ => Err("a principal has a type and a name, such as User:truemirror"),
    }
}
