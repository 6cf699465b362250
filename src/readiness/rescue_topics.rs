//! The tasks for rescue topics whose records nobody has replayed. Must not send these records.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};
use truemirror_domain::reasons::Code;
use truemirror_domain::replay::choice::LeftOut;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::applications::application_of;
use truemirror_domain::topics::rescue::{JOURNAL_TOPIC, rescued_topic};
use truemirror_inventory::ClusterInventory;
use truemirror_rescue::replay::{Journal, NamedCluster, Reach, are_computed_again};

use crate::Severity::Task;
use crate::first_copy::sum_of_ends;
use crate::view::MirrorView;
use crate::words::{TOPICS_IN_COMMAND, in_command};
use crate::{Finding, Inspector};

/// The time for the samples of all rescue topics of a mirror.
const SAMPLING_TIME: Duration = Duration::from_secs(1);

struct RescueTopic {
    name: Arc<str>,
    /// The topic that had the records.
    topic: Arc<str>,
    records: i64,
}

/// The rescue topics on one cluster.
#[derive(Default)]
pub(crate) struct RescueTopics {
    /// By name: the records that are neither replayed nor dismissed; `None` if that is unknown.
    pub(crate) needed_records: BTreeMap<Arc<str>, Option<u64>>,
}

impl RescueTopics {
    pub(crate) fn waiting(&self) -> Vec<Arc<str>> {
        let waiting = self
            .needed_records
            .iter()
            .filter(|(_, records)| **records != Some(0));
        waiting.map(|(name, _)| Arc::clone(name)).collect()
    }
}

/// True while a repair saves records in this rescue topic. A replay must wait for its end.
fn is_being_written(rescue_topic: &str, record: &TopicValue) -> bool {
    record.recreating.is_some() && record.rescue_topic.as_deref() == Some(rescue_topic)
}

fn site_of(inventory: &ClusterInventory) -> NamedCluster {
    NamedCluster {
        name: inventory.name().into(),
        cluster: inventory.cluster.clone(),
    }
}

impl Inspector {
    pub(crate) fn recorded_rescue_topics(&self, side: Side) -> Vec<Arc<str>> {
        let records = match (side, &self.pairing) {
            (Side::Source, Some(pairing)) => pairing.their_topics(),
            (Side::Source, None) => return Vec::new(),
            (Side::Destination, _) => self.states.topics(&self.mirror.name.as_str().into()),
        };
        records
            .into_values()
            .filter_map(|record| record.rescue_topic)
            .collect()
    }
}

