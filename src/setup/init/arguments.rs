//! The command-line arguments of `truemirror init`, which generates a configuration file, and the
//! parsers for their values. No file is read here.

use std::path::PathBuf;

use clap::Args;
use truemirror_config::{Server, is_topic_name, split_servers};
use truemirror_domain::address::{Address, BadAddress};
use truemirror_domain::side::{BySide, Side};
use truemirror_terminal::arguments::ConfigArgs;
use truemirror_terminal::selection::topic_list;

/// Arguments of `init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Import clusters, security, topics and groups from MirrorMaker 2: an mm2.properties, its
    /// connectors as JSON or properties, or Strimzi's KafkaMirrorMaker2; repeatable for connectors.
    /// Other arguments override the files
    #[arg(long, value_name = "FILE")]
    pub from: Vec<PathBuf>,
    /// With --from: the alias of the target cluster, if the file has several
    #[arg(long, value_name = "ALIAS", requires = "from")]
    pub target: Option<String>,
    /// Brokers of the active cluster, which clients use now, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_parser = Servers::parse)]
    pub source: Vec<Servers>,
    /// Brokers of the standby, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_parser = Servers::parse)]
    pub destination: Vec<Servers>,
    /// A setting of [mirror.source.security], such as username=truemirror or
    /// properties_file=client.properties; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    pub source_security: Vec<(String, String)>,
    /// A setting of [destination.security]; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    pub destination_security: Vec<(String, String)>,
    /// Topics to mirror: names, or regular expressions for whole names, separated by commas;
    /// repeatable. Default: all topics that the active cluster has now; also future ones with
    /// --migration, or if its authorizer may hide some
    #[arg(long, short, value_name = "LIST", value_parser = topic_list)]
    pub topics: Vec<String>,
    /// Name of the mirror, for commands and metrics
    #[arg(long, short, value_name = "NAME")]
    pub mirror: Option<String>,
    /// Replace the configuration file if it exists
    #[arg(long)]
    pub force: bool,
    /// Write one file for both directions, and name the active cluster and its standby
    #[arg(long, value_name = "NAME,NAME", value_parser = cluster_names)]
    pub pair: Option<BySide<String>>,
    /// Prepare a migration instead of a standby: name the clusters old and new, and sync the ACLs
    /// of the applications
    #[arg(long, conflicts_with = "keep_prefix")]
    pub migration: bool,

    /// Sync the ACLs, so that applications have access on the standby after a switch
    #[arg(long)]
    pub copy_acls: bool,
    /// With --from: keep MirrorMaker 2's prefixed topic names, such as east.orders
    #[arg(long, requires = "from", conflicts_with = "pair")]
    pub keep_prefix: bool,
    #[command(flatten)]
    pub takeover: TakeoverArgs,
}

/// The arguments for `[destination.takeover]` at each site.
#[derive(Clone, Debug, Default, Args)]
pub struct TakeoverArgs {
    /// Controllers of the standby, separated by commas. With them, a repair truncates the log
    /// instead of mirroring the topic again, and old or transactional topics sync faster
    #[arg(long, value_name = "HOST:PORT", value_parser = Servers::parse)]
    destination_controllers: Option<Servers>,
    /// A setting of [destination.takeover] for the standby; repeatable. bind=IP:PORT, where its
    /// brokers reach truemirror, is required. init tells you which other settings the cluster needs
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    #[arg(requires = "destination_controllers")]
    destination_takeover: Vec<(String, String)>,
    /// With --pair: controllers of the active cluster, for when it becomes the standby
    #[arg(long, value_name = "HOST:PORT", value_parser = Servers::parse, requires = "pair")]
    source_controllers: Option<Servers>,
    /// With --pair: a setting of [destination.takeover] for the active cluster; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    #[arg(requires = "source_controllers")]
    source_takeover: Vec<(String, String)>,
}

impl TakeoverArgs {
    pub(super) const fn controllers(&self, side: Side) -> Option<&Servers> {
        match side {
            Side::Source => self.source_controllers.as_ref(),
            Side::Destination => self.destination_controllers.as_ref(),
        }
    }

    pub(super) fn keys(&self, side: Side) -> &[(String, String)] {
        match side {
            Side::Source => &self.source_takeover,
            Side::Destination => &self.destination_takeover,
        }
    }
}

impl InitArgs {
    /// The files of `--from`, for a message.
    pub(super) fn imported_files(&self) -> String {
        let names = self.from.iter().map(|path| path.display().to_string());
        names.collect::<Vec<_>>().join(" and ")
    }
}

/// The brokers of one cluster, as they were typed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Servers {
    pub addresses: Vec<Address>,
    /// The protocols given as prefixes, such as `SSL://`. An address without one has no entry.
    pub schemes: Vec<&'static str>,
}

impl Servers {
    pub(super) fn parse(text: &str) -> Result<Self, BadAddress> {
        let mut servers = Self::default();
        for server in split_servers(text) {
            let Server { address, scheme } =
                server.map_err(|error| BadAddress { text: error.found })?;
            servers.addresses.push(address);
            servers.schemes.extend(scheme);
        }
        Ok(servers)
    }

    /// The brokers of a flag that was repeated.
    pub fn join(lists: &[Self]) -> Self {
        let mut joined = Self::default();
        for list in lists {
            joined.addresses.extend_from_slice(&list.addresses);
            joined.schemes.extend_from_slice(&list.schemes);
        }
        joined
    }
}

fn key_and_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() && !value.is_empty() => {
            Ok((key.to_owned(), value.to_owned()))
        }
        _ => Err("allowed: KEY=VALUE, such as username=truemirror".to_owned()),
    }
}

/// Reads the value of `--pair`.
fn cluster_names(text: &str) -> Result<BySide<String>, String> {
    let names: Vec<&str> = text.split(',').map(str::trim).collect();
    match *names {
        [from, to] if from != to && is_topic_name(from) && is_topic_name(to) => Ok(BySide {
            source: from.to_owned(),
            destination: to.to_owned(),
        }),
        _ => Err(
            "allowed: two different names made of a-z A-Z 0-9 . _ -, such as east,west".to_owned(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn addresses_may_be_separated_by_commas_or_spaces_and_have_a_protocol_prefix() {
        let line = [
            "truemirror",
            "init",
            "--source",
            "SSL://a:1, b:2 c:3",
            "--source",
            "d:4",
            "--from",
            "f",
        ];
        let init = InitArgs::augment_args(Command::new("init"));
        let matches = Command::new("truemirror")
            .subcommand(init)
            .try_get_matches_from(line)
            .unwrap();
        let args = InitArgs::from_arg_matches(matches.subcommand_matches("init").unwrap());
        let args = args.unwrap();
        let source = Servers::join(&args.source);
        let found: Vec<String> = source.addresses.iter().map(Address::to_string).collect();
        assert_eq!(found, ["a:1", "b:2", "c:3", "d:4"]);
        assert_eq!(source.schemes, ["SSL"]);
        assert_eq!(args.from, [PathBuf::from("f")]);
        for bad in ["", "a", "a:1,b", "http://a:1"] {
            assert!(Servers::parse(bad).is_err(), "{bad}");
        }
    }
}
