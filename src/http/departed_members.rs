//! Remembers which truemirror processes have recently left the Kafka group that they share, so that
//! the status page can show them as missing. The group itself forgets its former members. The
//! caller passes in the current time.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;

/// A missing process is eventually forgotten, because an operator may have removed it on purpose.
const REMEMBERED_FOR: Duration = Duration::from_secs(6 * 3600);

/// The present and missing members. Together they never exceed the largest size that the group has
/// had.
#[derive(Debug, Default)]
pub(super) struct DepartedMembers {
    present: BTreeSet<String>,
    /// The name of each missing member and when it left, the oldest first.
    missing: VecDeque<(String, Instant)>,
}

#[derive(Serialize)]
pub(super) struct MissingJson {
    /// The name of the process.
    sidecar: String,
    age_seconds: u64,
}

impl DepartedMembers {
    /// Records the current members. A member with a new name takes the place of the oldest missing
    /// one, because a container can return under another name.
    pub(super) fn update(&mut self, members: BTreeSet<String>, now: Instant) {
        // An empty list means that this process is not currently in the group itself, so it knows
        // nothing about the others.
        if members.is_empty() {
            return;
        }

        let full_size = self.present.len().saturating_add(self.missing.len());
        let left = self.present.difference(&members);
        self.missing.extend(left.map(|name| (name.clone(), now)));
        self.missing.retain(|(name, _)| !members.contains(name));

        while self.missing.len() > full_size.saturating_sub(members.len()) {
            self.missing.pop_front();
        }
        self.missing
            .retain(|(_, since)| now.saturating_duration_since(*since) < REMEMBERED_FOR);
        self.present = members;
    }

    pub(super) fn missing(&self, now: Instant) -> Vec<MissingJson> {
        let missing = self.missing.iter().map(|(name, since)| MissingJson {
            sidecar: name.clone(),
            age_seconds: now.saturating_duration_since(*since).as_secs(),
        });
        missing.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_departed_member_is_listed_until_it_returns_is_replaced_or_expires() {
        let mut departed = DepartedMembers::default();
        let begin = Instant::now();
        for (hours, members, missed) in [
            (0, "abc", ""),
            (0, "", ""),
            (0, "a", "bc"),
            (0, "ac", "b"),
            (0, "acd", ""),
            (0, "ace", ""),
            (1, "ac", "e"),
            (6, "ac", "e"),
            (7, "ac", ""),
        ] {
            let now = begin + Duration::from_secs(hours * 3600);
            departed.update(members.chars().map(String::from).collect(), now);
            let found = departed.missing(now).into_iter().map(|one| one.sidecar);
            assert_eq!(found.collect::<String>(), missed, "{hours} {members}");
        }
    }
}
