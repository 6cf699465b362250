//! The commands and their arguments. Must not hold logic that the daemon needs.

pub mod drill;
mod logging;
mod move_states;
pub mod operate;
pub mod program;
pub mod user;
pub mod verify;

use std::ffi::OsString;

use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use truemirror_preflight::check::GrantFlags;
use truemirror_preflight::plan::PlanArgs;
use truemirror_setup::init::{InitArgs, InitFlags};
use truemirror_setup::reverse::ReverseArgs;
use truemirror_setup::strimzi::StrimziArgs;
use truemirror_terminal::arguments::ConfigArgs;

use self::operate::RemovalFlags;

/// The exit codes of every command.
pub mod exit {
    /// Done.
    pub const DONE: u8 = 0;
    /// Refused or failed.
    pub const FAILED: u8 = 1;
    /// The command line is wrong (clap's own number).
    pub const USAGE: u8 = 2;
    /// A failover now would lose more than --max-loss or --max-lag allow.
    pub const ABOVE_LIMIT: u8 = 3;
    /// `status`: a switch would work, but an operator has tasks.
    pub const HAS_TASKS: u8 = 4;
    /// The configuration is wrong (`EX_CONFIG` of sysexits.h).
    pub const BAD_CONFIG: u8 = 78;
}

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "truemirror",
    version,
    about = "Mirrors topics from one Kafka cluster to another with identical offsets",
    after_help = AFTER_HELP,
    max_term_width = 100,
    mut_subcommands = add_flags
)]
pub struct CommandLine {
    /// With the file of a pair: the name of the cluster beside this host
    #[arg(
        long,
        global = true,
        value_name = "CLUSTER",
        env = "TRUEMIRROR_SITE",
        display_order = 900
    )]
    site: Option<String>,
    #[command(subcommand)]
    pub command: AnyCommand,
}

/// All commands. A new command is a variant of this type, because [`Command`] is released.
#[derive(Debug, Subcommand)]
pub enum AnyCommand {
    #[command(flatten)]
    Released(Command),
    MoveStates(MoveStatesArgs),
    Status(operate::status::StatusArgs),
}

/// Copy the state topic to another name
///
/// Use it if the brokers reserve the name of the state topic. End all truemirror processes of the
/// destination first. Afterwards set state.topic to the new name, and start the processes. The old
/// topic stays as it is.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  truemirror move-states --config truemirror.toml --to \
                  __truemirror_state"
)]
pub struct MoveStatesArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// The name of the new state topic
    #[arg(long, value_name = "TOPIC")]
    to: String,
}

/// The flags that [`Command`] accepts but does not store. A new field in a released type would
/// break its users.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Flags {
    /// Of the commands that can lead to a deletion.
    pub removal: RemovalFlags,
    /// Of `check`.
    pub grants: GrantFlags,
    /// Of `init`.
    pub init: InitFlags,
    route: operate::RouteFlags,
    site: Option<String>,
    verbose: bool,
}

impl Flags {
    #[doc(hidden)]
    pub fn from_matches(matches: &ArgMatches) -> Self {
        Self {
            removal: RemovalFlags::from_matches(matches),
            grants: GrantFlags::from_matches(matches),
            init: InitFlags::from_matches(matches),
            route: operate::RouteFlags::from_matches(matches),
            site: matches
                .try_get_one::<String>("site")
                .ok()
                .flatten()
                .filter(|site| !site.is_empty())
                .cloned(),
            verbose: matches
                .subcommand()
                .is_some_and(|(_, flags)| matches!(flags.try_get_one("verbose"), Ok(Some(&true)))),
        }
    }
}

/// Adds the flags that [`Flags`] stores for several commands.
fn add_flags(command: clap::Command) -> clap::Command {
    let verbose = |help| {
        clap::Arg::new("verbose")
            .long("verbose")
            .short('v')
            .action(clap::ArgAction::SetTrue)
            .help(help)
    };
    let help = match command.get_name() {
        "check" | "plan" => Some("Show all rows"),
        "describe" => Some("Also show the configs that a stop sets back"),
        _ => None,
    };
    operate::RouteFlags::add_to(command.args(help.map(verbose)))
}

