//! Reads the expensive facts (the *details*) that a readiness report needs, such as log offsets,
//! consumer groups, configs and individual records. Each step asks the rules what they need given
//! the facts so far, so a healthy mirror costs few requests.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use truemirror_coordinator::{Pairing, ReadModel};
use truemirror_domain::access::authorizer::Settings;
use truemirror_domain::failover::forecast::Uncopied;
use truemirror_domain::seen::{Readings, Seen};
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::state_topic::retention::RETENTION_MS;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::topics::desired::Values;
use truemirror_domain::topics::drill::is_of_drill;
use truemirror_domain::topics::size_limit::RETENTION_BYTES;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::TopicConfig;
use truemirror_inventory::recreation::{KnownLogs, RecreationCheck};
use truemirror_kafka::admin::effective;

use super::connections::{Connections, Readers, read_both};
use super::logs::{read_groups, read_logs, read_positions};
use super::own_records::count_own_records;
use super::records::{read_expiry, read_writers};
use super::rescue_topics::read_rescue_topics;
use crate::depth::Depth;
use crate::facts::details::Details;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::loss::{Effort, LossMeter};
use crate::rules::access::rescue_grant::may_rescue_on;
use crate::rules::consumers::applications::application_topics;
use crate::rules::finish::leftovers::finished_limits;
use crate::rules::finish::rescued::listed_rescue_topics;
use crate::rules::mirror::has_findings;
use crate::rules::sites::broker_limits::needs_broker_configs;
use crate::rules::sites::clusters::why_not_evaluated;
use crate::rules::sites::processes::processes;
use crate::rules::sites::setup::missing_coordinator_topics;
use crate::rules::standby::comparison::log_differences;
use crate::rules::standby::foreign_writes::unexplained_records;
use crate::rules::standby::standby_start::missing_first_offsets;
use crate::rules::topics::hidden_topics::names_to_probe;
use crate::rules::topics::{TopicSurvey, survey_topics};
use crate::rules::wanted::{wanted_configs, wanted_deletions, wanted_rescue_topics};

/// The most time that one report spends on reading records. It is short because the status page
/// polls every few seconds.
const READING_TIMEOUT: Duration = Duration::from_secs(2);

/// The most time for counting the missing records of all partitions.
const COUNTING_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads the details for one mirror of either site. "Source" and "destination" are that mirror's.
pub(crate) struct DetailReader<'r> {
    /// The basic facts, without any details.
    facts: MirrorFacts<'r>,
    readers: Readers<'r>,
    /// The live views of the state topic on both clusters. Unlike the snapshots in `facts`, they
    /// have the newest state.
    live_states: BySide<ReadModel>,
    pairing: Option<&'r Pairing>,
    known_logs: &'r KnownLogs,
}

impl<'r> DetailReader<'r> {
    pub(crate) fn new(
        connections: &'r Connections,
        facts: MirrorFacts<'r>,
        time_limit: Duration,
    ) -> Self {
        let mut readers = connections.readers(time_limit);
        let mut live_states = connections.state_topics();
        if !facts.is_local {
            readers = readers.reversed();
            live_states = live_states.reversed();
        }

        Self {
            facts,
            readers,
            live_states,
            pairing: connections.pairing.as_deref(),
            known_logs: &connections.known_logs,
        }
    }

    #[truemirror_host::boxed]
    pub(crate) async fn for_verdict(&self) -> (TopicSurvey, Details) {
        let Self { facts, readers, .. } = self;
        let mut details = Details::NOT_ASKED;
        if !has_findings(facts) {
            return (TopicSurvey::default(), details);
        }
        if why_not_evaluated(facts).is_some() {
            let conflicts = BySide::from_fn(|_| facts.conflicts.clone());
            read_logs(readers, facts, conflicts, &mut details).await;
            details.broker_configs = self.read_broker_configs(&TopicSurvey::default()).await;
            return (TopicSurvey::default(), details);
        }

        let survey = self.read_topics(&mut details).await;
        let configs = BySide::from_fn(|side| wanted_configs(facts, side));
        (
            (),
            details.configs,
            details.authorizers,
            details.broker_configs,
            details.recreated_logs,
            details.may_rescue.source,
            details.may_rescue.destination,
        ) = tokio::join!(
            read_positions(readers, facts, &survey, &mut details),
            self.read_configs(configs),
            self.read_authorizers(&survey),
            self.read_broker_configs(&survey),
            self.read_recreated_logs(&survey),
            self.read_rescue_grant(Side::Source),
            self.read_rescue_grant(Side::Destination),
        );

        self.read_records(&survey, &mut details).await;
        if facts.situation.depth >= Depth::Lag {
            details.uncopied = self.measure_loss(&survey, &details).await;
        }
        (survey, details)
    }

