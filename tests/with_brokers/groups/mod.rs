//! Offsets and configs of consumer groups.

mod deleted_groups;
mod offsets;