const GROUPS: [(&str, &str); 4] = [
    ("Set up", "init check plan run user reverse"),
    ("Watch", "status list describe verify"),
    ("Fail over", "switch stop drill strimzi"),
    ("Repair", "recover start pause resume delete move-states"),
];

/// Lists the commands by groups, for which clap has no headings.
fn with_groups(program: clap::Command) -> clap::Command {
    let mut list = String::new();
    for (heading, names) in GROUPS {
        list.push_str(&format!("{heading}:\n"));
        for command in names
            .split(' ')
            .filter_map(|name| program.find_subcommand(name))
        {
            list.push_str(&format!(
                "  {:<13}{}\n",
                command.get_name(),
                command.get_about().cloned().unwrap_or_default()
            ));
            for alias in command.get_visible_aliases() {
                list.push_str(&format!("  {alias:<13}The same as {command}\n"));
            }
        }
        list.push('\n');
    }
    program.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}Options:\n{{options}}{{after-help}}"
    ))
}

impl CommandLine {
    /// Fails if the line is wrong, or requests the help or the version.
    pub fn read<T: Into<OsString> + Clone>(
        line: impl IntoIterator<Item = T>,
    ) -> Result<(AnyCommand, Flags), clap::Error> {
        let matches = with_groups(Self::command()).try_get_matches_from(line)?;
        Ok((
            Self::from_arg_matches(&matches)?.command,
            Flags::from_matches(&matches),
        ))
    }
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Look at two clusters and write a configuration
    ///
    /// Finds out how both clusters speak (TLS, login) and which topics the source has. Writes a
    /// commented configuration with them to the file at --config. In a terminal the command asks
    /// for all that is missing, and offers to run `check` at the end. Stores typed passwords in
    /// private files beside the configuration. Changes no cluster. Replaces no file without --force
    /// or your consent.
    #[command(after_help = INIT_HELP)]
    Init(InitArgs),
    /// Run the daemon until SIGTERM or SIGINT
    ///
    /// Mirrors all topics that the configuration includes. SIGTERM and SIGINT stop it within 5
    /// seconds, or 13 while it leads partitions as a broker; a second signal ends it at once. You
    /// can kill it at any time: it resumes at the end of the destination logs. It reloads the
    /// mirror tables when the file changes and on SIGHUP.
    Run(ConfigArgs),
    /// Check the configuration and print the remedy for each obstacle
    ///
    /// Tests the configuration, connections, cluster ids, API versions, rights and topics. Changes
    /// nothing. Exits with 1 if a check fails. If a cluster lacks a right, a script at the end
    /// grants all rights there.
    #[command(after_help = CHECK_HELP, args = GrantFlags::definitions())]
    Check(CheckArgs),
    /// List the changes that `run` would make at the destination
    ///
    /// Compares both clusters and lists changes of topics, partitions, configs, group offsets, ACLs
    /// and client quotas. The plan reads the state topic: it leaves paused and stopped topics
    /// alone, as `run` does. It also lists the SCRAM users that only the source has, because you
    /// must create them yourself. Changes nothing. Exits with 1 if a cluster does not answer or
    /// `run` would refuse a change.
    #[command(after_help = PLAN_HELP)]
    Plan(PlanArgs),
    /// Compare both clusters record by record
    ///
    /// Reads every mirrored topic on both clusters as a consumer sees it, up to the ends of the
    /// logs when the command starts. Prints the first difference of each partition. Lag is not a
    /// difference. Exits with 0 only if all records are equal.
    Verify(verify::VerifyArgs),
    /// Prove a failover with a topic of its own, and measure it
    ///
    /// Creates a canary topic at the source, mirrors it to the destination, stops it, and uses the
    /// copy with a consumer group that was copied. Then deletes the topic on both sides. Touches no
    /// other topic. Needs no running truemirror. Run one drill of a mirror at a time: the next one
    /// deletes what an interrupted one has left.
    #[command(after_help = DRILL_HELP)]
    Drill(drill::DrillArgs),
    /// Print the configuration for the way back after a failover
    ///
    /// Source and destination change places. Comments say what you must fill in or check. Asks no
    /// cluster; truemirror check does this with the new file.
    #[command(after_help = REVERSE_HELP)]
    Reverse(ReverseArgs),
    /// Print a KafkaTopic for each copy, with the configs that it has after `stop`
    ///
    /// Strimzi's Topic Operator deletes every topic config that spec.config does not name. Apply
    /// these resources before you hand a stopped topic over to it. Asks only the destination, and
    /// changes nothing.
    #[command(after_help = STRIMZI_HELP)]
    Strimzi(StrimziArgs),
    /// List the mirrors, with the number of topics in each state
    #[command(after_help = LIST_HELP)]
    List(operate::ListArgs),
    /// Show state, lag and errors of every mirrored partition
    ///
    /// Asks the process at --server, and then all other processes of the destination for the
    /// offsets of their partitions. If a process does not answer, the output names the process and
    /// shows its partitions without offsets.
    #[command(after_help = DESCRIBE_HELP)]
    Describe(operate::DescribeArgs),
    /// Mirror topics that are stopped or were never started
    ///
    /// The topics must match mirror.topics.include in the configuration, and no other mirror may
    /// have them. To leave out topics, use mirror.topics.exclude.
    ///
    /// A stopped topic continues if the source has all of its records at the same offsets.
    /// Otherwise mirror.policy.on_divergence decides. With "fail" it becomes FAILED. With
    /// "recreate" or "truncate" truemirror removes records at the destination: the command shows
    /// them, and asks for confirmation at a terminal.
    #[command(after_help = START_HELP, args = RemovalFlags::definitions())]
    Start(operate::StartArgs),
    /// Stop copying topics until you resume them
    ///
    /// The copies stay read-only. To make copies writable, use stop.
    #[command(after_help = PAUSE_HELP)]
    Pause(operate::ChangeArgs),
    /// Continue paused topics from their last copied offset
    ///
    /// If on_divergence will remove records, the command shows them, and asks for confirmation at a
    /// terminal.
    #[command(after_help = RESUME_HELP, args = RemovalFlags::definitions())]
    Resume(operate::ChangeArgs),
    /// Fail over: make the copies ordinary, writable topics. One-way
    ///
    /// Copies the last records from the source, sets the topic configs back and makes the copies
    /// writable. It also works while the source is down. To continue a stopped topic later, you
    /// need a failback first; pause is reversible. The command asks for confirmation. Without a
    /// terminal it needs --yes.
    ///
    /// With --dry-run the command changes nothing. It shows what a failover would lose if the
    /// source died now.
    #[command(visible_aliases = ["promote", "failover"], after_help = STOP_HELP)]
    Stop(operate::StopArgs),
    /// Fail over as planned, without the loss of a record
    ///
    /// Checks the mirror, waits until the source is quiet or denies writes there (--fence), copies
    /// the last records and commits, compares the ends of both logs, and only then stops the
    /// topics. Ends with 0 when the destination is writable. If the source goes silent or --timeout
    /// passes before the stop, the switch is given up and mirroring goes on.
    ///
    /// The switch runs in the daemon. If you interrupt the command, repeat it to follow the switch
    /// again.
    #[command(after_help = SWITCH_HELP)]
    Switch(operate::SwitchArgs),
    /// Retry FAILED partitions now
    ///
    /// Also retries partitions that wait for an operator, and acknowledges gaps and missed
    /// deletions. Remove the cause first: truemirror describe --failed shows it. For a stopped
    /// topic it acknowledges writes to the source, and ends the watch for them.
    ///
    /// If on_divergence will remove records, the command shows them, and asks for confirmation at a
    /// terminal.
    #[command(after_help = RECOVER_HELP, args = RemovalFlags::definitions())]
    Recover(operate::ChangeArgs),
    /// Forget a mirror whose topics are all stopped
    ///
    /// Removes the states of the mirror and deletes no topic. If the mirror is still in the
    /// configuration, it begins again after a restart of its processes.
    #[command(after_help = DELETE_HELP)]
    Delete(operate::DeleteArgs),
    /// Create an entry for the users file of the listener
    ///
    /// Asks for the password twice and does not show it. If standard input is not a terminal, its
    /// first line is the password. Prints a table for listener.sasl.users_file. The table has a
    /// hash instead of the password. Keep the file private, because a reader can test passwords
    /// against the hash. A running truemirror uses the changed file from the next login on.
    #[command(after_help = USER_HELP)]
    User(user::UserArgs),
}

