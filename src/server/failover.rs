//! Handles a failover. If the source is still up, its topics are listed first, so that the stop
//! also mirrors the topics and partitions created since the last metadata refresh.
//! `domain::failover::additions` and `domain::shard` make the decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::timeout;
use tracing::warn;
use truemirror_domain::failover::additions::Listing;
use truemirror_domain::failover::source_liveness::LISTING_WAIT;
use truemirror_domain::shard::{Command, FailoverFacts, StopOptions};
use truemirror_domain::standing::Standing;
use truemirror_domain::state_topic::commands::PromotionCause;
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::unmirrored::UnmirroredCause;
use truemirror_domain::state_topic::values::{Addition, Claim, MirrorPartition, Raise, TopicValue};
use truemirror_sync::access::left_fences;
use truemirror_sync::configs::{Compared, ConfigSync};
use truemirror_sync::jobs::Jobs;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{
    MirrorTopicResult, StopMirrorTopicsRequest, TopicRemark, is_for_all,
};

use super::call_error::{CallError, topic_result};
use super::changes::parse_patterns;
use super::forwarding::{has_command_reached_source, seen_offset};
use super::mirror_service::MirrorService;

/// Whether the stop of each topic is accepted.
type Outcomes = BTreeMap<Arc<str>, Result<(), CallError>>;

/// The topics of one stop, each with the addition that must still be mirrored, if any.
type StoppedTopics = Vec<(Arc<str>, Option<Addition>)>;

/// The source's high watermarks when the stop began, by topic.
type SourceEnds = BTreeMap<Arc<str>, LogOffsets>;

fn destination_unlisted(destination: &str) -> CallError {
    let message = format!(
        "{destination} did not list its topics, so the failover may have missed some of them; run \
         the command again"
    );
    CallError::new(ErrorCode::BROKER_NOT_AVAILABLE, message)
}

fn has_source_answered(request: &StopMirrorTopicsRequest, listing: &Listing) -> bool {
    matches!(listing, Listing::Topics(_)) || has_command_reached_source(request)
}

/// How long the final sync of the settings may take in a failover, per thousand topics.
const LAST_ROUNDS: Duration = Duration::from_secs(2);

/// Syncs the configs of these topics, and the ACLs, quotas and group configs, one last time. The
/// topics fail over even if that fails, and then keep the settings of the last regular round.
async fn sync_settings(configs: &ConfigSync, topics: &BTreeSet<Arc<str>>) {
    let topics = Vec::from_iter(topics.iter().cloned());
    let thousands = u32::try_from(topics.len() / 1_000 + 1).unwrap_or(u32::MAX);

    // Each of the other jobs logs its own failure.
    let (outcome, _) = tokio::join!(
        timeout(
            LAST_ROUNDS.saturating_mul(thousands),
            configs.clone().last_round(&topics, Compared::All)
        ),
        timeout(
            LAST_ROUNDS,
            configs.context.jobs.last_rounds(&Jobs::OF_SETTINGS)
        )
    );
    if !matches!(outcome, Ok(Ok(()))) {
        warn!(
            mirror = %configs.context.mirror, ?outcome,
            "the failover could not sync the topic configs once more, so their latest changes may \
             be missing; compare them with the source's"
        );
    }
}

