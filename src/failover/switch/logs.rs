//! Reads the states of a switch's partitions, and the ends of their logs at both clusters. Must not
//! judge the ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_config::NamePatterns;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::planner::{Act, Reason};
use truemirror_domain::failover::source_liveness::SILENT;
use truemirror_domain::failover::switch::{Ends, Event, Logs};
use truemirror_domain::fill::FillStage;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::topics::desired::TopicGate;
use truemirror_domain::topics::selection::TopicSelection;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Cluster, Lane, Metadata, Topics};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::LogEnds;
use truemirror_sync::jobs::source_topics::is_same;

use super::context::Switcher;

/// The partitions of a switch, as the source has them now.
#[derive(Debug, Default)]
pub(super) struct Listed {
    /// The partitions that are MIRRORING.
    pub(super) partitions: Vec<TopicPartition>,
    /// The partitions whose copy has not begun.
    pub(super) lacking: Vec<TopicPartition>,
    /// New topics that the patterns select.
    pub(super) added: Vec<Arc<str>>,
}

/// One offset of every partition, with one request for each leader. A former leader refuses the
/// request.
pub(super) async fn offsets(
    cluster: &Cluster,
    names: &[TopicPartition],
    kind: OffsetKind,
    limit: Duration,
) -> Result<BTreeMap<TopicPartition, i64>, String> {
    let ends = LogEnds::new(cluster, Lane::Control, limit, [kind]);
    let mut found = BTreeMap::new();
    for (name, listed) in ends.of_all(names).await {
        let [offset] = listed.map_err(|error| {
            cluster.request_refresh();
            format!(
                "the {} gives no end of {name}: {}",
                cluster.side(),
                chain(&error)
            )
        })?;
        found.insert(name, offset);
    }
    Ok(found)
}

/// Runs requests to the source, and gives them the time that a stop gives a silent source.
async fn of_source<T>(requests: impl Future<Output = Result<T, String>>) -> Result<T, Event> {
    let silent = || Err(format!("the source did not respond within {SILENT:?}"));
    let response = timeout(SILENT, requests).await;
    response.unwrap_or_else(|_| silent()).map_err(Event::Silent)
}

impl Switcher {
    /// Lists the source, and checks the states of its partitions.
    pub(super) async fn list(
        &self,
        topics: &[Arc<str>],
        patterns: &[Arc<str>],
    ) -> Result<Listed, Event> {
        let context = self.context();
        // An operator who stops the topics because the source is dead must not wait for the source.
        self.check_desired(topics)?;
        let listing = async {
            let listed = context.source.refresh(Topics::All).await;
            listed.map_err(|error| format!("the source does not respond: {}", chain(&error)))
        };
        let source = of_source(listing).await?;
        context.source_contact.answered();
        self.lister.selector.catch_up(&context.source).await;

        let mut listed = Listed::default();
        for name in self.added(topics, patterns, &source)? {
            let selection = self.lister.selector.selection(&name, &source);
            let record = context.states.model().topic(&context.mirror, &name);
            // A switch never gives up a topic, so it waits until it is known whether the mirror
            // begins with this one.
            if selection == TopicSelection::OriginUnknown && record.is_none() {
                listed.lacking.push(TopicPartition::of(&name, 0));
            } else {
                listed.added.push(name);
            }
        }
        for topic in topics {
            self.check_partitions(topic, &source, &mut listed)?;
        }
        // A new topic of a pair gets its direction first. After the switch it would follow the
        // switched topics.
        if context.states.pairing(&context.mirror).is_some() {
            let new = self.lister.selected(&source).into_keys().filter(|name| {
                context
                    .states
                    .model()
                    .topic(&context.mirror, name)
                    .is_none()
            });
            listed
                .lacking
                .extend(new.map(|name| TopicPartition::of(&name, 0)));
        }
        Ok(listed)
    }

    fn check_desired(&self, topics: &[Arc<str>]) -> Result<(), Event> {
        let context = self.context();
        for topic in topics {
            let record = context.states.model().topic(&context.mirror, topic);
            // The claim of a new topic is a stopped record for a moment.
            let (code, state) = match record.filter(|one| !one.is_copied() && one.claim.is_none()) {
                None => continue,
                Some(record) => match record.desired {
                    DesiredState::Paused => (Code::TopicPaused, "is paused; resume it first"),
                    DesiredState::Stopped => (Code::TopicStopped, "was stopped by another command"),
                    DesiredState::Mirroring => {
                        (Code::AwaitsRepair, "is being recreated or truncated")
                    }
                },
            };
            return Err(Event::Obstacle(code.with(format!("topic {topic} {state}"))));
        }
        Ok(())
    }

