//! The sentences about a pair: the active cluster, and why a topic waits. Must not decide a turn.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::turns::{Link, Records, Turn};
use crate::names::abridged;
use crate::status::PairStatus;

/// The most topics that a sentence names.
const NAMED: usize = 5;

/// The names in the sentences about one mirror.
#[derive(Clone, Debug)]
pub struct Names {
    pub mirror: Arc<str>,
    pub pair: Arc<str>,
    pub state_topic: Arc<str>,
    /// The name of the source, or a bootstrap server.
    pub source: String,
    /// The same of the destination.
    pub destination: String,
}

impl Names {
    /// Why the mirrors do not take turns, and the remedy.
    pub fn fault(&self, link: Link) -> Option<(String, String)> {
        let (mirror, pair, topic) = (&self.mirror, &self.pair, &self.state_topic);
        Some(match link {
            Link::Mutual => return None,
            Link::Unreadable => (
                format!(
                    "truemirror has not read the topic {topic} of the source, so mirror {mirror} takes no turn and begins with no new topic"
                ),
                "if the source answers, grant Read and Describe on this topic there".to_owned(),
            ),
            Link::NeverRan => (
                format!(
                    "the source has no record of mirror {pair}, so nothing continues a stopped topic"
                ),
                format!(
                    "run mirror {pair} beside the source, with the same state.topic; truemirror reverse prints its file"
                ),
            ),
            Link::OneSided => (
                format!(
                    "mirror {pair} does not name mirror {mirror} as its pair, so a topic that was stopped here waits for truemirror start"
                ),
                format!("set pair = \"{mirror}\" in the file of mirror {pair}"),
            ),
            Link::OtherCluster => (
                format!(
                    "mirror {pair} copies from another cluster than {}, so mirror {mirror} works without a pair",
                    self.destination
                ),
                format!(
                    "correct pair here, or mirror.source of mirror {pair}; if this cluster was built anew, set its new cluster_id there"
                ),
            ),
        })
    }

    /// Why the mirror does not copy `topics`, which is a name or a placeholder.
    pub fn reason(&self, turn: Turn, topics: &str) -> String {
        let (mirror, pair) = (&self.mirror, &self.pair);
        let start = |mirror: &str| format!("truemirror start --mirror {mirror} --topics {topics}");
        match turn {
            Turn::Ours | Turn::Take => format!("it is the turn of mirror {mirror}"),
            Turn::Theirs => format!(
                "it is the turn of mirror {pair}; mirror {mirror} continues when that has stopped the topic"
            ),
            Turn::Stopped => {
                format!("STOPPED, until mirror {pair} has had its turn, or until truemirror start")
            }
            Turn::Undecided => format!(
                "both clusters have the topic, and no record says whose turn it is; if clients use {}, run {}, else {}",
                self.source,
                start(mirror),
                start(pair)
            ),
            Turn::Deleted => format!(
                "the topic was deleted at {}, and truemirror does not create it from its copy; delete the copy, or run {}",
                self.destination,
                start(mirror)
            ),
            Turn::Empty => {
                "the topic is empty here; the pair copies it from the cluster where clients write"
                    .to_owned()
            }
            Turn::Unknown => self.sentence(Link::Unreadable).unwrap_or_default(),
        }
    }

    /// Why `truemirror start` must not start a topic.
    pub fn refusal(&self) -> String {
        let pair = &self.pair;
        format!(
            "mirror {pair} copies this topic in the other direction, or is beginning or ending its turn; to turn the direction, run \
             truemirror switch --mirror {pair} at {}, where its processes must run",
            self.source
        )
    }

    pub fn sentence(&self, link: Link) -> Option<String> {
        let (fault, remedy) = self.fault(link)?;
        Some(format!("{fault}; {remedy}"))
    }

