//! All commands, with their help. Must not run a command: `program` does.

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
use crate::help;
use crate::operate::FinishArgs;
use crate::operate::{
    DeleteArgs, DescribeArgs, ListArgs, PauseArgs, ResumeArgs, StartArgs, StatusArgs, StopArgs,
    SwitchArgs,
};
use crate::replay::ReplayArgs;
use crate::user::UserArgs;
use crate::verify::VerifyArgs;

/// The time limit of `failover --wait` without `--timeout`. It covers the waits for new
/// partitions, for the last records and for the last commits of a source that has answered.
const DEFAULT_STOP_WAIT: Duration = Duration::from_secs(240);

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
    pub command: Command,
}

impl CommandLine {
    /// Fails if the line is wrong, or requests the help or the version.
    pub fn read<T: Into<OsString> + Clone>(
        line: impl IntoIterator<Item = T>,
    ) -> Result<Self, clap::Error> {
        let matches = with_groups(Self::command()).try_get_matches_from(line)?;
        let mut read = Self::from_arg_matches(&matches)?;

        // A process that cannot serve a stop must not keep the operator as long as a source may.
        if let Command::Failover(args) | Command::Stop(args) = &mut read.command
            && let Some((_, of_stop)) = matches.subcommand()
            && of_stop.value_source("timeout") == Some(ValueSource::DefaultValue)
        {
            args.flags.wait_limit = Some(DEFAULT_STOP_WAIT);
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
    #[command(after_help = help::CHECK_HELP)]
    Check(CheckArgs),
    /// List the changes that `run` would make at the standby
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
    /// Creates a canary topic at one cluster, copies it, fails it over, and uses the
    /// copy with a consumer group that was copied. Then deletes the topic on both sides. Touches no
    /// other topic. Needs no running truemirror. Run one drill of a mirror at a time: the next one
    /// deletes what an interrupted one has left.
    #[command(after_help = help::DRILL_HELP)]
    Drill(DrillArgs),
    /// Print the configuration for the way back of a mirror without a pair
    ///
    /// Source and destination change places. Comments say what you must fill in or check. Asks no
    /// cluster; truemirror check does this with the new file.
    #[command(after_help = help::REVERSE_HELP)]
    Reverse(ReverseArgs),
    /// Print a KafkaTopic for each copy, with the configs that it has after a failover
    ///
    /// Strimzi's Topic Operator deletes every topic config that spec.config does not name. Apply
    /// these resources before you hand a writable topic over to it. Asks only its cluster, and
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
    /// Copy topics that are stopped or were never started; ends a conflict
    ///
    /// The topics must match mirror.topics.include in the configuration, and no other mirror may
    /// have them. To leave out topics, use mirror.topics.exclude.
    ///
    /// In a conflict, the cluster that --mirror copies from stays active, and the other one becomes
    /// its standby. truemirror status prints the command for each choice.
    ///
    /// A stopped topic continues if the source has all of its records at the same offsets.
    /// Otherwise mirror.policy.on_divergence decides. With "fail" it becomes FAILED. With
    /// "recreate" or "truncate" truemirror removes records at the standby: the command shows
    /// them, and asks for confirmation at a terminal.
    #[command(after_help = help::START_HELP)]
    Start(StartArgs),
    /// Stop copying topics until you resume them
    ///
    /// The copies stay read-only. To make copies writable, use switch or failover.
    #[command(after_help = help::PAUSE_HELP)]
    Pause(PauseArgs),
    /// Continue paused topics from their last copied offset
    ///
    /// If on_divergence will remove records, the command shows them, and asks for confirmation at a
    /// terminal.
    #[command(after_help = help::RESUME_HELP)]
    Resume(ResumeArgs),
    /// Make the standby active while the other cluster is down; can lose records
    ///
    /// Before it asks for confirmation, the command says whether the active cluster answers, which
    /// cluster becomes active, and what can be lost. If the active cluster answers, use switch,
    /// which loses nothing. Without a terminal the command needs --yes.
    ///
    /// With --to or --wait, it ends when the topics are writable. It then names the records that
    /// were left behind, and the address for the clients. A cluster that has answered during the
    /// failover may be away for a minute before truemirror goes on without it.
    ///
    /// In a pair, the other cluster becomes the standby when it is back. Without a pair, only a
    /// mirror in the other direction leads back.
    #[command(after_help = help::FAILOVER_HELP)]
    Failover(StopArgs),
    /// End the copying of topics and make the copies writable: see failover
    ///
    /// stop and promote are other names of failover, with the same flags and exit codes. They can
    /// lose records. truemirror failover --help has the details. To interrupt the copying and go on
    /// later, use pause.
    #[command(visible_alias = "promote", after_help = help::STOP_HELP)]
    Stop(StopArgs),
    /// Make the standby active as planned; loses nothing
    ///
    /// Checks both clusters, waits for the last writes or sets a write fence (--fence), copies the
    /// last records and commits, and compares the ends of both logs. Only then does the standby
    /// become active. Ends with 0 and the address for the clients when the topics are writable. If
    /// the active cluster goes silent or --timeout passes before that, the switch is given up and
    /// the copying goes on.
    ///
    /// The switch runs in the daemon. If you interrupt the command, repeat it to follow the switch
    /// again.
    #[command(after_help = help::SWITCH_HELP)]
    Switch(SwitchArgs),

    /// End the mirroring permanently, and list what is left to remove
    ///
    /// Each topic stays on its active cluster, and the other cluster keeps its write fence. Both
    /// sites of a pair record the command, so a process that starts again copies, fences and deletes
    /// nothing. The command is refused while a topic has no writable cluster, while rescued records
    /// wait, or while a process runs an older version.
    ///
    /// It deletes nothing itself, but prints the commands that remove what truemirror has left.
    /// Repeat it to print them again.
    #[command(after_help = help::FINISH_HELP)]
    Finish(FinishArgs),
    /// Retry FAILED partitions or a repair now, or acknowledge a task
    ///
    /// Also retries partitions that wait for an operator, and acknowledges gaps and missed
    /// deletions. Remove the cause first: truemirror describe --failed shows it. After a failover
    /// it acknowledges the records that were left at the other cluster, and later writes
    /// there, whose watch then ends.
    ///
    /// If on_divergence will remove records, the command shows them, and asks for confirmation at a
    /// terminal.
    #[command(after_help = help::RECOVER_HELP)]
    Recover(ResumeArgs),
    /// Send rescued records to their topic at the active cluster
    ///
    /// Partition, order, key, value, headers and timestamp stay, and the records get new offsets.
    /// Each record arrives once for read_committed consumers. After a kill or an error, repeat the
    /// command: it goes on where it was. In a compacted topic, a key that has got a record since
    /// the failover keeps it.
    ///
    /// --topics takes the names of topics or of rescue topics. Only a name selects an internal
    /// topic of Kafka Streams, Kafka Connect or a schema registry. The command deletes nothing. It
    /// needs both clusters, but no running truemirror.
    #[command(after_help = help::REPLAY_HELP)]
    Replay(ReplayArgs),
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
    /// Copy the state topic to another name
    ///
    /// Use it if the brokers reserve the name of the state topic. End all truemirror processes of
    /// the destination first. Afterwards set state.topic to the new name, and start the processes.
    /// The old topic stays as it is.
    #[command(after_help = help::MOVE_STATES_HELP)]
    MoveStates(MoveStatesArgs),
    /// Show the active cluster, whether a switch would work, and all tasks
    ///
    /// Asks a running process of either site. If no process answers, reads both clusters and their
    /// state topics with the logins of the configuration.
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
    /// Test only the file and the files that it names, without a network. Exit with 78 if one is
    /// wrong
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
    ("Set up and remove", "init check plan run drill finish"),
    ("Repair", "recover replay start pause resume"),
    (
        "Rarely needed",
        "list stop reverse strimzi user delete move-states",
    ),
];

/// Lists the commands by groups, for which clap has no headings.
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
                list.push_str(&format!("  {alias:<13}Another name of {command}\n"));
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
    fn a_change_needs_topics_or_all_of_them_and_not_both() {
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
                Command::Start(args) => args.removal,
                Command::Resume(args) | Command::Recover(args) => args.removal,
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
    fn failover_has_its_own_help_and_the_long_wait_of_stop() {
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
            assert_eq!(args.flags.wait_limit, Some(DEFAULT_STOP_WAIT));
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