/// `check`
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The configuration to check.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
}

pub const AFTER_HELP: &str = "\
Examples:
  truemirror init --config truemirror.toml
  truemirror check --config truemirror.toml
  truemirror run --config truemirror.toml --site us
  truemirror status
  truemirror switch --to us
  RUST_LOG=info,truemirror::kafka=debug truemirror run

Exit codes:
  0   done
  1   refused or failed
  2   wrong usage
  3   stop --dry-run: a failover now would lose more than --max-loss or --max-lag allow
  4   status: a switch would work, but there are tasks
  78  bad configuration: the output lists every fault with line and column";

const INIT_HELP: &str = "\
Examples:
  truemirror init --config truemirror.toml
  truemirror init --config truemirror.toml --from mm2.properties
  truemirror init --source kafka.eu:9092 --destination kafka.us:9092 --pair eu,us
  truemirror init --source kafka.eu.example.org:9093 --source-security username=truemirror \\
    --source-security password_file=/etc/truemirror/eu-password --destination \
                         kafka.us.example.org:9092 \\
    --topics 'orders,payments-.*' --mirror eu-to-us";

const CHECK_HELP: &str = "\
Examples:
  truemirror check --config truemirror.toml
  truemirror check --grants --for drill,failback
  truemirror check --grants --side source --admin-config eu-admin.properties | sh -e";