    pub(crate) async fn for_last_look(&self, survey: &TopicSurvey) -> Details {
        let mut details = Details::NOT_ASKED;
        read_positions(&self.readers, &self.facts, survey, &mut details).await;
        details.recreated_logs = self.read_recreated_logs(survey).await;
        if self.facts.measured.has_failed_acl_sync {
            details.authorizers = self.read_authorizers(survey).await;
        }
        details
    }

    pub(crate) async fn for_applications(&self) -> Details {
        let Self { facts, readers, .. } = self;
        let is_selected = |group: &str| facts.setup.mirror.groups.filter.matches(group);

        let mut details = Details::NOT_ASKED;
        details.groups = read_groups(readers, facts, &is_selected).await;
        read_logs(
            readers,
            facts,
            BySide::from_fn(|_| application_topics(facts)),
            &mut details,
        )
        .await;

        (details.producers.source, details.producers.destination) = tokio::join!(
            self.read_producers(Side::Source, facts.active_at_source),
            self.read_producers(Side::Destination, facts.active_at_destination),
        );
        details
    }

    async fn read_producers(&self, side: Side, topics: &TopicNames) -> Seen<Vec<TopicNames>> {
        let cluster = self.facts.cluster(side);
        let partitions = topics
            .iter()
            .flat_map(|topic| cluster.listed_partitions(topic));
        let reading = self.readers[side].topics_of_producers(partitions.collect());
        reading.await.into()
    }

    #[truemirror_host::boxed]
    pub(crate) async fn for_finish(&self, finished: &Finished) -> Details {
        let Self { facts, readers, .. } = self;
        let mut details = Details::NOT_ASKED;
        if finished.is_whole_mirror {
            details.groups = read_groups(readers, facts, &is_of_drill).await;
        }

        let limits = BySide::from_fn(|side| {
            let sizes =
                finished_limits(facts, finished, side, ReadModel::raised_limits).into_keys();
            let times =
                finished_limits(facts, finished, side, ReadModel::suspended_limits).into_keys();
            sizes
                .map(|topic| (topic, RETENTION_BYTES))
                .chain(times.map(|topic| (topic, RETENTION_MS)))
                .collect()
        });
        details.configs = self.read_configs(limits).await;

        let rescued = BySide::from_fn(|side| {
            listed_rescue_topics(facts.cluster(side), |topic| finished.has(topic))
        });
        let topics = BySide::from_fn(|side| {
            finished
                .active_on(side.other())
                .chain(rescued[side].keys())
                .cloned()
                .collect()
        });
        read_logs(readers, facts, topics, &mut details).await;

        for side in Side::BOTH {
            details.rescue_topics[side] =
                read_rescue_topics(readers, &facts.with(&details), side, rescued[side].clone())
                    .await;
        }
        details
    }

    async fn read_topics(&self, details: &mut Details) -> TopicSurvey {
        details.visibility = self
            .readers
            .source
            .visibility(names_to_probe(&self.facts))
            .await;
        let survey = survey_topics(&self.facts.with(details));

        details.outdated_topics = self.outdated_among(survey.without_original()).await;
        if details.outdated_topics.is_empty() {
            survey
        } else {
            survey_topics(&self.facts.with(details))
        }
    }

    /// Returns those of `topics` whose mirroring may have stopped or started since the snapshot of
    /// the state topic was taken.
    async fn outdated_among(&self, topics: BTreeSet<&Arc<str>>) -> TopicNames {
        let has_newest_records = match self.pairing {
            Some(pairing) if !self.facts.is_local && !topics.is_empty() => {
                pairing.read_to_end().await
            }
            Some(_) | None => true,
        };

        let outdated = topics
            .into_iter()
            .filter(|topic| !has_newest_records || self.has_changed(topic));
        outdated.cloned().collect()
    }

    fn has_changed(&self, topic: &Arc<str>) -> bool {
        let is_mirrored = |states: &ReadModel| {
            states
                .topic(self.facts.mirror, topic)
                .is_some_and(|record| record.desired != DesiredState::Stopped)
        };
        is_mirrored(self.facts.states) != is_mirrored(&self.live_states.destination)
    }

    async fn read_configs(
        &self,
        mut wanted: BySide<Vec<TopicConfig>>,
    ) -> BySide<Readings<TopicConfig, i64>> {
        read_both(|side| self.readers[side].config_numbers(take(&mut wanted[side]))).await
    }

