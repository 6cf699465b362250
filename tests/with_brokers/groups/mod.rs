//! Tests the sync of consumer offsets and group configs to the destination.

mod deleted_groups;
mod failovers;
mod long;
mod offsets;
mod readers_of_copies;
mod share_groups;
mod shared_addresses;
mod waiting_commits;
