//! Defines the command line of `truemirror`: all subcommands and their help texts. It only parses;
//! `program` runs the commands.

use std::ffi::OsString;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use truemirror_preflight::check::GrantFlags;
use truemirror_setup::init::InitArgs;
use truemirror_setup::reverse::ReverseArgs;
use truemirror_setup::strimzi::StrimziArgs;
use truemirror_terminal::arguments::ConfigArgs;

use crate::drill::DrillArgs;
use crate::follow::FollowArgs;
use crate::help;
use crate::operate::FinishArgs;
use crate::operate::{
    DeleteArgs, DescribeArgs, FailoverArgs, ListArgs, PauseArgs, StartArgs, StatusArgs, SwitchArgs,
};
use crate::replay::ReplayArgs;
use crate::user::UserArgs;
use crate::verify::VerifyArgs;

/// The time limit of `failover` without `--timeout`. If the source has responded, a failover
/// first waits for its new partitions, its last records and its last consumer offsets. The limit is
/// long enough for all three.
const DEFAULT_FAILOVER_WAIT: Duration = Duration::from_secs(240);

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "truemirror",
    version,
    about = "Mirrors topics from one Kafka cluster to another with identical offsets",
    after_help = help::AFTER_HELP,
    max_term_width = 100
)]
pub struct CommandLine {
    /// For a pair: the name of the cluster at this host's site
    #[arg(
        long,
        global = true,
        value_name = "CLUSTER",
        env = "TRUEMIRROR_SITE",
        display_order = 900
    )]
    site: Option<String>,
    #[command(subcommand)]
    pub command: Command,
}

impl CommandLine {
    /// Parses the arguments. Fails if they are invalid, or if they ask for the help or the version.
    pub fn read<T: Into<OsString> + Clone>(
        line: impl IntoIterator<Item = T>,
    ) -> Result<Self, clap::Error> {
        let matches = with_groups(Self::command()).try_get_matches_from(line)?;
        let mut read = Self::from_arg_matches(&matches)?;

        // Only the wait for the failover gets the longer default. A process that cannot serve the
        // request must still time out quickly.
        if let Command::Failover(args) | Command::Stop(args) = &mut read.command
            && let Some((_, of_stop)) = matches.subcommand()
            && of_stop.value_source("timeout") == Some(ValueSource::DefaultValue)
        {
            args.flags.wait_limit = Some(DEFAULT_FAILOVER_WAIT);
        }
        Ok(read)
    }

