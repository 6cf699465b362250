//! The messages that describe a pair to the operator: why a topic is not being mirrored, and what
//! to do about it. `planner` makes the decisions; this file only puts them into words.

use std::sync::Arc;

use super::planner::{Act, Plan, TopicPlan, WaitCause};
use super::snapshot::{Direction, Link};
use crate::status::PairStatus;

/// The names used in the messages about one mirror.
#[derive(Clone, Debug)]
pub struct Names {
    pub mirror: Arc<str>,
    /// The name of the mirror in the opposite direction.
    pub pair: Arc<str>,
    pub state_topic: Arc<str>,
    /// The name of the source, or a bootstrap server.
    pub source: String,
    /// The name of the destination, or a bootstrap server.
    pub destination: String,
    /// One configuration file describes both sites, so `--site` takes the name of a cluster.
    pub is_one_file: bool,
}

impl Names {
    /// The names for the other mirror.
    pub fn reversed(&self) -> Self {
        Self {
            mirror: Arc::clone(&self.pair),
            pair: Arc::clone(&self.mirror),
            state_topic: Arc::clone(&self.state_topic),
            source: self.destination.clone(),
            destination: self.source.clone(),
            is_one_file: self.is_one_file,
        }
    }

    /// Returns the instruction for starting the processes of this mirror.
    pub fn run_step(&self) -> String {
        let site = &self.destination;
        if self.is_one_file {
            return format!("start truemirror on a host at {site}: truemirror run --site {site}");
        }

        format!(
            "start truemirror on a host at {site}, with the same state.topic and group.id in the \
             configuration of mirror {} (truemirror reverse generates it): truemirror run",
            self.mirror
        )
    }

    /// Returns why the two mirrors do not work as a pair, and how to fix it. `None` if they do.
    pub fn fault(&self, link: Link) -> Option<(String, String)> {
        let Self {
            mirror,
            pair,
            state_topic,
            source,
            destination,
            ..
        } = self;

        Some(match link {
            Link::Mutual => return None,
            Link::Unreadable => (
                format!(
                    "truemirror has been unable to read the {state_topic} topic on {source}, so it \
                     will not start mirroring any additional topics to {destination}"
                ),
                format!("if {source} is reachable, grant Read and Describe on that topic"),
            ),
            Link::NeverRan => (
                format!("truemirror has never run at {source}, so nothing is mirrored to {source}"),
                self.reversed().run_step(),
            ),
            Link::NotMutual => (
                format!(
                    "truemirror at {source} is not paired with mirror {mirror}, so after a \
                     failback, mirroring to {destination} waits for truemirror start"
                ),
                format!("set pair = \"{mirror}\" in the configuration of mirror {pair}"),
            ),
            Link::OtherCluster => (
                format!(
                    "truemirror at {source} mirrors from a cluster other than {destination}, so \
                     the two are not a pair"
                ),
                format!(
                    "correct the pair setting of mirror {mirror}, or mirror.source of mirror \
                     {pair}; if {destination} was rebuilt, set its new cluster_id there"
                ),
            ),
        })
    }

    /// Returns the message that explains why the mirror does not copy a topic. Given the name of
    /// either mirror, `start` returns the instruction for starting the topic there, such as "run
    /// truemirror start ...".
    pub fn reason(&self, reason: WaitCause, start: impl Fn(&Arc<str>) -> String) -> String {
        let Self {
            mirror,
            source,
            destination,
            ..
        } = self;

        // The message is also logged, so it has a single line.
        let start = |mirror: &Arc<str>| start(mirror).replace('\n', "; ");

        match reason {
            WaitCause::PairUnread => self.sentence(Link::Unreadable).unwrap_or_default(),
            WaitCause::OldView => {
                format!("truemirror has not confirmed yet that mirroring to {source} has stopped")
            }
            WaitCause::LogUnread => {
                "truemirror has not read the end offsets on both clusters yet".to_owned()
            }
            WaitCause::NotAtSource => {
                format!("{source} does not have the topic, or mirror.topics does not select it")
            }
            WaitCause::TheirTurn => format!(
                "the topic is mirrored from {destination} to {source} until you switch or fail \
                 over to {source}"
            ),
            WaitCause::ActiveHere => format!(
                "{destination} is active until you switch or fail over to {source}, or run \
                 truemirror start"
            ),
            WaitCause::Conflict => format!(
                "both {source} and {destination} became active, so both remain writable; {}",
                self.choice(start).join("; ")
            ),
            WaitCause::NoActiveCluster => format!(
                "the topic exists on both clusters, but neither cluster has been made active; {}",
                self.starts(start).join("; ")
            ),
            WaitCause::Deleted => format!(
                "the topic was deleted on {destination}, and truemirror does not recreate it from \
                 the standby; delete it on {source} too, or {}",
                start(mirror)
            ),
            WaitCause::OnlyAtStandby => format!(
                "only {source} has the topic, although {destination} is active; delete it, or if \
                 its clients use {source}, {}",
                start(mirror)
            ),
            WaitCause::Empty => format!(
                "the topic is empty on {source}, which has not been made active; the pair will \
                 mirror it from the cluster that receives records"
            ),
        }
    }

