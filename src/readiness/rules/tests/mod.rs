//! Tables of facts, each with the findings that the rules must make of them.
#![cfg(test)]

mod finish;
mod groups;
mod logs;
mod moved_topics;
mod restrictions;
mod scene;
mod shared_address;
mod unmirrored;
