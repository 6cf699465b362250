//! The examples at the end of the help of each command. Must not describe an argument.

pub const AFTER_HELP: &str = "\
Examples:
  truemirror init --config truemirror.toml
  truemirror check --config truemirror.toml
  truemirror run --config truemirror.toml --site us
  truemirror status
  truemirror switch --to us
  truemirror failover --to us
  RUST_LOG=info,truemirror::kafka=debug truemirror run

Exit codes:
  0   done
  1   refused or failed
  2   wrong usage
  3   failover: it would lose more than --max-loss or --max-lag allow
  4   status: a switch would work, but there are tasks; replay: done, but keys have raced
  5   failover: writable, but records were left at a cluster that answers
  78  bad configuration: the output lists every fault with line and column";

pub const INIT_HELP: &str = "\
Examples:
  truemirror init --config truemirror.toml
  truemirror init --config truemirror.toml --from mm2.properties
  truemirror init --source kafka.eu:9092 --destination kafka.us:9092 --pair eu,us
  truemirror init --source kafka.eu.example.org:9093 --source-security username=truemirror \\
    --source-security password_file=/etc/truemirror/eu-password --destination \
                         kafka.us.example.org:9092 \\
    --topics 'orders,payments-.*' --mirror eu-to-us";

pub const CHECK_HELP: &str = "\
Examples:
  truemirror check --config truemirror.toml
  truemirror check --offline && systemctl restart truemirror
  truemirror check --grants --for drill,failback
  truemirror check --grants --side source --admin-config eu-admin.properties | sh -e";

pub const PLAN_HELP: &str = "\
Examples:
  truemirror plan --config truemirror.toml
  truemirror plan --config truemirror.toml --mirror eu-to-us
  truemirror plan --json | jq '.rows[] | select(.action == \"create\")'";

pub const DRILL_HELP: &str = "\
Examples:
  truemirror drill --config truemirror.toml
  truemirror drill --json | jq .rto_seconds";

pub const STRIMZI_HELP: &str = "\
Example:
  truemirror strimzi --mirror eu-to-us --cluster us > topics.yaml";

pub const REVERSE_HELP: &str = "\
Example:
  truemirror reverse --config eu-to-us.toml > us-to-eu.toml
  truemirror check --config us-to-eu.toml";

pub const LIST_HELP: &str = "\
Example:
  truemirror list --server sidecar-1.example.org:9494";

pub const DESCRIBE_HELP: &str = "\
Examples:
  truemirror describe --watch
  truemirror describe --failed
  truemirror describe --groups
  truemirror describe --topics 'orders,payments-.*' --json";

pub const START_HELP: &str = "\
Example:
  truemirror start --mirror eu-to-us --topics 'orders,payments-.*' --dry-run";

pub const PAUSE_HELP: &str = "\
Example:
  truemirror pause --topics orders";

pub const RESUME_HELP: &str = "\
Example:
  truemirror resume --all";

pub const FAILOVER_HELP: &str = "\
Examples:
  truemirror failover --to us --dry-run                  # shows the loss, changes nothing
  truemirror failover --to us
  truemirror failover --to us --topics orders
  truemirror failover --to us --yes --max-lag 2m         # for scripts: refuses a larger loss
  truemirror failover --to us --yes --abandon-source     # ends the wait for the other cluster

Exit codes: 0 done, 1 refused or not writable in time, 2 no terminal and no --yes, 3 above a limit,
5 writable, but records were left at a cluster that answers";

pub const STOP_HELP: &str = "\
Examples:
  truemirror stop --mirror eu-to-us --topics orders --dry-run
  truemirror stop --mirror eu-to-us --topics orders --wait";

pub const SWITCH_HELP: &str = "\
Examples:
  truemirror switch --to us --dry-run     # checks, and names the active clients
  truemirror switch --to us
  truemirror switch --to us --fence       # stops the producers by an ACL
  truemirror switch --to us --topics orders --yes";

pub const FINISH_HELP: &str = "\
Examples:
  truemirror finish --dry-run
  truemirror finish --topics orders     # the other topics stay mirrored
  truemirror finish";

pub const RECOVER_HELP: &str = "\
Example:
  truemirror recover --topics orders";

pub const REPLAY_HELP: &str = "\
Examples:
  truemirror replay --all --dry-run
  truemirror replay --topics orders --yes
  truemirror check --grants --for replay     # prints its rights

Exit codes: 0 done, 4 done but keys have raced, 1 refused or failed";

pub const DELETE_HELP: &str = "\
Example:
  truemirror delete --mirror eu-to-us --dry-run";

pub const USER_HELP: &str = "\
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

pub const STATUS_HELP: &str = "\
Examples:
  truemirror status
  truemirror status --json | jq .ready

Exit codes: 0 a switch would work, 4 it would work but there are tasks, 1 it would not work";

pub const MOVE_STATES_HELP: &str = "\
Examples:
  truemirror move-states --config truemirror.toml --to __truemirror_state";
