//! Syncs everything around the records: topics, configs, committed offsets of groups, ACLs and quotas. Must not touch record data.

mod acl_error;
pub mod acls;
mod altering;
mod committed;
pub mod configs;
pub mod context;
pub mod forecast;
pub(crate) mod group_configs;
pub mod groups;
mod inherited;
pub mod jobs;
mod last_round;
pub(crate) mod listing;
pub mod quotas;
pub mod read_only;
mod recorded_groups;
pub(crate) mod removals;
mod rights;
mod rounds;
mod same_logs;
mod source_topics;
mod super_user;
mod tally;
pub mod topics;
mod unmatched;