impl MirrorService {
    /// Stops topics in two steps: first those that have a state record, and then the rest. Only the
    /// second step has to wait for the source's topic list, so an unreachable source does not delay
    /// the first.
    pub(super) async fn fail_over(
        &self,
        request: StopMirrorTopicsRequest,
    ) -> Result<Vec<MirrorTopicResult>, CallError> {
        let mirror = &request.mirror_name;
        let model = self.states.model();
        let patterns = parse_patterns(&request.patterns)?;
        self.check_mirror_exists(mirror)?;

        let named: BTreeSet<Arc<str>> = request
            .topics
            .iter()
            .map(|topic| Arc::clone(&topic.topic_name))
            .collect();

        // If a topic was deleted on the source or no longer matches the mirror's filter, its copy
        // becomes writable only if the request names it explicitly, not through a pattern.
        let mut kept = model.unmirrored(mirror);
        kept.retain(|_, note| {
            matches!(
                note.cause,
                UnmirroredCause::Deleted | UnmirroredCause::Deselected
            )
        });
        for topic in self
            .selector(mirror)
            .iter()
            .flat_map(|selector| selector.reselected(model))
        {
            kept.remove(&topic);
        }
        let is_requested = |name: &Arc<str>| {
            named.contains(name) || (patterns.matches(name) && !kept.contains_key(name))
        };

        // `Claim::First` means that the state record only announces that the mirror intends to
        // start the topic. There is no copy yet, so treat it as a topic without a state record. The
        // stop withdraws the announcement, and mirrors the topic as an addition if the source has
        // it.
        let mut records = model.all_topics(mirror);
        records.retain(|_, topic| topic.claim != Some(Claim::First));
        let recorded: BTreeSet<_> = records
            .keys()
            .filter(|name| is_requested(name))
            .cloned()
            .collect();

        // Wait only briefly for the source's topic list here. The second step waits for it in full.
        let running = self.running(mirror);
        let mut listing = match &running {
            Some(running) => running.lister.list().boxed(),
            None => async { Listing::Gone }.boxed(),
        };
        let early_listing = timeout(LISTING_WAIT, &mut listing).await.ok();
        let listed_so_far = early_listing.as_ref().unwrap_or(&Listing::Unknown);
        if let Some(running) = &running
            && !running.lister.context.source_contact.is_down()
        {
            Box::pin(self.check_opposite_switch(mirror, is_requested)).await?;
        }
        let source_ends = self
            .read_source_ends(&request, &recorded, listed_so_far, is_requested)
            .await;
        if let (Some(Listing::Topics(_)), Some(running)) = (&early_listing, &running)
            && !request.dry_run
        {
            Box::pin(sync_settings(&running.configs, &recorded)).await;
        }
        let awaited = self
            .check_waiting_consumers(mirror, &recorded, &patterns, listed_so_far)
            .await?;
        let additions = self.additions_of(&request, &recorded, listed_so_far);

        let pairing = self.states.pairing(mirror);
        // In a pair, a failover of all topics also sets the direction of topics that are created
        // later. A command that matches no topic fails, so it must not do that.
        let command = pairing.as_ref().map(|pairing| Command {
            is_for_all: is_for_all(&request.patterns) && !recorded.is_empty(),
            ..pairing.command(PromotionCause::Failover, None)
        });
        let now_ms = command.as_ref().map_or(0, |command| command.now_ms);
        let mut outcomes = self
            .stop_topics(&request, additions, command, listed_so_far, &source_ends)
            .await?;

        // The second step stops the requested topics that have no state record.
        let mut unrecorded: BTreeMap<_, _> =
            named.iter().map(|name| (Arc::clone(name), None)).collect();
        let begun = self
            .begun_without_record(mirror)
            .into_iter()
            .filter(is_requested);
        unrecorded.extend(begun.map(|name| (name, Some(Addition::Topic))));
        let listing = match early_listing {
            Some(listing) => listing,
            None => listing.await,
        };
        match &listing {
            Listing::Topics(topics) => {
                let requested = topics.keys().filter(|name| is_requested(name)).cloned();
                unrecorded.extend(requested.map(|name| (name, Some(Addition::Topic))));
            }
            Listing::Unknown if !request.dry_run && !request.patterns.is_empty() => warn!(
                %mirror,
                missing_offsets = %"unknown",
                "the source did not list its topics, so topics created since the last metadata \
                 refresh are not included in the stop"
            ),
            Listing::Unknown | Listing::Gone => {}
        }

        unrecorded.retain(|name, _| !recorded.contains(name));

        // In a pair, the clients also move for topics that only the opposite mirror has mirrored,
        // or that neither has.
        let mut command = None;
        if let Some(pairing) = &pairing {
            let destination = pairing
                .list_destination()
                .await
                .ok_or_else(|| destination_unlisted(&pairing.names.destination))?;
            let promoting = command.insert(Command {
                now_ms,
                is_for_all: is_for_all(&request.patterns) && recorded.is_empty(),
                ..pairing.command(PromotionCause::Failover, Some(&destination))
            });
            let pair_topics = &promoting.snapshot.topics;
            for (name, facts) in pair_topics {
                let is_promoted =
                    recorded.contains(name) && !facts.destination.has_unrecorded_topic();
                let is_deleted_here =
                    facts.source.is_unmirrored && facts.destination.log.id().is_none();
                if facts.is_selected && is_requested(name) && !is_promoted && !is_deleted_here {
                    unrecorded.entry(Arc::clone(name)).or_default();
                }
            }
        }

        if !unrecorded.is_empty() {
            let unrecorded = unrecorded.into_iter().collect();
            outcomes.extend(
                self.stop_topics(&request, unrecorded, command, &listing, &source_ends)
                    .await?,
            );
        }
        if let Some(running) = running.as_ref().filter(|_| !request.dry_run) {
            let accepted = outcomes.iter().filter(|(_, outcome)| outcome.is_ok());
            let topics = accepted.map(|(name, _)| Arc::clone(name)).collect();
            Box::pin(left_fences::lift(&running.lister.context, topics)).await?;
        }

        Ok(topic_results(&request, outcomes, &records, &awaited))
    }