const PLAN_HELP: &str = "\
Examples:
  truemirror plan --config truemirror.toml
  truemirror plan --config truemirror.toml --mirror eu-to-us
  truemirror plan --json | jq '.rows[] | select(.action == \"create\")'";

const DRILL_HELP: &str = "\
Examples:
  truemirror drill --config truemirror.toml
  truemirror drill --json | jq .rto_seconds";

const STRIMZI_HELP: &str = "\
Example:
  truemirror strimzi --mirror eu-to-us --cluster us > topics.yaml";

const REVERSE_HELP: &str = "\
Example:
  truemirror reverse --config eu-to-us.toml > us-to-eu.toml
  truemirror check --config us-to-eu.toml";

const LIST_HELP: &str = "\
Example:
  truemirror list --server sidecar-1.example.org:9494";

const DESCRIBE_HELP: &str = "\
Examples:
  truemirror describe --mirror eu-to-us --watch
  truemirror describe --failed
  truemirror describe --topics 'orders,payments-.*' --json";

const START_HELP: &str = "\
Example:
  truemirror start --mirror eu-to-us --topics 'orders,payments-.*' --dry-run";

const PAUSE_HELP: &str = "\
Example:
  truemirror pause --mirror eu-to-us --topics orders";

const RESUME_HELP: &str = "\
Example:
  truemirror resume --mirror eu-to-us --all";

const STOP_HELP: &str = "\
Examples:
  truemirror stop --mirror eu-to-us --topics orders --dry-run     # shows the effect, changes \
                         nothing
  truemirror failover --mirror eu-to-us --all --dry-run --max-loss 1000 --max-lag 30s     # for \
                         schedulers
  truemirror stop --mirror eu-to-us --topics orders
  truemirror failover --to us --yes --wait                        # for scripts";

const SWITCH_HELP: &str = "\
Examples:
  truemirror switch --to us --dry-run     # checks, and names the active clients
  truemirror switch --to us --fence
  truemirror switch --mirror eu-to-us --topics orders --yes";

