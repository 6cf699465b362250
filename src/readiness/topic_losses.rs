//! The potential data loss of a failover, topic by topic. `rules/topics/failover_loss.rs` computes
//! it. `status` shows its total, and `failover` narrows it to the selected topics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use truemirror_domain::failover::forecast::Count;
use truemirror_domain::failover::loss::{Loss, Unknown};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicLosses {
    topics: BTreeMap<String, ReportedLoss>,
    /// The loss in topics whose names are unknown. It counts for every selection.
    unnamed: ReportedLoss,
    /// The topics that are no longer mirrored. A failover moves only those that it names.
    pub unmirrored: BTreeSet<String>,
    /// How much of each time is an allowance for topics and partitions that an unreachable source
    /// may have gained since it was last listed.
    pub unlisted_time: Option<Duration>,
    /// The moment from which the times count back, in milliseconds since 1970.
    pub(crate) measured_at_ms: Option<i64>,
}

/// Without a report, the loss is unknown.
impl Default for TopicLosses {
    fn default() -> Self {
        Self {
            unnamed: ReportedLoss(Loss::unknown(Unknown::Unreported)),
            ..Self::NONE
        }
    }
}

impl TopicLosses {
    pub const NONE: Self = Self {
        topics: BTreeMap::new(),
        unnamed: ReportedLoss(Loss::NONE),
        unmirrored: BTreeSet::new(),
        unlisted_time: None,
        measured_at_ms: None,
    };

    pub fn add(&mut self, topic: &str, loss: Loss) {
        let entry = self.topics.entry(topic.to_owned());
        entry.or_insert(ReportedLoss(Loss::NONE)).add(loss);
    }

    /// Removes the upper bounds of these topics.
    pub(crate) fn add_unknown(
        &mut self,
        topics: impl IntoIterator<Item: AsRef<str>>,
        reason: Unknown,
    ) {
        for topic in topics {
            self.add(topic.as_ref(), Loss::unknown(reason));
        }
    }

    /// Removes the upper bound of the total, whichever topics are selected.
    pub(crate) fn add_unnamed(&mut self, reason: Unknown) {
        self.unnamed.add(Loss::unknown(reason));
    }

    pub(crate) fn get_mut(&mut self, topic: &str) -> Option<&mut Loss> {
        self.topics.get_mut(topic).map(|reported| &mut reported.0)
    }

    /// Keeps the topics that a failover would move.
    pub(crate) fn select(
        &mut self,
        is_selected: impl Fn(&str) -> bool,
        is_named: impl Fn(&str) -> bool,
    ) {
        self.topics.retain(|topic, _| is_selected(topic));
        self.unmirrored.retain(|topic| is_named(topic));
        self.add_unknown(self.unmirrored.clone(), Unknown::NotCopied);
    }

    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub fn by_topic(&self) -> impl Iterator<Item = (&str, Loss)> {
        let topics = self.topics.iter();
        topics.map(|(topic, reported)| (topic.as_str(), reported.0))
    }

    pub fn total(&self) -> Loss {
        let of_topics = self.by_topic().map(|(_, loss)| loss);
        let total: Loss = of_topics.chain([self.unnamed.0]).sum();
        total.measured_at(self.measured_at_ms)
    }
}

/// A [`Loss`] that a process sends to a command. Only its bounds arrive, because the findings say
/// why one is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Bounds", into = "Bounds")]
struct ReportedLoss(Loss);

impl ReportedLoss {
    fn add(&mut self, loss: Loss) {
        self.0 = [self.0, loss].into_iter().sum();
    }
}

#[derive(Serialize, Deserialize)]
struct Bounds {
    least_records: i64,
    most_records: Option<i64>,
    time: Option<Duration>,
}

impl From<ReportedLoss> for Bounds {
    fn from(ReportedLoss(loss): ReportedLoss) -> Self {
        Self {
            least_records: loss.records().least,
            most_records: loss.records().most,
            time: loss.time(),
        }
    }
}

impl From<Bounds> for ReportedLoss {
    fn from(bounds: Bounds) -> Self {
        let records = Count {
            least: bounds.least_records,
            most: bounds.most_records,
        };
        Self(Loss::new(records, bounds.time, Unknown::Unreported))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn losses() -> TopicLosses {
        let age = Some(Duration::from_millis(1_500));
        let mut losses = TopicLosses::NONE;
        losses.add(
            "orders",
            Loss::new(Count::exactly(7), age, Unknown::NoLeader),
        );
        losses.add_unknown(["invoices"], Unknown::NoLeader);
        losses.unmirrored.insert("tickets".to_owned());
        losses
    }

    #[test]
    fn an_unknown_loss_counts_only_if_a_failover_would_move_its_topic() {
        let cases: [(&[_], &[_], _); 4] = [
            (&["orders"], &[], Some(7)),
            (&["orders", "invoices"], &[], None),
            (&["orders", "tickets"], &[], Some(7)),
            (&["orders", "tickets"], &["tickets"], None),
        ];
        for (selected, named, expected) in cases {
            let mut losses = losses();
            losses.select(
                |topic| selected.contains(&topic),
                |topic| named.contains(&topic),
            );
            assert_eq!(
                losses.total().records().most,
                expected,
                "{selected:?} {named:?}"
            );
        }
    }

    #[test]
    fn the_total_of_every_selection_is_unbounded_if_the_source_may_have_unknown_topics() {
        let mut losses = losses();
        losses.add_unnamed(Unknown::StatesUnread);
        losses.select(|topic| topic == "orders", |_| false);

        assert_eq!(
            (losses.total().records().most, losses.total().time()),
            (None, None)
        );
    }

    #[test]
    fn a_command_receives_the_bounds_of_each_topic() {
        let bounds = |losses: &TopicLosses| -> Vec<_> {
            let topics = losses.by_topic();
            topics
                .map(|(_, loss)| (loss.records(), loss.time()))
                .collect()
        };

        let json = serde_json::to_string(&losses()).unwrap();
        assert_eq!(
            bounds(&serde_json::from_str(&json).unwrap()),
            bounds(&losses())
        );
    }
}