    /// The status, from the records of all topics of both mirrors and the topics that wait for an operator.
    pub fn status(
        &self,
        link: Link,
        topics: impl Iterator<Item = (Arc<str>, Records)>,
        waiting: &BTreeMap<Arc<str>, Turn>,
    ) -> PairStatus {
        let (mut at_source, mut at_destination, mut idle) = (Vec::new(), Vec::new(), Vec::new());
        for (name, records) in topics {
            if waiting.contains_key(&name) {
                continue;
            }
            let Some(is_at_source) = records.is_active_at_source() else {
                continue;
            };
            if !records.is_theirs() && records.ours().is_none_or(|ours| !ours.is_unfinished()) {
                idle.push(Arc::clone(&name));
            }
            match is_at_source {
                true => at_source.push(name),
                false => at_destination.push(name),
            }
        }
        let (mirror, pair) = (&self.mirror, &self.pair);
        let (source, destination) = (&self.source, &self.destination);
        let (active, mut summary) = match (at_source.is_empty(), at_destination.is_empty()) {
            (true, true) => (
                None,
                format!("The active cluster of mirrors {mirror} and {pair} is not known yet."),
            ),
            (false, true) => (
                Some("source"),
                format!(
                    "The active cluster is {source}, the source of mirror {mirror}; mirror {pair} stands by."
                ),
            ),
            (true, false) => (
                Some("destination"),
                format!(
                    "The active cluster is {destination}, the source of mirror {pair}; mirror {mirror} stands by."
                ),
            ),
            (false, false) => (
                Some("both"),
                format!(
                    "Both clusters are active: {source} for {}; {destination} for {}.",
                    abridged(&at_source, NAMED),
                    abridged(&at_destination, NAMED)
                ),
            ),
        };
        if !idle.is_empty() {
            summary.push_str(&format!(
                " Neither mirror copies {} now.",
                abridged(&idle, NAMED)
            ));
        }
        for turn in [Turn::Undecided, Turn::Deleted] {
            let names = waiting.iter().filter(|(_, found)| **found == turn);
            let names: Vec<Arc<str>> = names.map(|(name, _)| Arc::clone(name)).collect();
            let reason = match names.as_slice() {
                [] => continue,
                [name] => self.reason(turn, name),
                _ => self.reason(turn, "TOPIC"),
            };
            summary.push_str(&format!(
                " Neither mirror copies {}: {reason}.",
                abridged(&names, NAMED)
            ));
        }
        if let Some(fault) = self.sentence(link) {
            summary.push_str(&format!(" Note: {fault}."));
        }
        PairStatus {
            name: Arc::clone(pair),
            active,
            is_well: link == Link::Mutual
                && idle.is_empty()
                && waiting.values().all(|turn| *turn == Turn::Empty),
            summary,
        }
    }
}

/// Why a topic is refused that `mirror` copies in the other direction.
pub fn mirror_loop(mirror: &str) -> String {
    format!(
        "mirror loop: mirror {mirror} of the source cluster mirrors this topic from this destination; stop it there first"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_topic::values::TopicValue;

    #[test]
    fn the_status_names_the_active_cluster_and_the_topics_that_wait() {
        let names = Names {
            mirror: "m".into(),
            pair: "p".into(),
            state_topic: "s".into(),
            source: "eu:9092".to_owned(),
            destination: "us:9092".to_owned(),
        };
        let status = |topics: &[(&str, bool)], waiting: &[(Arc<str>, Turn)]| {
            let topics = topics.iter().map(|(name, is_ours)| {
                let records = Records {
                    link: Link::Mutual,
                    ours: is_ours.then(TopicValue::default),
                    theirs: (!is_ours).then(TopicValue::default),
                    rounds: (0, 0),
                    was_deleted: false,
                };
                (Arc::<str>::from(*name), records)
            });
            names.status(Link::Mutual, topics, &waiting.iter().cloned().collect())
        };
        let standby = status(&[("a", false)], &[]);
        assert_eq!(
            (standby.active, standby.is_well),
            (Some("destination"), true)
        );
        assert_eq!(
            standby.summary,
            "The active cluster is us:9092, the source of mirror p; mirror m stands by."
        );
        assert_eq!(
            status(&[("a", true), ("b", false)], &[]).summary,
            "Both clusters are active: eu:9092 for a; us:9092 for b."
        );
        let undecided = status(&[("a", true)], &[("c".into(), Turn::Undecided)]);
        assert_eq!(
            (undecided.active, undecided.is_well),
            (Some("source"), false)
        );
        assert!(
            undecided
                .summary
                .contains("truemirror start --mirror m --topics c")
        );
    }
}
