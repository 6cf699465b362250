//! Keeps the released Rust API working: a frozen copy of the command-line parser as it was
//! released, with its original help texts. It has none of the commands or flags that were added
//! later. The `truemirror` program does not use it.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use truemirror_cli::drill::DrillArgs;
use truemirror_cli::help;
use truemirror_cli::operate::RemovalFlags;
use truemirror_cli::user::UserArgs;
use truemirror_cli::verify::VerifyArgs;
use truemirror_preflight::check::GrantFlags;
use truemirror_setup::reverse::ReverseArgs;
use truemirror_setup::strimzi::StrimziArgs;
use truemirror_terminal::arguments::ConfigArgs;

use super::init::{InitArgs, InitFlags};
use super::operate::{
    ChangeArgs, DeleteArgs, DescribeArgs, ListArgs, StartArgs, StopArgs, SwitchArgs,
};
use super::preflight::{CheckArgs, PlanArgs};

/// Mirrors topics from one Kafka cluster to another with identical offsets
#[derive(Debug, Parser)]
#[command(name = "truemirror", version, after_help = help::AFTER_HELP, max_term_width = 100)]
pub struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// Parses a command line. Fails if it is invalid, or if it asks for the help or the version.
pub fn parse<T: Into<OsString> + Clone>(
    line: impl IntoIterator<Item = T>,
) -> Result<(Command, Flags), clap::Error> {
    let matches = Cli::command().try_get_matches_from(line)?;
    let command = Cli::from_arg_matches(&matches)?.command;
    Ok((command, Flags::read(&matches)?))
}

/// The flags that [`Command`] accepts but does not store.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Flags {
    /// The flags of the commands that can remove records.
    pub removal: RemovalFlags,
    /// The flags of `check`.
    pub grants: GrantFlags,
    /// The flags of `init`.
    pub init: InitFlags,
}

impl Flags {
    fn read(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self::default();
        let Some((name, matches)) = matches.subcommand() else {
            return Ok(flags);
        };

        // `removal` is filled for every command that has --yes or --json, not only for those that
        // delete.
        let is_set = |name| matches!(matches.try_get_one::<bool>(name), Ok(Some(&true)));
        flags.removal = RemovalFlags {
            yes: is_set("yes"),
            json: is_set("json"),
        };

        match name {
            "check" => flags.grants = GrantFlags::from_arg_matches(matches)?,
            "init" => {
                flags.init = truemirror_setup::init::InitArgs::from_arg_matches(matches)?.into()
            }
            _ => {}
        }
        Ok(flags)
    }
}

