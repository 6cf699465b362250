//! Offsets and configs of consumer groups.

mod deleted_groups;
mod failovers;
mod offsets;
mod share_groups;