    /// The value of `--site`. An empty value counts as none.
    pub fn site(&self) -> Option<&str> {
        self.site.as_deref().filter(|site| !site.is_empty())
    }
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Inspect two clusters and write a configuration file
    ///
    /// Detects the TLS and authentication settings of both clusters and the topics on the source,
    /// and writes a commented configuration file to --config. In a terminal, the command asks for
    /// anything that is missing and offers to run `check` at the end. Passwords that you type are
    /// stored in private files next to the configuration. It does not change the clusters, and
    /// overwrites a file only with --force or your confirmation.
    #[command(after_help = help::INIT_HELP)]
    Init(InitArgs),
    /// Run the daemon until SIGTERM or SIGINT
    ///
    /// Mirrors all topics that the configuration includes. SIGTERM and SIGINT stop it within 5
    /// seconds, or 13 during a takeover; a second signal stops it immediately. It is safe to kill
    /// at any time, because it resumes at the destination's end offsets. It reloads the mirror
    /// sections when the file changes and on SIGHUP.
    Run(ConfigArgs),
    /// Check the configuration and explain how to fix each problem
    ///
    /// Tests the configuration, connections, cluster ids, API versions, permissions and topics,
    /// without changing anything. Exits with 1 if a check fails. If a permission is missing, it
    /// prints the command that grants it.
    #[command(after_help = help::CHECK_HELP)]
    Check(CheckArgs),
    /// List the changes that `run` would make on the standby
    ///
    /// Compares both clusters and lists the pending changes to topics, partitions, configs,
    /// consumer offsets, ACLs and client quotas, without making them. Like `run`, it skips paused
    /// and stopped topics. It also lists the SCRAM users that exist only on the source, because you
    /// must create them yourself. Exits with 1 if a cluster is unreachable or a change is blocked.
    #[command(after_help = help::PLAN_HELP)]
    Plan(PlanArgs),
    /// Compare both clusters record by record
    ///
    /// Reads every mirrored topic on both clusters as a consumer sees it, up to the end offsets at
    /// the start of the command. Prints the first difference in each partition. Lag does not count
    /// as a difference. Exits with 0 only if all records are equal.
    Verify(VerifyArgs),
    /// Test and time a failover with a temporary topic
    ///
    /// Creates a canary topic on one cluster, mirrors it, fails it over, and resumes a consumer
    /// group on the other cluster. It then deletes the topic on both. It does not touch other
    /// topics or need a running truemirror. Run one drill per mirror at a time: each drill cleans
    /// up after an interrupted one.
    #[command(after_help = help::DRILL_HELP)]
    Drill(DrillArgs),
    /// Print the configuration for the failback of a one-way mirror
    ///
    /// Swaps source and destination. Comments mark what you must fill in or check. The command does
    /// not contact the clusters, so run truemirror check with the new file.
    #[command(after_help = help::REVERSE_HELP)]
    Reverse(ReverseArgs),
    /// Print a KafkaTopic for each mirrored topic, with its configs after a failover
    ///
    /// Strimzi's Topic Operator deletes every topic config that is not in spec.config. Apply these
    /// resources before you hand a writable topic over to it. The command only reads from the
    /// destination.
    #[command(after_help = help::STRIMZI_HELP)]
    Strimzi(StrimziArgs),
    /// List the mirrors, with the number of topics in each state
    #[command(after_help = help::LIST_HELP)]
    List(ListArgs),
    /// Show state, lag and errors of every mirrored partition
    ///
    /// Queries the process at --server, and then all other processes at its site for the offsets of
    /// their partitions. If a process does not respond, the output says so and shows its partitions
    /// without offsets.
    #[command(after_help = help::DESCRIBE_HELP)]
    Describe(DescribeArgs),
    /// Start mirroring stopped or new topics, or resolve a conflict
    ///
    /// The topics must match mirror.topics.include in the configuration, and must not belong to
    /// another mirror. To exclude topics, use mirror.topics.exclude.
    ///
    /// In a conflict, the source of --mirror stays active, and the other cluster becomes its
    /// standby. truemirror status prints the command for each choice.
    ///
    /// A stopped topic is reused if the source has all of its records at the same offsets.
    /// Otherwise mirror.policy.on_divergence applies. With "fail", the topic becomes FAILED. With
    /// "recreate" or "truncate", truemirror removes records from the standby: the command shows
    /// them first, and asks for confirmation in a terminal.
    #[command(after_help = help::START_HELP)]
    Start(StartArgs),
    /// Pause mirroring until you resume it
    ///
    /// The topics stay read-only. To make them writable, use switch or failover.
    #[command(after_help = help::PAUSE_HELP)]
    Pause(PauseArgs),
    /// Resume mirroring paused topics
    ///
    /// If on_divergence will remove records, the command shows them first, and asks for
    /// confirmation in a terminal.
    #[command(after_help = help::RESUME_HELP)]
    Resume(StartArgs),
    /// Make the standby active when the other cluster is down; may lose records
    ///
    /// Before it asks for confirmation, the command shows whether the active cluster is reachable,
    /// which cluster becomes active, and what may be lost. It is refused if a switch is possible,
    /// which loses nothing. Without a terminal, the command needs --yes.
    ///
    /// It returns when the topics are writable, and shows what was left behind
    /// and the address for the clients. If the old cluster responds at first and then becomes
    /// unreachable, truemirror waits up to a minute for it.
    ///
    /// In a pair, the old cluster becomes the standby when it comes back. With a one-way mirror,
    /// failback requires a reverse mirror.
    #[command(after_help = help::FAILOVER_HELP)]
    Failover(FailoverArgs),
    /// Stop mirroring topics and make them writable: see failover
    ///
    /// stop and promote are aliases for failover, with the same flags and exit codes. They may lose
    /// records; see truemirror failover --help. To suspend mirroring and continue later, use pause.
    #[command(visible_alias = "promote", after_help = help::STOP_HELP)]
    Stop(FailoverArgs),
    /// Make the standby active in a planned move, without data loss
    ///
    /// Checks both clusters, sets a write fence or waits for writes to stop, mirrors the
    /// remaining records, syncs consumer offsets, and compares the end offsets. Only then does the
    /// standby become active. Exits with 0 and prints the address for the clients once the topics
    /// are writable. If the active cluster becomes unreachable or --timeout expires first, the
    /// switch is aborted and mirroring continues.
    ///
    /// The switch runs in the daemon. If you interrupt the command, run it again to follow the
    /// switch.
    #[command(after_help = help::SWITCH_HELP)]
    Switch(SwitchArgs),

