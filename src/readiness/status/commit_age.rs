//! The row of the status that says how far the consumer offsets on the standby are behind those on
//! the active cluster.

use truemirror_domain::reasons::Code;

use crate::verdict::{Finding, Verdict};

pub(super) fn in_words(verdict: &Verdict) -> String {
    let standby = &verdict.destination.name;
    if verdict.has_offsets_left_behind
        || verdict
            .findings
            .iter()
            .any(|one| one.rules().offsets_differ)
    {
        return format!("consumer offsets for some groups are out of sync on {standby}");
    }

    // A synced consumer offset is capped at the end of the records mirrored so far. During the
    // initial copy it can therefore be behind, however recently it was synced.
    if verdict.has(Code::FirstCopy) && verdict.copies_commits != Some(false) {
        return format!(
            "consumer offsets on {standby} may be behind until the initial sync completes"
        );
    }
    let is_unchecked = |finding: &Finding| finding.is(Code::NotChecked) && finding.blocks_switch();
    if verdict.findings.iter().any(is_unchecked) {
        return format!("consumer offsets on {standby} may be stale: some checks have failed");
    }

    match verdict.commit_age_seconds {
        Some(seconds) if seconds > 0.0 => {
            format!("consumer offsets are up to {seconds:.1} s behind on {standby}")
        }
        Some(_) => format!("consumer offsets are in sync on {standby}"),
        None if verdict.copies_commits == Some(false) => {
            format!("consumer offsets are not synced to {standby}: mirror.groups.sync is false")
        }
        None => format!(
            "consumer offsets on {standby} may be stale: {}",
            cause_of_unknown_age(verdict)
        ),
    }
}

fn cause_of_unknown_age(verdict: &Verdict) -> String {
    let mut clusters = [&verdict.destination, &verdict.source].into_iter();
    if let Some(silent) = clusters.find(|cluster| cluster.answers == Some(false)) {
        return format!("{} is unreachable", silent.name);
    }

    let cause = if verdict.has(Code::NoProcess) {
        "truemirror is not running there"
    } else if verdict.source.active_topics == 0 {
        "no topic is being mirrored yet"
    } else if verdict.findings.iter().any(|one| one.rules().halts_copy) {
        "not all topics are being mirrored"
    } else if verdict.copies_commits.is_none() {
        "run this command there to check them"
    } else {
        "truemirror has not checked them yet"
    };
    cause.to_owned()
}
