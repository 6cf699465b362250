//! The part of `truemirror check` that warns about consumer groups whose committed offsets would be
//! reset when a diverged topic is repaired (truncated or recreated). `plan` finds these groups.

use truemirror_domain::names::abridged;
use truemirror_kafka::cluster::grants::with_flag;
use truemirror_kafka::cluster::tools::in_prose;

use super::report::CheckResult::Warn;
use super::report::{CheckReport, some};
use crate::plan::moved_groups::MovedGroups;
use crate::survey::MirrorClusters;

const CHECK: &str = "groups of a repair";

/// The maximum number of groups named in the row. `plan` lists all of them.
const SHOWN_GROUPS: usize = 20;

pub(super) fn check(clusters: &MirrorClusters<'_>, moved: &MovedGroups, report: &mut CheckReport) {
    let sentences: Vec<String> = moved
        .places
        .iter()
        .map(|(group, places)| format!("{} resumes at {}", in_prose(group), some(places)))
        .collect();
    if !sentences.is_empty() {
        let found = format!(
            "the repair resets the offsets of these groups without skipping any records: {}",
            abridged(&sentences, SHOWN_GROUPS)
        );
        let remedy = format!(
            "stop their consumers on {} until the repair is complete; truemirror plan lists all \
             groups",
            clusters.destination.name()
        );
        report.warn(CHECK, found, remedy);
    }

    let hidden = moved.hidden();
    if !hidden.is_empty() {
        let found = format!(
            "Describe is missing on {} for {}: if they consume a topic that is repaired, they may \
             skip records",
            clusters.destination.name(),
            some(hidden)
        );
        let finding = clusters
            .destination
            .denied(found, &["Read"], &with_flag("--group", hidden));
        report.add(CHECK, Warn, finding);
    }

    if let Some(unknown) = &moved.unknown {
        let found = format!("cannot tell which groups would have their offsets reset: {unknown}");
        report.warn(CHECK, found, "check again");
    }
}