const RECOVER_HELP: &str = "\
Example:
  truemirror recover --mirror eu-to-us --topics orders";

const DELETE_HELP: &str = "\
Example:
  truemirror delete --mirror eu-to-us --dry-run";

const USER_HELP: &str = "\
Examples:
  install -m 0600 -o truemirror /dev/null /etc/truemirror/users.toml     # once: creates an empty, \
                         private file
  truemirror user alice --role operator >> /etc/truemirror/users.toml
  truemirror user scripts --role observer < password >> /etc/truemirror/users.toml
  truemirror user broker-1.example.org --role peer --certificate >> /etc/truemirror/users.toml

Output:
  [alice]
  roles = [\"operator\"]
  credential = \"SCRAM-SHA-512$16384:...\"

Each user has one table in the file. To change a password, remove the old table first.";

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use truemirror_terminal::arguments::DEFAULT_CONFIG;

    use super::*;

    #[test]
    fn clap_accepts_the_definition() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn a_change_needs_topics_or_all_of_them_and_not_both() {
        for (line, fine) in [
            ("truemirror pause --mirror m --topics a,b", true),
            ("truemirror pause -m m --all", true),
            ("truemirror promote -m m -t a --yes", true),
            (
                "truemirror failover -m m --all --dry-run --max-loss 0 --max-lag 30s",
                true,
            ),
            ("truemirror stop -m m --all --max-loss 5", false),
            ("truemirror pause -m m", false),
            ("truemirror pause -m m --all --topics a", false),
            ("truemirror pause --topics a", true),
            ("truemirror pause -m m --topics (", false),
            ("truemirror pause -m m --topics a,", false),
            ("truemirror describe --watch --json", false),
            ("truemirror list --server nowhere", false),
            ("truemirror list --timeout 0s", false),
        ] {
            let parsed = CommandLine::try_parse_from(line.split(' '));
            assert_eq!(parsed.is_ok(), fine, "{line}: {parsed:?}");
        }
    }

    #[test]
    fn only_commands_that_can_remove_records_have_the_removal_flags() {
        let flags = |command: &str, flags: &str| {
            let line = format!("truemirror {command} -m m --all {flags}");
            let parsed = CommandLine::read(line.split_whitespace()).ok();
            parsed.map(|(_, flags)| (flags.removal.yes, flags.removal.json))
        };
        for command in ["start", "resume", "recover"] {
            assert_eq!(flags(command, ""), Some((false, false)));
            assert_eq!(flags(command, "-y"), Some((true, false)));
            assert_eq!(flags(command, "--yes --json"), Some((true, true)));
        }
        assert_eq!(flags("pause", ""), Some((false, false)));
        assert_eq!(flags("pause", "--yes"), None);
        assert_eq!(flags("pause", "--json"), None);
    }

    #[test]
    fn help_does_not_offer_what_the_server_refuses() {
        let mut program = CommandLine::command();
        let start = program.find_subcommand_mut("start").unwrap();
        let help = start.render_long_help().to_string();
        assert!(!help.contains("--exclude"), "{help}");
        assert!(help.contains("mirror.topics.exclude"), "{help}");
        let line = "truemirror start -m m --all --exclude x";
        assert!(CommandLine::try_parse_from(line.split(' ')).is_ok());
    }

    #[test]
    fn the_config_has_a_default_path() {
        // The environment variable is not set in tests.
        let cli = CommandLine::try_parse_from(["truemirror", "run"]).unwrap();
        let AnyCommand::Released(Command::Run(args)) = cli.command else {
            panic!("not run: {cli:?}");
        };
        assert_eq!(args.config, PathBuf::from(DEFAULT_CONFIG));
    }

    #[test]
    fn the_help_lists_each_command() {
        let help = with_groups(CommandLine::command())
            .render_help()
            .to_string();
        for command in CommandLine::command().get_subcommands() {
            assert!(help.contains(&format!("\n  {command} ")), "{command}");
        }
    }
}
