//! The command line of `init`. Must not read files.

use std::path::PathBuf;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use truemirror_config::{Server, is_topic_name, split_servers};
use truemirror_domain::address::{Address, BadAddress};
use truemirror_terminal::arguments::ConfigArgs;
use truemirror_terminal::selection::topic_list;

/// Arguments of `init`.
#[derive(Debug)]
pub struct InitArgs {
    /// The file to write.
    pub config: ConfigArgs,
    /// Brokers of the cluster to copy from.
    pub source: Vec<Address>,
    /// Brokers of the cluster to copy to.
    pub destination: Vec<Address>,
    /// Keys of `[mirror.source.security]`.
    pub source_security: Vec<(String, String)>,
    /// Keys of `[destination.security]`.
    pub destination_security: Vec<(String, String)>,
    /// Lists of topics to mirror. Without any: all that the source has now.
    pub topics: Vec<String>,
    /// Name of the mirror.
    pub mirror: Option<String>,
    /// Replace the configuration file if it exists.
    pub force: bool,
}

/// The arguments of `init` that [`InitArgs`] does not store. A new field there would break programs
/// that build it.
#[derive(Clone, Debug, Default)]
pub struct InitFlags {
    /// The configuration of MirrorMaker 2.
    pub(super) from: Option<PathBuf>,
    /// The alias of the destination in it.
    pub(super) target: Option<String>,
    /// The protocols in front of the addresses of the source.
    pub(super) source_schemes: Vec<&'static str>,
    pub(super) destination_schemes: Vec<&'static str>,
    /// The names of the source and the destination of a pair.
    pub(super) pair: Option<[String; 2]>,
    pub(super) copy_acls: bool,
    pub(super) keep_prefix: bool,
}

/// All arguments of `init`.
#[derive(Debug, Args)]
struct Line {
    #[command(flatten)]
    config: ConfigArgs,
    /// Take clusters, security, topics and groups from MirrorMaker 2: an mm2.properties, the JSON
    /// of its connectors, or Strimzi's KafkaMirrorMaker2. Other arguments win over the file
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// With --from: the alias of the cluster to copy to, if the file copies to several
    #[arg(long, value_name = "ALIAS", requires = "from")]
    target: Option<String>,
    /// Brokers of the cluster to copy from, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_parser = Servers::parse)]
    source: Vec<Servers>,
    /// Brokers of the cluster to copy to, separated by commas
    #[arg(long, value_name = "HOST:PORT", value_parser = Servers::parse)]
    destination: Vec<Servers>,
    /// A key of [mirror.source.security], such as username=truemirror or
    /// properties_file=client.properties; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    source_security: Vec<(String, String)>,
    /// A key of [destination.security]; repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    destination_security: Vec<(String, String)>,
    /// Topics to mirror: names, or regular expressions for whole names, separated by commas;
    /// repeatable. Without it: all that the source has now
    #[arg(long, short, value_name = "LIST", value_parser = topic_list)]
    topics: Vec<String>,
    /// Name of the mirror, for commands and metrics
    #[arg(long, short, value_name = "NAME")]
    mirror: Option<String>,
    /// Replace the configuration file if it exists
    #[arg(long)]
    force: bool,
    /// Write one file for both directions, and give the source and the destination these names
    #[arg(long, value_name = "NAME,NAME", value_parser = cluster_names)]
    pair: Option<[String; 2]>,
    /// Copy the ACLs of the source, so that applications can work at the destination
    #[arg(long)]
    copy_acls: bool,
    /// With --from: give the copies the names that MirrorMaker 2 gives them, such as eu.orders
    #[arg(long, requires = "from", conflicts_with = "pair")]
    keep_prefix: bool,
}

impl Line {
    fn split(self) -> (InitArgs, InitFlags) {
        let source = Servers::join(self.source);
        let destination = Servers::join(self.destination);
        let args = InitArgs {
            config: self.config,
            source: source.addresses,
            destination: destination.addresses,
            source_security: self.source_security,
            destination_security: self.destination_security,
            topics: self.topics,
            mirror: self.mirror,
            force: self.force,
        };
        let flags = InitFlags {
            from: self.from,
            target: self.target,
            pair: self.pair,
            copy_acls: self.copy_acls,
            keep_prefix: self.keep_prefix,
            source_schemes: source.schemes,
            destination_schemes: destination.schemes,
        };
        (args, flags)
    }
}

impl Args for InitArgs {
    fn augment_args(command: Command) -> Command {
        Line::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Line::augment_args_for_update(command)
    }
}

impl FromArgMatches for InitArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Line::from_arg_matches(matches).map(|line| line.split().0)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl InitFlags {
    /// The flags in `matches`, if its subcommand is `init`.
    #[doc(hidden)]
    pub fn from_matches(matches: &ArgMatches) -> Self {
        let own = matches.subcommand_matches("init");
        let line = own.and_then(|own| Line::from_arg_matches(own).ok());
        line.map(|line| line.split().1).unwrap_or_default()
    }
}

/// The brokers of one cluster, as they were typed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Servers {
    pub(super) addresses: Vec<Address>,
    /// The protocols in front of addresses.
    pub(super) schemes: Vec<&'static str>,
}

impl Servers {
    pub(super) fn parse(text: &str) -> Result<Self, BadAddress> {
        let mut servers = Self::default();
        for found in split_servers(text) {
            let Server { address, scheme } =
                found.map_err(|error| BadAddress { text: error.found })?;
            servers.addresses.push(address);
            servers.schemes.extend(scheme);
        }
        Ok(servers)
    }

    fn join(lists: Vec<Self>) -> Self {
        let mut all = Self::default();
        for list in lists {
            all.addresses.extend(list.addresses);
            all.schemes.extend(list.schemes);
        }
        all
    }
}

fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() && !value.is_empty() => {
            Ok((key.to_owned(), value.to_owned()))
        }
        _ => Err("allowed: KEY=VALUE, such as username=truemirror".to_owned()),
    }
}

pub(super) fn cluster_names(text: &str) -> Result<[String; 2], String> {
    match *text.split(',').map(str::trim).collect::<Vec<_>>() {
        [from, to] if from != to && is_topic_name(from) && is_topic_name(to) => {
            Ok([from, to].map(str::to_owned))
        }
        _ => Err(
            "allowed: two different names of the characters a-z A-Z 0-9 . _ -, such as eu,us"
                .to_owned(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_commas_spaces_and_protocols() {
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
        let flags = InitFlags::from_matches(&matches);
        let found: Vec<String> = args.source.iter().map(Address::to_string).collect();
        assert_eq!(found, ["a:1", "b:2", "c:3", "d:4"]);
        assert_eq!(flags.source_schemes, ["SSL"]);
        assert_eq!(flags.from, Some("f".into()));
        for bad in ["", "a", "a:1,b", "http://a:1"] {
            assert!(Servers::parse(bad).is_err(), "{bad}");
        }
    }
}