/// The arguments of `A` without a display order, so that the help lists them after the command's
/// own.
fn arguments_of<A: Args>() -> Vec<Arg> {
    let command = A::augment_args(clap::Command::new("").next_display_order(None));
    command.get_arguments().cloned().collect()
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
    #[command(after_help = help::INIT_HELP)]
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
    #[command(after_help = help::CHECK_HELP, args = arguments_of::<GrantFlags>())]
    Check(CheckArgs),
    /// List the changes that `run` would make at the destination
    ///
    /// Compares both clusters and lists changes of topics, partitions, configs, group offsets, ACLs
    /// and client quotas. The plan reads the state topic: it leaves paused and stopped topics
    /// alone, as `run` does. It also lists the SCRAM users that only the source has, because you
    /// must create them yourself. Changes nothing. Exits with 1 if a cluster does not answer or
    /// `run` would refuse a change.
    #[command(after_help = help::PLAN_HELP)]
    Plan(PlanArgs),
    /// Compare both clusters record by record
    ///
    /// Reads every mirrored topic on both clusters as a consumer sees it, up to the ends of the
    /// logs when the command starts. Prints the first difference of each partition. Lag is not a
    /// difference. Exits with 0 only if all records are equal.
    Verify(VerifyArgs),
    /// Prove a failover with a topic of its own, and measure it
    ///
    /// Creates a canary topic at the source, mirrors it to the destination, stops it, and uses the
    /// copy with a consumer group that was copied. Then deletes the topic on both sides. Touches no
    /// other topic. Needs no running truemirror. Run one drill of a mirror at a time: the next one
    /// deletes what an interrupted one has left.
    #[command(after_help = help::DRILL_HELP)]
    Drill(DrillArgs),
    /// Print the configuration for the way back after a failover
    ///
    /// Source and destination change places. Comments say what you must fill in or check. Asks no
    /// cluster; truemirror check does this with the new file.
    #[command(after_help = help::REVERSE_HELP)]
    Reverse(ReverseArgs),
    /// Print a KafkaTopic for each copy, with the configs that it has after `stop`
    ///
    /// Strimzi's Topic Operator deletes every topic config that spec.config does not name. Apply
    /// these resources before you hand a stopped topic over to it. Asks only the destination, and
    /// changes nothing.
    #[command(after_help = help::STRIMZI_HELP)]
    Strimzi(StrimziArgs),
    /// List the mirrors, with the number of topics in each state
    #[command(after_help = help::LIST_HELP)]
    List(ListArgs),
    /// Show state, lag and errors of every mirrored partition
    ///
    /// Asks the process at --server, and then all other processes of the destination for the
    /// offsets of their partitions. If a process does not answer, the output names the process and
    /// shows its partitions without offsets.
    #[command(after_help = help::DESCRIBE_HELP)]
    Describe(DescribeArgs),
    /// Mirror topics that are stopped or were never started
    ///
    /// The topics must match mirror.topics.include in the configuration, and no other mirror may
    /// have them. To leave out topics, use mirror.topics.exclude.
    ///
    /// A stopped topic continues if the source has all of its records at the same offsets.
    /// Otherwise mirror.policy.on_divergence decides. With "fail" it becomes FAILED. With
    /// "recreate" or "truncate" truemirror removes records at the destination: the command shows
    /// them, and asks for confirmation at a terminal.
    #[command(after_help = help::START_HELP, args = arguments_of::<RemovalFlags>())]
    Start(StartArgs),
    /// Stop copying topics until you resume them
    ///
    /// The copies stay read-only. To make copies writable, use stop.
    #[command(after_help = help::PAUSE_HELP)]
    Pause(ChangeArgs),
    /// Continue paused topics from their last copied offset
    ///
    /// If on_divergence will remove records, the command shows them, and asks for confirmation at a
    /// terminal.
    #[command(after_help = help::RESUME_HELP, args = arguments_of::<RemovalFlags>())]
    Resume(ChangeArgs),
    /// Fail over: make the copies ordinary, writable topics. One-way
    ///
    /// Copies the last records from the source, sets the topic configs back and makes the copies
    /// writable. It also works while the source is down. To continue a stopped topic later, you
    /// need a failback first; pause is reversible. The command asks for confirmation. Without a
    /// terminal it needs --yes.
    ///
    /// With --dry-run the command changes nothing. It shows what a failover would lose if the
    /// source died now.
    #[command(visible_aliases = ["promote", "failover"], after_help = help::STOP_HELP)]
    Stop(StopArgs),
    /// Fail over as planned, without the loss of a record
    ///
    /// Checks the mirror, waits until the source is quiet or denies writes there (--fence), copies
    /// the last records and commits, compares the ends of both logs, and only then stops the
    /// topics. Ends with 0 when the destination is writable. If the source goes silent or --timeout
    /// passes before the stop, the switch is given up and mirroring goes on.
    ///
    /// The switch runs in the daemon. If you interrupt the command, repeat it to follow the switch
    /// again.
    #[command(after_help = help::SWITCH_HELP)]
    Switch(SwitchArgs),
    /// Retry FAILED partitions now
    ///
    /// Also retries partitions that wait for an operator, and acknowledges gaps and missed
    /// deletions. Remove the cause first: truemirror describe --failed shows it. For a stopped
    /// topic it acknowledges writes to the source, and ends the watch for them.
    ///
    /// If on_divergence will remove records, the command shows them, and asks for confirmation at a
    /// terminal.
    #[command(after_help = help::RECOVER_HELP, args = arguments_of::<RemovalFlags>())]
    Recover(ChangeArgs),
    /// Forget a mirror whose topics are all stopped
    ///
    /// Removes the states of the mirror and deletes no topic. If the mirror is still in the
    /// configuration, it begins again after a restart of its processes.
    #[command(after_help = help::DELETE_HELP)]
    Delete(DeleteArgs),
    /// Create an entry for the users file of the listener
    ///
    /// Asks for the password twice and does not show it. If standard input is not a terminal, its
    /// first line is the password. Prints a table for listener.sasl.users_file. The table has a
    /// hash instead of the password. Keep the file private, because a reader can test passwords
    /// against the hash. A running truemirror uses the changed file from the next login on.
    #[command(after_help = help::USER_HELP)]
    User(UserArgs),
}