    /// Reads the end offsets up to which the failover approves removing records from the source.
    /// Returns none for a source that has not responded, which must not delay the failover.
    async fn read_source_ends(
        &self,
        request: &StopMirrorTopicsRequest,
        recorded: &BTreeSet<Arc<str>>,
        listing: &Listing,
        is_requested: impl Fn(&Arc<str>) -> bool,
    ) -> SourceEnds {
        let is_needed = !request.dry_run && has_source_answered(request, listing);
        let mirror = &request.mirror_name;
        let Some(running) = self.running(mirror).filter(|_| is_needed) else {
            return SourceEnds::new();
        };

        let mut topics = recorded.clone();
        if let Listing::Topics(listed) = listing {
            topics.extend(listed.keys().cloned());
        }
        if let Some(pairing) = self.states.pairing(mirror) {
            topics.extend(pairing.snapshot().topics.into_keys());
        }
        topics.retain(is_requested);
        Box::pin(running.lister.ends(&topics)).await
    }

    /// Returns, for each of these topics, what the stop must still copy because the source has
    /// added it since the last metadata refresh.
    fn additions_of(
        &self,
        request: &StopMirrorTopicsRequest,
        topics: &BTreeSet<Arc<str>>,
        listing: &Listing,
    ) -> StoppedTopics {
        let mirror = &request.mirror_name;
        let model = self.states.model();
        let has_source_listed = matches!(listing, Listing::Topics(_));

        let mut additions = Vec::new();
        for topic in topics {
            let state_of = |index| {
                let value = model.partition(&MirrorPartition::new(mirror, topic, index));
                value.map_or(PartitionState::Unknown, |value| value.state)
            };
            let addition = listing.addition(topic, state_of);

            let is_not_mirroring = model.topic(mirror, topic).is_some_and(|record| {
                record.desired != DesiredState::Stopped && !record.is_copied()
            });
            if addition.is_some() && has_source_listed && is_not_mirroring && !request.dry_run {
                warn!(
                    %mirror,
                    %topic,
                    missing_offsets = %"unknown",
                    "stopping a topic that is paused or being recreated; the destination is \
                     missing the source's new partitions"
                );
            }
            additions.push((Arc::clone(topic), addition));
        }
        additions
    }

