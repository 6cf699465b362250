//! Syncs everything around the records: topics, configs, committed offsets of groups, ACLs and quotas. Must not touch record data.

mod acl_error;
pub mod acls;
mod alter_configs;
pub mod configs;
pub mod context;
mod denials;
pub(crate) mod epochs;
pub(crate) mod fill_configs;
pub mod forecast;
pub(crate) mod group_configs;
pub mod groups;
pub mod jobs;
pub(crate) mod listing;
pub mod quotas;
pub mod read_only;
pub(crate) mod removals;
mod rounds;
mod source_topics;
pub(crate) mod source_watch;
mod super_user;
pub(crate) mod switch;
pub mod topics;
mod unmatched;
pub(crate) mod write_fence;
