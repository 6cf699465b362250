//! Follows the pages of the manual on real clusters, and compares the output that they show with
//! the real output. With `UPDATE_GENERATED=1` the tests write the real output into the pages.

mod bystander;
mod daily_operations;
mod migration;
mod one_address;
mod one_way;
mod output;
pub(crate) mod page;
mod pair;
mod restricted;
mod return_after_disaster;
mod secured_pair;
mod team;
mod terminal;
mod upgrade;