    /// Stop mirroring permanently, and list the cleanup steps
    ///
    /// Each topic stays on its active cluster, and the other cluster keeps its write fence. Both
    /// sites of a pair record the command, so even a restarted process leaves the topics alone. The
    /// command is rejected while a topic is not writable anywhere, while rescued records have not
    /// been replayed, or while a process is too old.
    ///
    /// It deletes nothing itself, but prints the commands that remove truemirror's topics, groups
    /// and ACLs. You can run it again to see them.
    #[command(after_help = help::FINISH_HELP)]
    Finish(FinishArgs),
    /// Retry FAILED partitions, approve a repair, or dismiss a message
    ///
    /// Fix the cause first: truemirror describe --failed shows it. The command also acknowledges
    /// gaps and missed tombstones. After a failover, it acknowledges the records that were left on
    /// the old cluster, and stops watching that cluster for late writes.
    ///
    /// If on_divergence will remove records, the command shows them first, and asks for
    /// confirmation in a terminal.
    #[command(after_help = help::RECOVER_HELP)]
    Recover(StartArgs),
    /// Run a command whenever the active cluster of a pair changes
    ///
    /// Asks both sites for the active cluster every second, and runs COMMAND at the start and after
    /// each change. Use it to point one bootstrap address to the active cluster. COMMAND gets
    /// TRUEMIRROR_STATE (active or moving), TRUEMIRROR_CLUSTER (the last active cluster) and
    /// TRUEMIRROR_GENERATION. If it fails or takes over a minute, it runs again.
    ///
    /// If the sites are unreachable, undecided or in conflict, the last choice stays. The
    /// command needs no Kafka credentials, and never starts a failover.
    #[command(after_help = help::FOLLOW_HELP)]
    Follow(FollowArgs),
    /// Send rescued records to their topic on the active cluster
    ///
    /// The records keep their partition, order, key, value, headers and timestamp, but get new
    /// offsets. read_committed consumers receive each record once. If the command is interrupted,
    /// run it again to continue. In a compacted topic, keys that were written since the failover
    /// keep their newer values.
    ///
    /// --topics accepts the names of topics or rescue topics. Internal topics of Kafka Streams,
    /// Kafka Connect or a schema registry, and the output of Kafka Streams, are replayed only if
    /// you choose them. In a terminal, the command asks whether to replay, discard or keep each
    /// rescue topic, and deletes those that are done. It needs both clusters, but not a running
    /// truemirror.
    #[command(after_help = help::REPLAY_HELP)]
    Replay(ReplayArgs),
    /// Delete a mirror whose topics are all stopped
    ///
    /// Removes the mirror's state, but no topics. If the mirror is still in the configuration, it
    /// starts again when its processes restart.
    #[command(after_help = help::DELETE_HELP)]
    Delete(DeleteArgs),
    /// Create an entry for the listener's users file
    ///
    /// Prompts for the password twice. If standard input is not a terminal, its first line is the
    /// password. Prints a section for listener.sasl.users_file, with a hash of the password. Keep
    /// the file private, because anyone who can read it can test passwords against the hash. A
    /// running truemirror picks up the change without a restart.
    #[command(after_help = help::USER_HELP)]
    User(UserArgs),
    /// Copy the state topic to a new name
    ///
    /// Use this if the brokers reserve the name of the state topic. Stop all truemirror processes
    /// for the destination first. Afterwards, set state.topic to the new name and start the
    /// processes. The old topic is left unchanged.
    #[command(after_help = help::MOVE_STATES_HELP)]
    MoveStates(MoveStatesArgs),
    /// Show the active cluster, whether a switch is ready, and what needs attention
    ///
    /// Queries a running process at either site. If none responds, it reads both clusters and their
    /// state topics directly, with the credentials in the configuration.
    #[command(after_help = help::STATUS_HELP)]
    Status(StatusArgs),
}