    /// Returns the topics that have partition states but no state record for the topic yet, unless
    /// the mirror has rejected them. This happens if the destination topic already existed, because
    /// it gets its state record only after both logs were found to be equal.
    fn begun_without_record(&self, mirror: &Arc<str>) -> BTreeSet<Arc<str>> {
        let model = self.states.model();
        let partitions = model.partitions_of(mirror).into_keys();
        let mut topics: BTreeSet<_> = partitions.map(|key| key.partition.topic).collect();

        for error in self.mirror_status(mirror).unwrap_or_default().topic_errors {
            topics.remove(&error.topic);
        }

        topics.retain(|topic| model.topic_usage(mirror, topic).standing() == Standing::New);
        topics
    }

    /// Passes the stop of these topics to the code that decides on the mirror's state and writes
    /// it.
    async fn stop_topics(
        &self,
        request: &StopMirrorTopicsRequest,
        topics: StoppedTopics,
        command: Option<Command>,
        listing: &Listing,
        source_ends: &SourceEnds,
    ) -> Result<Outcomes, CallError> {
        let names: Vec<Arc<str>> = topics.iter().map(|(name, _)| Arc::clone(name)).collect();
        let running = self.running(&request.mirror_name);
        let keeps_names = running.as_ref().is_some_and(|running| running.keeps_names);
        if let Some(running) = running.filter(|_| request.raise_epochs && !request.dry_run) {
            let millis = u64::try_from(request.epochs_timeout_ms).unwrap_or(0);
            running.switcher.epochs.allow(Duration::from_millis(millis));
        }

        let options = StopOptions {
            seen_offset: seen_offset(request),
            dry_run: request.dry_run,
            raise_epochs: request.raise_epochs || (keeps_names && !request.declines_epochs),
            is_for_all: is_for_all(&request.patterns),
        };

        let stopped = self.states.model().stopped_partitions(&request.mirror_name);
        let facts = FailoverFacts {
            source_has_answered: has_source_answered(request, listing),
            source_ends: source_ends.clone(),
            still_stopped: stopped.into_iter().map(|key| key.partition.topic).collect(),
        };

        let stopping = self
            .states
            .decide(&request.mirror_name, move |draft, mirror| {
                draft.fail_over_topics(mirror, &topics, options, command.as_ref(), &facts)
            });
        let responses = stopping.await?;

        let outcomes = responses
            .into_iter()
            .map(|response| response.map_err(CallError::from));
        Ok(names.into_iter().zip(outcomes).collect())
    }
}

/// Builds the result of each topic, which also tells whether its leader epochs will be raised.
/// `records` are the topics' state records from before the stop. `awaited` are the deleted topics
/// that consumers may be waiting for.
fn topic_results(
    request: &StopMirrorTopicsRequest,
    outcomes: Outcomes,
    records: &BTreeMap<Arc<str>, TopicValue>,
    awaited: &BTreeSet<Arc<str>>,
) -> Vec<MirrorTopicResult> {
    let mut results = Vec::new();
    for (name, outcome) in outcomes {
        // Stopping a stopped topic changes nothing, so it cannot raise the leader epochs after the
        // fact.
        let was_stopped_without_raise = records.get(&name).is_some_and(|topic| {
            topic.desired == DesiredState::Stopped && topic.leader_epochs.raise == Raise::Off
        });
        let raises = request.raise_epochs && outcome.is_ok() && !was_stopped_without_raise;
        let is_awaited = outcome.is_ok() && awaited.contains(&name);

        // A result has room for one remark, and the command fails without the first.
        let mut result = topic_result(name, outcome);
        if raises {
            result.set_remark(TopicRemark::RaisesEpochs);
        } else if is_awaited {
            result.set_remark(TopicRemark::ConsumersMayWait);
        }
        results.push(result);
    }
    results
}