impl MirrorView<'_> {
    pub(crate) async fn rescue_topics(
        &self,
        records: &BTreeMap<Arc<str>, TopicValue>,
        acknowledged: &BTreeSet<Arc<str>>,
    ) -> Vec<Finding> {
        let listing = self.destination.metadata().into_iter();
        let mut rescued_topics = BTreeMap::new();
        for name in listing.flat_map(|listing| listing.topics.keys()) {
            if let Some(topic) = rescued_topic(name, records.keys())
                && (records.contains_key(topic) || self.inspector.selector.selects_name(topic))
                && !acknowledged.contains(name)
                && self.has_records_to_replay(name)
                && !records
                    .get(topic)
                    .is_some_and(|record| is_being_written(name, record))
            {
                rescued_topics.insert(Arc::clone(name), topic);
            }
        }
        if rescued_topics.is_empty() {
            return Vec::new();
        }

        let names: Vec<_> = rescued_topics.keys().cloned().collect();
        let (all_ends, journal) =
            tokio::join!(self.destination.high_watermarks(&names), self.replays());

        let deadline = Instant::now() + SAMPLING_TIME.min(self.source.time_limit / 4);
        let mut to_replay = Vec::new();
        let mut findings = Vec::new();
        for (name, topic) in rescued_topics {
            let topic_id = self.destination.topic_id(&name).unwrap_or_default();
            if let Some(count) = all_ends.get(&name).map(sum_of_ends)
                && !journal.is_complete(&name, topic_id, count)
            {
                let rescue = RescueTopic {
                    name,
                    topic: topic.into(),
                    records: count,
                };
                match self.objection(&rescue, &journal, deadline).await {
                    Some(advice) => findings.push(self.rescue_task(&[rescue], &advice)),
                    None => to_replay.push(rescue),
                }
            }
        }

        for rescues in to_replay.chunks(TOPICS_IN_COMMAND) {
            findings.push(self.rescue_task(rescues, &self.replay_step(rescues)));
        }
        findings
    }

    /// The advice for a rescue topic whose replay would probably do harm.
    async fn objection(
        &self,
        rescue: &RescueTopic,
        journal: &Journal,
        deadline: Instant,
    ) -> Option<String> {
        let RescueTopic { name, topic, .. } = rescue;
        if let Some(application) = application_of(topic) {
            return Some(format!(
                "do not replay them: {}\nif {topic} is an ordinary topic despite its name, run: {}",
                LeftOut::Internal(application),
                self.replay_command(from_ref(topic))
            ));
        }

        let place = |cluster: &ClusterInventory, topic: &str| {
            site_of(cluster).listed(cluster.metadata()?, topic)
        };
        let (saved, active) = (place(self.destination, name)?, place(self.source, topic)?);
        if journal.has_lost_progress(&saved, self.source.topic_id(JOURNAL_TOPIC)) {
            return Some(format!(
                "compare them with {topic}: {}\nto replay all of them anyway, run: {}",
                LeftOut::ProgressLost,
                self.replay_command(from_ref(name))
            ));
        }

        if Instant::now() >= deadline {
            return None;
        }
        let sampling = timeout_at(deadline, are_computed_again(&saved, &active, journal));
        sampling.await.ok()?.ok()?.then(|| {
            format!(
                "do not replay them: {topic} on {} already contains most of the sampled records, \
                 so an application has probably produced them again. Compare the rest manually",
                self.source.name()
            )
        })
    }

    /// The rescue topics of the selected topics, whichever mirror has made them. One that cannot be
    /// read counts as waiting.
    pub(crate) async fn rescue_topics_on(
        &self,
        side: Side,
        is_selected: impl Fn(&str) -> bool + Send,
    ) -> RescueTopics {
        let cluster = self.cluster(side);
        let mut names = Vec::new();
        if let Some(listing) = cluster.metadata() {
            let is_wanted = |name: &&Arc<str>| {
                rescued_topic(name, listing.topics.keys()).is_some_and(&is_selected)
            };
            names.extend(listing.topics.keys().filter(is_wanted).cloned());
        }
        if names.is_empty() {
            return RescueTopics::default();
        }

        let (ends, journal) = tokio::join!(cluster.high_watermarks(&names), self.replays());
        let needed_records = names.into_iter().map(|name| {
            let topic_id = cluster.topic_id(&name).unwrap_or_default();
            let records = ends.get(&name).map(sum_of_ends);
            let is_replayed =
                records.is_some_and(|count| journal.is_complete(&name, topic_id, count));
            let is_dismissed = self.states_on(side).is_some_and(|states| {
                states.is_acknowledged(&name)
                    || states
                        .early_rescue(&name)
                        .is_some_and(|early| early.is_redundant())
            });

            let needed = if is_replayed || is_dismissed {
                Some(0)
            } else {
                records
            };
            (name, needed.and_then(|count| count.try_into().ok()))
        });
        RescueTopics {
            needed_records: needed_records.collect(),
        }
    }

    /// The journals of both clusters. If one cannot be read, the tasks of its replays stay.
    async fn replays(&self) -> Journal {
        let mut journal = Journal::default();
        for facts in [self.source, self.destination] {
            if facts.topic_id(JOURNAL_TOPIC).is_some() {
                let site = site_of(facts);
                let reading = journal.read_at(&site, Reach::Decided);
                timeout(facts.time_limit, reading).await.ok();
            }
        }
        journal
    }

    fn replay_step(&self, rescues: &[RescueTopic]) -> String {
        if self.source.listing.is_unknown() {
            let source = self.source.name();
            return format!(
                "wait until {source} is reachable: only {source} knows whether they have been \
                 replayed"
            );
        }

        let mut topics: Vec<_> = rescues
            .iter()
            .map(|rescue| Arc::clone(&rescue.topic))
            .collect();
        topics.dedup();

        format!(
            "replay them to the active cluster: {}\n\
             skip the output topics of stream processors, because the processors will regenerate \
             the lost records",
            self.replay_command(&topics)
        )
    }

    fn replay_command(&self, topics: &[Arc<str>]) -> String {
        match self.pairing {
            Some(pairing) if pairing.names.is_one_file => {
                format!("truemirror replay --topics {}", in_command(topics))
            }
            Some(_) | None => self.command("replay", topics),
        }
    }

    fn rescue_task(&self, rescues: &[RescueTopic], advice: &str) -> Finding {
        let counted = |count| format!("{count} record{}", if count == 1 { "" } else { "s" });

        let counts = rescues.iter().map(|rescue| rescue.records);
        let mut text = format!(
            "while repairing {}, truemirror saved {} that never reached {}",
            self.destination.name(),
            counted(counts.fold(0, i64::saturating_add)),
            self.source.name()
        );
        for RescueTopic { name, records, .. } in rescues {
            text.push_str(&format!("\nrescue topic {name} has {}", counted(*records)));
        }

        let names: Vec<_> = rescues
            .iter()
            .map(|rescue| Arc::clone(&rescue.name))
            .collect();
        let remedy = format!(
            "{advice}\n\
             if the records are not needed, delete the rescue topics or dismiss this message: {}",
            self.command("recover", &names)
        );
        Finding::new(Task, Code::RescueTopic, text, remedy)
    }
}