    async fn read_authorizers(&self, survey: &TopicSurvey) -> BySide<Seen<Settings>> {
        if survey.moving.is_empty() {
            return BySide::from_fn(|_| Seen::NOT_ASKED);
        }

        read_both(|side| self.read_authorizer(side)).await
    }

    async fn read_authorizer(&self, side: Side) -> Seen<Settings> {
        match self.facts.cluster(side).acls() {
            Some(rules) => self.readers[side].authorizer_settings(rules).await.into(),
            None => Seen::NOT_ASKED,
        }
    }

    async fn read_rescue_grant(&self, side: Side) -> Seen<bool> {
        if !may_rescue_on(&self.facts, side) || self.facts.cluster(side).metadata().is_none() {
            return Seen::NOT_ASKED;
        }
        self.readers[side].may_rescue().await.into()
    }

    async fn read_broker_configs(&self, survey: &TopicSurvey) -> BySide<Seen<Values>> {
        let are_compared = needs_broker_configs(&self.facts, &survey.moving);
        let may_lack_coordinator = !missing_coordinator_topics(&self.facts).is_empty();
        let read = |side: Side| async move {
            let is_needed = are_compared || (side == Side::Destination && may_lack_coordinator);
            if !is_needed {
                return Seen::NOT_ASKED;
            }
            let configs = self.readers[side].broker_configs().await;
            configs.map(|configs| effective(&configs)).into()
        };

        read_both(read).await
    }

    async fn read_recreated_logs(&self, survey: &TopicSurvey) -> Readings<TopicPartition, bool> {
        let facts = &self.facts;
        let listings = facts.source.metadata().zip(facts.destination.metadata());
        let Some((source, destination)) = listings else {
            return Readings::NOT_ASKED;
        };

        let check = RecreationCheck {
            mirror: facts.mirror,
            states: facts.states,
            clusters: self.readers.map(|reader| reader.cluster),
            listings: BySide {
                source,
                destination,
            },
            known: self.known_logs,
            is_thorough: false,
            time_limit: self.readers.source.time_limit,
        };
        Box::pin(check.read(&|topic| survey.moving.contains(topic))).await
    }

    /// Reads the individual records that explain why the offsets of two logs differ, and the rescue
    /// topics, which hold the records that a repair has removed. A healthy mirror needs none of
    /// these reads.
    #[truemirror_host::boxed]
    async fn read_records(&self, survey: &TopicSurvey, details: &mut Details) {
        let Self { facts, readers, .. } = self;
        let of_logs = log_differences(&facts.with(details), &survey.moving);

        // If mirroring of a topic has stopped since the snapshot, its clients are expected to write
        // to the destination.
        let mut unexplained = unexplained_records(facts, &of_logs);
        unexplained.retain(|(name, _)| !self.has_changed(&name.topic));
        details.foreign_writes = read_writers(readers.destination, facts, unexplained).await;
        details.expired_starts =
            read_expiry(readers.source, missing_first_offsets(facts, &of_logs)).await;

        for side in Side::BOTH {
            let deletable = wanted_deletions(&facts.with(details), survey, &of_logs, side);
            details.own_records[side] = count_own_records(readers, facts, side, deletable).await;

            let rescued = wanted_rescue_topics(facts, side);
            details.rescue_topics[side] =
                read_rescue_topics(readers, &facts.with(details), side, rescued).await;
        }
    }

    async fn measure_loss(
        &self,
        survey: &TopicSurvey,
        details: &Details,
    ) -> BTreeMap<TopicPartition, Uncopied> {
        let facts = &self.facts;
        let Some(destination_listing) = facts.destination.metadata() else {
            return BTreeMap::new();
        };

        let time_limit = self.readers.source.time_limit;
        let (effort, reading_timeout) = if facts.situation.depth == Depth::Records && facts.is_local
        {
            (Effort::Count, COUNTING_TIMEOUT)
        } else {
            (Effort::Estimate, READING_TIMEOUT.min(time_limit))
        };
        let meter = LossMeter {
            mirror: facts.mirror,
            states: &self.live_states.destination,
            pair_states: self.pairing.map(|_| &self.live_states.source),
            clusters: self.readers.map(|reader| reader.cluster),
            destination_listing,
            has_process: processes(facts).is_some_and(|processes| !processes.is_empty()),
            observations: &facts.measured.observations,
            effort,
            response_timeout: time_limit,
            reading_timeout,
        };

        let at_risk: BTreeSet<_> = survey.at_risk().collect();
        let mut originals = details.originals.known().clone();
        originals.retain(|name, _| at_risk.contains(&name.topic));
        meter.measure(details.copies.known(), &originals).await
    }
}
