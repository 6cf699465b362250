//! The examples and exit codes at the end of each command's `--help`. The descriptions of the
//! arguments are doc comments on their clap structs.

pub const AFTER_HELP: &str = "\
Examples:
  truemirror init --config truemirror.toml
  truemirror check --config truemirror.toml
  truemirror run --config truemirror.toml --site west
  truemirror status
  truemirror switch --to west
  truemirror failover --to west
  RUST_LOG=info,truemirror::kafka=debug truemirror run

Manual:
  Messages name pages such as docs/runbook/source-down.md. The Debian package and the image have
  them in /usr/share/truemirror, and the tarball next to the binary. README.md lists all pages.

Exit codes:
  0   done
  1   rejected or failed
  2   invalid usage
  3   failover: it would lose more than --max-loss or --max-lag allow
  4   status: ready to switch, but action is needed; replay: done, but keys were written concurrently
  5   failover: writable, but a reachable cluster keeps records that were not mirrored
  78  invalid configuration: the output lists every error with its line and column";

pub const INIT_HELP: &str = "\
Examples:
  truemirror init --config truemirror.toml
  truemirror init --config truemirror.toml --from mm2.properties
  truemirror init --source kafka.east:9092 --destination kafka.west:9092 --pair east,west
  truemirror init --source kafka.east.example.org:9093 --source-security username=truemirror \\
    --source-security password_file=/etc/truemirror/east-password --destination \
                         kafka.west.example.org:9092 \\
    --topics 'orders,payments-.*' --mirror east-to-west";

pub const CHECK_HELP: &str = "\
Examples:
  truemirror check --config truemirror.toml
  truemirror check --offline && systemctl restart truemirror
  truemirror check --grants --for drill,failback
  truemirror check --grants --side source --admin-config east-admin.properties | sh -e";

pub const PLAN_HELP: &str = "\
Examples:
  truemirror plan --config truemirror.toml
  truemirror plan --config truemirror.toml --mirror east-to-west
  truemirror plan --json | jq '.rows[] | select(.action == \"create\")'";

pub const DRILL_HELP: &str = "\
Examples:
  truemirror drill --config truemirror.toml
  truemirror drill --json | jq .rto_seconds";

pub const STRIMZI_HELP: &str = "\
Example:
  truemirror strimzi --mirror east-to-west --cluster west > topics.yaml";

pub const REVERSE_HELP: &str = "\
Example:
  truemirror reverse --config east-to-west.toml > west-to-east.toml
  truemirror check --config west-to-east.toml";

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
  truemirror start --mirror east-to-west --topics 'orders,payments-.*' --dry-run";

pub const PAUSE_HELP: &str = "\
Example:
  truemirror pause --topics orders";

pub const RESUME_HELP: &str = "\
Example:
  truemirror resume --all";

pub const FAILOVER_HELP: &str = "\
Examples:
  truemirror failover --to west --dry-run                  # shows the loss, changes nothing
  truemirror failover --to west
  truemirror failover --to west --topics orders
  truemirror failover --to west --yes --max-lag 2m         # for scripts: exits if more would be lost
  truemirror failover --to west --yes --abandon-source     # stops waiting for the other cluster

Exit codes: 0 done, 1 rejected or not writable in time, 2 no terminal and no --yes, 3 above a limit,
5 writable, but a reachable cluster keeps records that were not mirrored";

pub const STOP_HELP: &str = "\
Examples:
  truemirror stop --mirror east-to-west --topics orders --dry-run
  truemirror stop --mirror east-to-west --topics orders";

pub const SWITCH_HELP: &str = "\
Examples:
  truemirror switch --to west --dry-run     # checks, and lists the active clients
  truemirror switch --to west
  truemirror switch --to west --fence=false   # sets no ACL, and waits for the producers to stop
  truemirror switch --to west --topics orders --yes";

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
  truemirror replay
  truemirror replay --dry-run
  truemirror replay --topics orders --yes
  truemirror check --grants --for replay     # prints the required ACLs

Exit codes: 0 done, 4 done but keys were written concurrently, 1 rejected or failed";

pub const DELETE_HELP: &str = "\
Example:
  truemirror delete --mirror east-to-west --dry-run";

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

Each user has one section in the file. To change a password, remove the old section first.";

pub const STATUS_HELP: &str = "\
Examples:
  truemirror status
  truemirror status --json | jq .ready

Exit codes: 0 ready to switch, 4 ready but action is needed, 1 not ready";

pub const MOVE_STATES_HELP: &str = "\
Examples:
  truemirror move-states --config truemirror.toml --to __truemirror_state";

pub const FOLLOW_HELP: &str = "\
Examples:
  truemirror follow --url http://east:9495 --url http://west:9495 \\
    --state-file active.json -- ./point-dns
  truemirror follow --url https://east:9495 --token-file east-token \\
    --url https://west:9495 --token-file west-token \\
    --topic orders --state-file orders.json -- ./point-dns orders.kafka.example.org";