    /// Returns the lines that explain how to resolve a conflict, in which both clusters were made
    /// active. `start` is as in [`Self::reason`].
    pub fn choice(&self, start: impl Fn(&Arc<str>) -> String) -> [String; 3] {
        const MOVE_CLIENTS: &str =
            "move all clients to one cluster, then choose the cluster to keep";

        let keep = |kept, other, mirror| {
            format!(
                "to keep {kept} active, log in to a host at {other} and {}",
                start(mirror)
            )
        };
        let mut choices = [
            keep(&self.source, &self.destination, &self.mirror),
            keep(&self.destination, &self.source, &self.pair),
        ];
        choices.sort();

        let [first, second] = choices;
        [MOVE_CLIENTS.to_owned(), first, second]
    }

    /// Returns, for each cluster, the instruction that makes it active. They are sorted, so the
    /// text is the same at both clusters.
    pub fn starts(&self, start: impl Fn(&Arc<str>) -> String) -> [String; 2] {
        let mut lines = [
            format!("if clients use {}, {}", self.source, start(&self.mirror)),
            format!("if clients use {}, {}", self.destination, start(&self.pair)),
        ];
        lines.sort();
        lines
    }

    /// Returns the error for `truemirror start` on a topic that is mirrored in the other direction.
    pub fn refusal(&self) -> String {
        let source = &self.source;
        let flags = if self.is_one_file {
            format!("--to {source}")
        } else {
            format!("--mirror {} --all", self.pair)
        };
        format!(
            "this topic is mirrored in the other direction, or is changing direction; to make \
             {source} active for all topics, run there: truemirror switch {flags}"
        )
    }

    pub fn sentence(&self, link: Link) -> Option<String> {
        let (fault, remedy) = self.fault(link)?;
        Some(format!("{fault}; {remedy}"))
    }

    pub fn status(&self, plan: &Plan) -> PairStatus {
        let has = |direction| plan.topics_at(direction).next().is_some();
        let active = match (has(Direction::Source), has(Direction::Destination)) {
            _ if has(Direction::Conflict) => Some("both"),
            (true, true) => Some("both"),
            (true, false) => Some("source"),
            (false, true) => Some("destination"),
            (false, false) => None,
        };

        let is_well = |topic: &TopicPlan| {
            let waits = matches!(topic.act, Act::Wait(reason) if reason.needs_operator());
            let is_copied = topic.phase.is_unfinished() || topic.phase_of_pair.is_unfinished();
            !waits && (is_copied || topic.direction.side().is_none())
        };
        PairStatus {
            name: Arc::clone(&self.pair),
            active,
            is_well: plan.link == Link::Mutual && plan.topics.values().all(is_well),
        }
    }
}

/// Why a topic is rejected when `mirror` already replicates it in the other direction.
pub fn mirror_loop(mirror: &str) -> String {
    format!(
        "mirror loop: mirror {mirror} of the source cluster mirrors this topic from this \
         destination; stop it there first"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failback::planner::plan;
    use crate::failback::snapshot::{Log, Site, Snapshot, TopicFacts};
    use crate::state_topic::values::TopicValue;
    use crate::types::TopicId;

    #[test]
    fn the_suggested_run_command_has_a_site_flag_only_for_a_shared_config_file() {
        for (is_one_file, command) in [
            (true, ": truemirror run --site eu"),
            (false, ": truemirror run"),
        ] {
            let names = Names {
                mirror: "eu-to-us".into(),
                pair: "us-to-eu".into(),
                state_topic: "s".into(),
                source: "eu".to_owned(),
                destination: "us".to_owned(),
                is_one_file,
            };

            let (_, remedy) = names.fault(Link::NeverRan).unwrap();
            assert!(remedy.ends_with(command), "{remedy}");
        }
    }

    #[test]
    fn the_status_shows_the_active_cluster_and_whether_a_topic_waits() {
        let names = Names {
            mirror: "m".into(),
            pair: "p".into(),
            state_topic: "s".into(),
            source: "eu:9092".to_owned(),
            destination: "us:9092".to_owned(),
            is_one_file: false,
        };
        let status = |topics: &[(&str, bool)], undecided: &[&str]| {
            let copy = Site {
                record: Some(TopicValue::default()),
                ..Site::default()
            };
            let written = Site {
                log: Log::Listed {
                    id: TopicId([1; 16]),
                    is_written: Some(true),
                },
                ..Site::default()
            };
            let facts = |source: &Site, destination: &Site| TopicFacts {
                source: source.clone(),
                destination: destination.clone(),
                is_selected: true,
                ..TopicFacts::default()
            };
            let copied = topics.iter().map(|(name, is_ours)| match is_ours {
                true => (Arc::from(*name), facts(&written, &copy)),
                false => (Arc::from(*name), facts(&copy, &written)),
            });
            let undecided = undecided
                .iter()
                .map(|name| (Arc::from(*name), facts(&written, &written)));
            let plan = plan(&Snapshot {
                link: Link::Mutual,
                topics: copied.chain(undecided).collect(),
                source_commands: None,
                destination_commands: None,
                first_active: Direction::Open,
                is_switching_all: false,
                state_topics: Default::default(),
            });
            names.status(&plan)
        };
        let standby = status(&[("a", false)], &[]);
        assert_eq!(
            (standby.active, standby.is_well),
            (Some("destination"), true)
        );
        assert_eq!(
            status(&[("a", true), ("b", false)], &[]).active,
            Some("both")
        );
        let undecided = status(&[("a", true)], &["c"]);
        assert_eq!(
            (undecided.active, undecided.is_well),
            (Some("source"), false)
        );
    }
}