    /// The topics that the patterns select and the switch does not have. `topics` is sorted.
    fn added(
        &self,
        topics: &[Arc<str>],
        patterns: &[Arc<str>],
        source: &Metadata,
    ) -> Result<Vec<Arc<str>>, Event> {
        let context = self.context();
        let model = context.states.model();
        let mirror = &context.mirror;
        let mut matcher = NamePatterns::default();
        for pattern in patterns {
            matcher.push(pattern).map_err(Event::Obstacle)?;
        }
        let is_new = |name: &Arc<str>| {
            let is_stopped = || {
                let record = model.topic(mirror, name);
                record
                    .is_some_and(|one| one.desired == DesiredState::Stopped && one.claim.is_none())
            };
            topics.binary_search(name).is_err() && matcher.matches(name) && !is_stopped()
        };
        // A refused topic has no record, and no copy.
        let prepared = Arc::clone(&context.topics.borrow());
        for (name, entry) in &prepared.topics {
            if let TopicGate::Failed { reason, .. } = &entry.gate
                && source.topics.contains_key(name)
                && is_new(name)
                && model.rival(mirror, name).is_none()
                && model.stopped_by(mirror, name).is_none()
            {
                return Err(Event::Obstacle(format!("topic {name} is FAILED: {reason}")));
            }
        }
        if let Some(pairing) = context.states.pairing(mirror) {
            for (name, planned) in pairing.plan().topics {
                let (code, reason) = match planned.act {
                    Act::Wait(reason @ Reason::Undecided) => (Code::Undecided, reason),
                    Act::Wait(reason @ Reason::Conflict) => (Code::Conflict, reason),
                    _ => continue,
                };
                if matcher.matches(&name) && source.topics.contains_key(&name) {
                    let reason = pairing.names.reason(reason, &name);
                    return Err(Event::Obstacle(
                        code.with(format!("topic {name}: {reason}")),
                    ));
                }
            }
        }

        Ok(self
            .lister
            .selected(source)
            .into_keys()
            .filter(is_new)
            .collect())
    }

    fn check_partitions(
        &self,
        topic: &Arc<str>,
        source: &Metadata,
        listed: &mut Listed,
    ) -> Result<(), Event> {
        let context = self.context();
        let model = context.states.model();
        let mirror = &context.mirror;
        let record = model.topic(mirror, topic);
        let topic_id = record.as_ref().map(|record| record.source_topic_id);
        let topic_id = topic_id.unwrap_or_default();
        let found = source.topics.get(topic);
        let Some(found) = found.filter(|found| is_same(topic_id, found)) else {
            // A broker that has just started may not know the topic yet.
            return Err(Event::Silent(format!(
                "the source does not show topic {topic}, or has another topic of this name"
            )));
        };
        for index in found.partitions.keys() {
            let key = MirrorPartition::new(mirror, topic, *index);
            let value = model.partition(&key).unwrap_or_default();
            let name = key.partition;
            match value.state {
                PartitionState::Failed => {
                    let reason = value
                        .error_message
                        .as_deref()
                        .unwrap_or("no reason is known");
                    return Err(Event::Obstacle(format!("{name} is FAILED: {reason}")));
                }
                _ if value.fill_stage != FillStage::None => {
                    return Err(Event::Obstacle(format!(
                        "{name} still has fillers that consumers would see; switch when \
                         truemirror describe shows it as MIRRORING"
                    )));
                }
                PartitionState::Unknown => listed.lacking.push(name),
                PartitionState::Mirroring if record.is_some() => listed.partitions.push(name),
                state => return Err(Event::Waiting(format!("{name} is {state}"))),
            }
        }
        Ok(())
    }

    /// The ends of both logs. The log end is read after the last stable offset: if both are equal,
    /// no record was undecided.
    pub(super) async fn logs(&self, names: &[TopicPartition]) -> Result<Logs, Event> {
        let context = self.context();
        let limit = context.request_timeout;
        let source = of_source(async {
            let stable = offsets(&context.source, names, OffsetKind::LastStable, limit).await?;
            let ends = offsets(&context.source, names, OffsetKind::LogEnd, limit).await?;
            Ok((stable, ends))
        });
        let copies = offsets(
            &context.destination,
            names,
            OffsetKind::HighWatermark,
            limit,
        );
        let (source, copies) = tokio::join!(source, copies);
        let (stable, ends) = source?;
        let copies = copies.map_err(Event::Waiting)?;
        // Each map has every partition, so their orders are equal.
        let all = stable.into_iter().zip(ends.into_values());
        let all = all.zip(copies.into_values());
        let logs = all.map(|(((name, stable), end), copied)| {
            let key = MirrorPartition::new(&context.mirror, &name.topic, name.partition);
            let round = context.states.model().history(&key);
            let ends = Ends {
                stable,
                end,
                copied,
                recorded: round.map(|round| round.copied_end),
            };
            (name, ends)
        });
        Ok(logs.collect())
    }
}
