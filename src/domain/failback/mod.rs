//! The decisions behind failback: which of the two clusters is active, who wrote which offsets, and
//! how a topic that differs from its source is repaired under the `on_divergence` setting. Nothing
//! here changes a cluster.
//!
//! # The direction of a pair
//!
//! ```text
//! both state topics, --> snapshot --> planner --> direction, act and
//! both topic listings                             reason of each topic
//! ```
//!
//! In this module, a *command* is a switch or failover, which makes a site's cluster active. Each
//! site records its own last command, and the last command of the other site that it has read and
//! accepted (`state_topic::commands`). `direction` orders them.
//!
//! `coordinator::Pairing` takes a `snapshot` of both sites, in which each fact is known, absent or
//! unknown, and `planner` makes the plan from it. The daemon, `plan`, `check`, `status`, `switch`,
//! `failover` and the status page all use that plan.
//!
//! Fencing, truncating and deleting require a `Standby` value. `planner` issues it, and explains
//! why these actions are safe.
//!
//! # One address
//!
//! ```text
//! plan, generations --> active --> /api/v1/active --> truemirror follow
//!                                  --> follower --> the user's command
//! ```
//!
//! Clients can reach a pair through one address, which a follower points to the active cluster.
//! Each command record has a generation, which outranks all that its site knew. It orders the
//! answers of both sites (`active`), and decides nothing else. `simulation/directions/following.rs`
//! checks its laws.
//!
//! The mirror's coordinator keeps the standby's producer IDs above those of
//! the active cluster (`failover/producer_ids.rs`), and with `shared_address`
//! denies Read to the standby's consumers
//! (`sync/access/fences`). A command then also raises the leader epochs, and a switch sets the
//! write fence (`failover/switch/implied_fence.rs`).
//!
//! Each process records the polls that it receives (`polls`). The coordinator collects them
//! (`app/followers.rs`), and notes a missing or stuck follower as a difference.

pub mod active;
pub mod direction;
pub mod expired;
pub mod follower;
pub mod history;
pub mod pair_words;
pub mod paired_acls;
pub mod planner;
pub mod polls;
pub mod recreate;
pub mod release;
pub mod repair_guard;
pub mod snapshot;
pub mod transactions;