/// Arguments of `check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
    /// Check only the configuration file and the files that it refers to, without using the
    /// network. Exits with 78 if one is invalid
    #[arg(long, conflicts_with_all = ["only_grants", "work"])]
    pub offline: bool,
    #[command(flatten)]
    pub grants: GrantFlags,
    /// Show all rows
    #[arg(long, short)]
    pub verbose: bool,
}

/// Arguments of `plan`.
#[derive(Debug, Args)]
pub struct PlanArgs {
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Only this mirror of the configuration
    #[arg(long, short, value_name = "NAME")]
    pub mirror: Option<String>,
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
    /// Show all rows
    #[arg(long, short)]
    pub verbose: bool,
}

/// Arguments of `move-states`.
#[derive(Debug, Args)]
pub struct MoveStatesArgs {
    #[command(flatten)]
    pub config: ConfigArgs,
    /// The name of the new state topic
    #[arg(long, value_name = "TOPIC")]
    pub to: String,
}

/// The headings of the program's help, each with the names of its commands.
const GROUPS: [(&str, &str); 4] = [
    (
        "Everyday commands",
        "status describe switch failover verify",
    ),
    (
        "Set up and remove",
        "init check plan run drill follow finish",
    ),
    ("Repair", "recover replay start pause resume"),
    (
        "Rarely needed",
        "list stop reverse strimzi user delete move-states",
    ),
];

/// Lists the commands under headings in the help, which clap cannot do for subcommands.
fn with_groups(program: clap::Command) -> clap::Command {
    let mut list = String::new();
    for (heading, names) in GROUPS {
        list.push_str(&format!("{heading}:\n"));

        let commands = names
            .split(' ')
            .filter_map(|name| program.find_subcommand(name));
        for command in commands {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            list.push_str(&format!("  {name:<13}{about}\n"));
            for alias in command.get_visible_aliases() {
                list.push_str(&format!("  {alias:<13}Alias for {command}\n"));
            }
        }
        list.push('\n');
    }

    program.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}Options:\n{{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use truemirror_terminal::arguments::DEFAULT_CONFIG;

    use super::*;
    use crate::operate::RemovalFlags;

    #[test]
    fn clap_accepts_the_definition() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn pause_and_stop_need_either_topics_or_all_and_reject_invalid_flags() {
        for (line, fine) in [
            ("truemirror pause --mirror m --topics a,b", true),
            ("truemirror pause -m m --all", true),
            ("truemirror promote -m m -t a --yes", true),
            (
                "truemirror failover -m m --all --dry-run --max-loss 0 --max-lag 30s",
                true,
            ),
            ("truemirror stop -m m --all --max-loss 5", true),
            ("truemirror stop -m m --all --dry-run --json", false),
            (
                "truemirror stop -m m --all --dry-run --abandon-source",
                false,
            ),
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
            let removal = match CommandLine::read(line.split_whitespace()).ok()?.command {
                Command::Start(args) | Command::Resume(args) | Command::Recover(args) => {
                    args.removal
                }
                _ => RemovalFlags::default(),
            };
            Some((removal.yes, removal.json))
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
    fn failover_has_its_own_help_and_all_its_aliases_have_the_long_default_wait() {
        let help = CommandLine::read(["truemirror", "failover", "--help"]).unwrap_err();
        assert!(
            help.to_string().contains("Usage: truemirror failover"),
            "{help}"
        );

        for verb in ["failover", "stop", "promote"] {
            let line = CommandLine::read(["truemirror", verb, "--to", "us"]).unwrap();
            let (Command::Failover(args) | Command::Stop(args)) = line.command else {
                panic!("{verb}");
            };
            assert_eq!(args.flags.wait_limit, Some(DEFAULT_FAILOVER_WAIT));
        }
    }

    #[test]
    fn the_config_has_a_default_path() {
        // The environment variable is not set in tests.
        let cli = CommandLine::try_parse_from(["truemirror", "run"]).unwrap();
        let Command::Run(args) = cli.command else {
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
