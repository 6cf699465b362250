//! Gathers the facts that decide in which direction a pair replicates each topic: the state topics
//! on both clusters, and the lists of their topics (`Listings`). It passes this snapshot to the
//! failback planner, and the `turns` module writes the resulting changes.

mod last_plan;
mod site_records;

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use truemirror_config::{Config, Mirror, OnUnselected};
use truemirror_domain::failback::pair_words::Names;
use truemirror_domain::failback::paired_acls::PairedAcls;
use truemirror_domain::failback::planner::{Plan, WaitCause, plan};
use truemirror_domain::failback::snapshot::{
    Direction, HeldConfigs, Link, Snapshot, StateTopic, TopicFacts,
};
use truemirror_domain::shard::Command;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::commands::{PromotionCause, Scope};
use truemirror_domain::state_topic::failover::FailoverNote;
use truemirror_domain::state_topic::failover_point::{FailoverPoint, OldCluster};
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::name::candidates;
use truemirror_domain::state_topic::notes::{NoteKind, kinds};
use truemirror_domain::state_topic::short_id::ShortId;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::switch::SwitchStep;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::status::PairStatus;
use truemirror_domain::topics::read_only::is_probe;
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::state_topic::listed_name;
use truemirror_kafka::cluster::{Cluster, Metadata, Topics};
use truemirror_kafka::membership::described::{DescribedMember, describe_members};
use truemirror_wire::mirror_rpc::is_for_all;

use self::last_plan::{LastPlan, Versions};
use self::site_records::SiteRecords;
use super::listings::{Listing, Listings, read_held_configs};
use super::model::ReadModel;
use super::pair_records::PairRecords;
use super::selector::TopicSelector;
use super::upstream::Upstream;

/// The timeout for a request to either cluster. It is short because an operator's command may be
/// waiting.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The pause between two attempts to read the state topic of the source.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A mirror that has a pair, with all that it needs to take a snapshot of both sites.
#[derive(Debug)]
pub struct Pairing {
    pub names: Names,
    /// False if a cluster is identified by its address, which can differ between the sites.
    pub are_clusters_named: bool,
    selector: TopicSelector,
    on_unselected: OnUnselected,
    /// The state topic of the destination.
    here: ReadModel,
    /// The state topic of the source.
    upstream: Upstream,
    source: Cluster,
    destination: Cluster,
    /// The source has confirmed that it has no state topic.
    lacks_state_topic: AtomicBool,
    /// The cluster that clients use at the first start, if the configuration names it.
    first_active: Direction,
    /// The topics of both clusters, as this process last listed them.
    listings: Mutex<Arc<Listings>>,
    /// The destination topics that this process has seen with their config overrides. From then on
    /// it reapplies the overrides if they change, so an operator cannot make such a topic writable
    /// manually.
    held: Mutex<BTreeSet<Arc<str>>>,
    last_plan: LastPlan,
    /// Allows one call of `Handle::take_turns` at a time. That call first records the mirror's
    /// intent to start on a topic, and withdraws it if the start is not due. The mirror's periodic
    /// call must not withdraw what a running operator command has recorded.
    pub(super) turn_permit: Semaphore,
}

impl Pairing {
    /// `None` if the mirror has no pair. `here` is the state topic of the destination, and
    /// `upstream` that of the source.
    pub fn of(
        config: &Config,
        mirror: &Mirror,
        clusters: BySide<&Cluster>,
        here: &ReadModel,
        upstream: &Upstream,
    ) -> Option<Self> {
        let BySide {
            source: source_name,
            destination: destination_name,
        } = config.cluster_names(mirror);
        let first_active = match &config.first_active {
            Some(name) if *name == source_name => Direction::Source,
            Some(_) => Direction::Destination,
            None => Direction::Open,
        };

        Some(Self {
            names: Names {
                mirror: mirror.name.as_str().into(),
                pair: mirror.pair.as_deref()?.into(),
                state_topic: config.state.topic.as_str().into(),
                source: source_name,
                destination: destination_name,
                is_one_file: config.other_site.is_some(),
            },
            are_clusters_named: config.names_both_clusters(mirror),
            selector: TopicSelector::new(&mirror.name, &mirror.topics.filter).with_states(here),
            on_unselected: mirror.topics.on_unselected,
            here: here.clone(),
            upstream: upstream.clone(),
            source: clusters.source.clone(),
            destination: clusters.destination.clone(),
            lacks_state_topic: AtomicBool::new(false),
            first_active,
            listings: Mutex::default(),
            held: Mutex::default(),
            last_plan: LastPlan::default(),
            turn_permit: Semaphore::new(1),
        })
    }

    /// The same pair as the opposite mirror sees it.
    pub fn reversed(&self) -> Self {
        let upstream = Upstream::default();
        upstream.set(&self.here);

        Self {
            names: self.names.reversed(),
            are_clusters_named: self.are_clusters_named,
            selector: self.selector.clone(),
            on_unselected: self.on_unselected,
            here: self.records().there.cloned().unwrap_or_default(),
            upstream,
            source: self.destination.clone(),
            destination: self.source.clone(),
            lacks_state_topic: AtomicBool::new(false),
            first_active: self.first_active.reversed(),
            listings: Mutex::default(),
            held: Mutex::default(),
            last_plan: LastPlan::default(),
            turn_permit: Semaphore::new(1),
        }
    }

    /// The state topic of the destination.
    pub fn states(&self) -> &ReadModel {
        &self.here
    }

    /// Builds listings from the given metadata alone, without further requests.
    pub fn list_names(
        &self,
        source: Option<&Metadata>,
        destination: Option<&Metadata>,
    ) -> Listings {
        Listings::of(source, destination, &self.selector)
    }

    /// Reads what a plan needs in addition to the state topics. An argument is `None` if that
    /// cluster is unreachable.
    #[truemirror_host::boxed]
    pub async fn list(
        &self,
        source: Option<&Metadata>,
        destination: Option<&Metadata>,
    ) -> Listings {
        let mut listings = self.list_names(source, destination);
        let Some(destination) = destination else {
            return listings;
        };
        listings.released = self.find_released(destination).await;
        let Some(source) = source else {
            return listings;
        };

        // Read end offsets only for the topics whose direction depends on which of their logs have
        // records.
        let mut undirected = self.plan_by(&listings).topics;
        undirected.retain(|_, topic| topic.needs_logs);
        let undirected: Vec<Arc<str>> = undirected.into_keys().collect();

        if let Some(listing) = &mut listings.source {
            listing
                .read_ends(&self.source, source, &undirected, TIMEOUT)
                .await;
        }
        if let Some(listing) = &mut listings.destination {
            listing
                .read_ends(&self.destination, destination, &undirected, TIMEOUT)
                .await;
        }
        listings
    }

    /// Reads the configs of the destination topics that this process has not yet seen with their
    /// overrides. Returns those whose overrides were removed.
    async fn find_released(&self, destination: &Metadata) -> BTreeSet<Arc<str>> {
        let mirror = &self.names.mirror;
        let recorded = self.here.pick_topics(mirror, |_| Some(()));
        self.keep_held(|name| recorded.contains_key(name));

        let mut unseen = BTreeMap::new();
        for name in recorded.into_keys() {
            if !self.held.lock().contains(&name)
                && let Some(record) = self.here.held_copy(mirror, &name)
            {
                unseen.insert(name, record);
            }
        }

        let described = read_held_configs(&self.destination, destination, unseen, TIMEOUT).await;
        let mut released = BTreeSet::new();
        for (name, configs) in described {
            match configs {
                HeldConfigs::Untouched => self.set_held(name),
                HeldConfigs::Removed => {
                    released.insert(name);
                }
                HeldConfigs::Unknown => {}
            }
        }
        released
    }

    /// Remembers that this process has seen a topic with its config overrides.
    pub fn set_held(&self, topic: Arc<str>) {
        let is_new = self.held.lock().insert(topic);
        if is_new {
            self.last_plan.discard();
        }
    }

    /// Forgets that this process has seen the overrides of the other topics.
    fn keep_held(&self, is_kept: impl Fn(&Arc<str>) -> bool) {
        let forgotten = self
            .held
            .lock()
            .extract_if(.., |name| !is_kept(name))
            .count();
        if forgotten > 0 {
            self.last_plan.discard();
        }
    }

    /// True until this process has confirmed that no operator made the topic writable manually.
    /// Until then it must not apply the config overrides again, since their absence is the only
    /// evidence of that.
    pub fn may_be_released(&self, topic: &Arc<str>) -> bool {
        !self.held.lock().contains(topic)
            && self.here.held_copy(&self.names.mirror, topic).is_some()
    }

    /// Stores the latest listings for [`Self::plan`].
    pub fn set_listings(&self, listings: Listings) {
        // While this process cannot reach the destination, an operator may remove the overrides. So
        // all topics must be checked again afterwards.
        if listings.destination.is_none() {
            self.keep_held(|_| false);
        }
        *self.listings.lock() = Arc::new(listings);
    }

    pub(super) fn last_listings(&self) -> Arc<Listings> {
        Arc::clone(&self.listings.lock())
    }

    /// The plan, based on the current content of both state topics and the latest listings.
    pub fn plan(&self) -> Plan {
        self.plan_by(&self.last_listings())
    }

    /// Like `plan`, with these listings instead of the latest ones.
    pub fn plan_by(&self, listings: &Listings) -> Plan {
        let versions = Versions {
            states: BySide {
                source: self.upstream.version(),
                destination: Some(self.here.version()),
            },
            link: self.link(),
        };
        let make = || plan(&self.snapshot_with(listings, []));
        self.last_plan.or_make(versions, listings, make)
    }

    /// Builds the command for a switch or failover that moves clients to the destination. Given the
    /// `destination`'s metadata, it can also cover topics that no mirror has copied there.
    pub fn command(&self, cause: PromotionCause, destination: Option<&Metadata>) -> Command {
        let listings = self.list_names(None, destination);
        let snapshot = self.snapshot_with(&listings, []);
        let now_ms = truemirror_host::wall_clock_ms();
        Command {
            cause,
            now_ms,
            is_for_all: false,
            generation: snapshot.next_generation(now_ms),
            snapshot,
        }
    }

    /// The facts for [`Self::plan`].
    pub fn snapshot(&self) -> Snapshot {
        self.snapshot_with(&self.last_listings(), [])
    }

    /// The facts about the recorded topics, the selected topics, and the topics in `more`.
    pub(super) fn snapshot_with<'n>(
        &self,
        listings: &Listings,
        more: impl IntoIterator<Item = &'n Arc<str>>,
    ) -> Snapshot {
        let Names { mirror, pair, .. } = &self.names;
        let link = self.link();
        let unread = ReadModel::default();
        let there = match link {
            Link::Unreadable => &unread,
            _ => self.upstream.model().unwrap_or(&unread),
        };
        let mut ours = SiteRecords::of(&self.here, mirror);
        let mut theirs = SiteRecords::of(there, pair);

        let mut names: BTreeSet<Arc<str>> = more.into_iter().cloned().collect();
        names.extend(listings.selected.iter().chain(ours.names()).cloned());
        if link != Link::OtherCluster {
            names.extend(theirs.names().cloned());
        }

        let finished = self.here.finished(mirror);
        if finished.is_whole_mirror {
            names.clear();
        }
        names.extend(finished.topics.keys().cloned());

        // Lazy, because this compiles the other site's patterns and few snapshots need them.
        let their_filter = LazyCell::new(|| self.records().recorded_filter(pair));
        let is_deselected = |name: &Arc<str>| {
            self.on_unselected == OnUnselected::Keep
                && !listings.selected.contains(name)
                && !self.selector.filter().matches(name)
                && their_filter
                    .as_ref()
                    .is_some_and(|filter| !filter.matches(name))
        };

        let chosen = self.here.noted_topics(NoteKind::Chosen, mirror);
        let with_permit = self.here.noted_topics(NoteKind::RepairAllowed, mirror);
        let mut topics = BTreeMap::new();
        for name in names {
            let held_configs = if !self.may_be_released(&name) {
                HeldConfigs::Untouched
            } else if listings.released.contains(&name) {
                HeldConfigs::Removed
            } else {
                HeldConfigs::Unknown
            };
            let facts = TopicFacts {
                source: theirs.take_site(&name, listings.source.as_ref()),
                destination: ours.take_site(&name, listings.destination.as_ref()),
                is_selected: listings.selected.contains(&name),
                held_configs,
                is_chosen: chosen.contains(&name),
                has_permit: with_permit.contains(&name),
                finished_on: finished.topics.get(&name).copied(),
                is_deselected: is_deselected(&name),
            };
            topics.insert(name, facts);
        }

        let is_switching_all = self.here.switch(mirror).is_some_and(|switch| {
            switch.step < SwitchStep::Stop && is_for_all(&switch.options.patterns)
        });
        Snapshot {
            link,
            topics,
            source_commands: theirs.commands.remove(&Scope::NewTopics),
            destination_commands: ours.commands.remove(&Scope::NewTopics),
            first_active: self.first_active,
            is_switching_all,
            state_topics: BySide {
                source: self
                    .compare_state_topic(ours.other_state_topic(), listings.source.as_ref()),
                destination: self
                    .compare_state_topic(theirs.other_state_topic(), listings.destination.as_ref()),
            },
        }
    }

    /// Tells whether a cluster's state topic was deleted or recreated. Compares its ID in `listing`
    /// with `noted`, the ID that the other site has stored for it.
    fn compare_state_topic(&self, noted: Option<ShortId>, listing: Option<&Listing>) -> StateTopic {
        let Some((noted, listing)) = noted.zip(listing) else {
            return StateTopic::Unknown;
        };

        // The states of a topic that still exists have moved to its successor, and are not lost.
        let ids = self.state_topic_ids(listing);
        if ids.iter().any(|id| id.is_zero()) {
            StateTopic::Unknown
        } else if ids.into_iter().any(|id| ShortId::from(id) == noted) {
            StateTopic::Same
        } else {
            StateTopic::Replaced
        }
    }

    /// The IDs of a cluster's state topics. That of the successor comes last.
    fn state_topic_ids(&self, listing: &Listing) -> Vec<TopicId> {
        let names = candidates(&self.names.state_topic).into_iter();
        names.filter_map(|name| listing.log(name).id()).collect()
    }

    /// The id of the source's state topic in the last listing, if the source has topic ids.
    pub fn source_state_topic(&self) -> Option<ShortId> {
        let listings = self.last_listings();
        let id = self.state_topic_ids(listings.source.as_ref()?).pop()?;
        (!id.is_zero()).then(|| id.into())
    }

    /// Whether the source's state topic is readable, and what it says about the opposite mirror.
    pub fn link(&self) -> Link {
        match self.upstream.model() {
            // The source cluster was rebuilt with a new cluster ID, and our in-memory copy still
            // has the old cluster's state topic.
            _ if self.source.is_replaced() => Link::Unreadable,
            Some(there) if there.is_loaded() => {
                let id = self.destination.cluster_id();
                let pair = there.mirror(&self.names.pair);
                Link::of(&self.names.mirror, id.as_deref(), pair.as_ref())
            }
            None if self.lacks_state_topic.load(Ordering::Relaxed) => Link::NeverRan,
            Some(_) | None => Link::Unreadable,
        }
    }

    pub fn records(&self) -> PairRecords<'_> {
        PairRecords::new(&self.names, self.link(), &self.here, self.upstream.model())
    }

    /// Why the mirror does not copy these topics, and the remedy.
    pub fn reason(&self, cause: WaitCause, topics: &[Arc<str>]) -> String {
        self.names
            .reason(cause, |mirror| self.records().start_step(mirror, topics))
    }

    pub fn selects(&self, topic: &str) -> bool {
        self.selector.selects_name(topic)
    }

    /// Returns, for each topic, the ID of the write fence (ACLs that deny writes) that the opposite
    /// mirror has left on our destination in a switch.
    pub fn their_fences(&self) -> BTreeMap<Arc<str>, i64> {
        let there = self.records().there;
        there
            .map(|there| {
                there.pick_all_topics(&self.names.pair, |record| record.write_fences.at_source)
            })
            .unwrap_or_default()
    }

    /// The facts that decide which ACLs this mirror of a pair copies; `None` if they are unknown.
    /// They are also available while the opposite mirror has never run or has another source, so
    /// that the active cluster's ACLs are still copied then.
    pub fn acls(&self) -> Option<PairedAcls> {
        let mut theirs = match self.link() {
            Link::Mutual => self.upstream.model()?.copied_acls(&self.names.pair),
            Link::NeverRan | Link::OtherCluster => BTreeSet::new(),
            Link::NotMutual | Link::Unreadable => return None,
        };
        theirs.retain(|rule| !is_probe(rule));
        Some(PairedAcls::new(&self.plan(), theirs))
    }

    /// True if this mirror copies the quotas and the configs of groups.
    pub fn copies_cluster_settings(&self) -> bool {
        let plan = self.plan();
        plan.link != Link::Mutual || plan.cluster_settings() == Direction::Source
    }

    pub fn status(&self) -> PairStatus {
        self.names.status(&self.plan())
    }

    fn their_failover(&self, topic: &Arc<str>) -> Option<FailoverPoint> {
        let there = self.upstream.model()?;
        there.note_value::<kinds::FailoverTime>(&self.names.pair, topic)
    }

    fn their_stop(&self, topic: &Arc<str>) -> Option<FailoverNote> {
        let there = self.upstream.model()?;
        there.note_value::<kinds::Stop>(&self.names.pair, topic)
    }

    /// True while the opposite mirror's failover may still find our destination up, although that
    /// was unreachable when the failover began. What it approves is not final until then.
    pub fn is_failover_undecided(&self, topic: &Arc<str>) -> bool {
        self.their_stop(topic)
            .is_some_and(|stop| stop.result.is_none() && !stop.source_has_answered)
    }

    /// The time of the opposite mirror's last failover of a topic. A failover approves the removal
    /// of unmirrored records, except those with a later timestamp. If no broker has reported the
    /// time, that of the host's clock is used. That is safe even if the clock is wrong, because the
    /// time can only narrow the approval.
    pub fn failover_time_ms(&self, topic: &Arc<str>) -> Option<i64> {
        let there = self.upstream.model()?;
        let pair = &self.names.pair;
        if let Some(time_ms) = self.their_failover(topic).and_then(|point| point.time_ms) {
            return Some(time_ms);
        }

        let commands = there
            .commands(pair)
            .remove(&Scope::Topic(Arc::clone(topic)));
        let of_command = commands.and_then(|commands| Some(commands.own?.time_ms));
        of_command.or_else(|| Some(there.topic(pair, topic)?.source_watch?.began_ms))
    }

    /// A failover approves the removal of the unmirrored records that the old cluster, now our
    /// destination, had when the command began or, if it was unreachable, when it came back. So
    /// this lowers its current `log_ends` to any lower end offsets that were seen earlier, by the
    /// other site or by the process that mirrors the partition.
    pub fn covered_by_failover(&self, topic: &Arc<str>, mut log_ends: LogOffsets) -> LogOffsets {
        let stop = self.their_stop(topic);
        OldCluster::of(self.their_failover(topic).as_ref(), stop.as_ref()).narrow(&mut log_ends);

        // If the two mirrors do not name each other as their pair, this one begins only when an
        // operator starts it. That moment then counts as the return of the cluster, so the late
        // writes that the other site saw before are ignored.
        let PairRecords { link, there, .. } = self.records();
        let their_record = there
            .filter(|_| link == Link::Mutual)
            .and_then(|there| there.topic(&self.names.pair, topic));
        let watch = their_record.and_then(|record| record.source_watch);
        if let Some(watch) = watch.filter(|watch| log_ends.topic.may_be(watch.topic_id)) {
            let written = (0..)
                .zip(watch.partitions)
                .filter(|(_, watched)| watched.records > 0);
            log_ends.lower_to(written.map(|(index, watched)| (index, watched.first_offset)));
        }

        let found_equal = |index: &i32| {
            let key = MirrorPartition::new(&self.names.mirror, topic, *index);
            let value = self.here.partition(&key)?;
            let is_of_this_turn = value.state != PartitionState::Stopped && value.adopted_end >= 0;
            is_of_this_turn.then_some((*index, value.adopted_end))
        };
        let equal_ends: Vec<_> = log_ends.offsets.keys().filter_map(found_equal).collect();
        log_ends.lower_to(equal_ends);
        log_ends
    }

    /// The destination's current topics; `None` if the request fails or times out.
    pub async fn list_destination(&self) -> Option<Arc<Metadata>> {
        timeout(TIMEOUT, self.destination.refresh(Topics::All))
            .await
            .ok()?
            .ok()
    }

    /// True if the source confirms that the `group` of truemirror's processes has no member there.
    pub async fn has_no_process_there(&self, group: &Arc<str>) -> bool {
        let members = self.processes_there(group).await;
        members.is_some_and(|members| members.is_empty())
    }

    pub(super) async fn processes_there(&self, group: &Arc<str>) -> Option<Vec<DescribedMember>> {
        let members = timeout(TIMEOUT, describe_members(&self.source, group)).await;
        members.ok().flatten()
    }

    /// Those of `topics` that exist on the source now; `None` if the request fails or times out.
    pub async fn existing_at_source(&self, topics: Vec<Arc<str>>) -> Option<BTreeSet<Arc<str>>> {
        let listing = self.source.refresh(Topics::Named(topics.clone()));
        let metadata = timeout(TIMEOUT, listing).await.ok()?.ok()?;

        let exists = |name: &Arc<str>| {
            metadata
                .topics
                .get(name)
                .is_some_and(|topic| topic.error.is_none())
        };
        Some(topics.into_iter().filter(exists).collect())
    }

    /// Those of `topics` that the opposite mirror neither replicates nor is about to start on;
    /// `None` if its state topic cannot be read.
    pub async fn free_topics(&self, mut topics: Vec<Arc<str>>) -> Option<Vec<Arc<str>>> {
        let is_read = self.read_to_end_with_retries().await;
        let plan = plan(&self.snapshot_with(&self.last_listings(), &topics));
        topics.retain(|topic| {
            plan.topics
                .get(topic)
                .is_some_and(|planned| planned.next_turn.is_some())
        });
        is_read.then_some(topics)
    }

    /// Finds out whether the source has a state topic. A `listing` of all topics omits those that
    /// truemirror may not describe, so only a request by name proves that it is absent.
    pub async fn look_for_state_topic(&self, listing: &Metadata) {
        let name = listed_name(&listing.topics, &self.names.state_topic);
        let is_absent = if listing.topics.contains_key(name) {
            Some(false)
        } else {
            self.ask_if_state_topic_is_absent().await
        };
        if let Some(is_absent) = is_absent {
            self.lacks_state_topic.store(is_absent, Ordering::Relaxed);
        }
    }

    /// Asks the source by topic name whether it lacks a state topic; `None` if the request fails.
    async fn ask_if_state_topic_is_absent(&self) -> Option<bool> {
        let name = self.source_state_topic_name().await?;
        let request = self.source.refresh(Topics::Named(vec![Arc::clone(&name)]));
        let metadata = timeout(TIMEOUT, request).await.ok()?.ok()?;
        Some(metadata.id_of(&name).is_none())
    }

    /// The topic that has the source's states, if it has any; `None` if the request fails.
    pub async fn source_state_topic_name(&self) -> Option<Arc<str>> {
        let names = self.source.state_topic(&self.names.state_topic);
        Some(timeout(TIMEOUT, names).await.ok()?.ok()?.to_read)
    }

    /// Waits until [`Self::plan`] reflects everything that is in the source's state topic now.
    /// False if that cannot be confirmed in time.
    #[truemirror_host::boxed]
    pub async fn read_to_end(&self) -> bool {
        if self.upstream.model().is_none() {
            return self.ask_if_state_topic_is_absent().await == Some(true)
                && self.link() == Link::NeverRan;
        }
        self.upstream.read_to_end(&self.source, TIMEOUT).await
    }

    /// Like `read_to_end`, but retries until the timeout. An operator's command needs this, because
    /// it can come before this process has noticed that the source is reachable again.
    #[truemirror_host::boxed]
    pub async fn read_to_end_with_retries(&self) -> bool {
        let reading = async {
            while !self.read_to_end().await {
                sleep(RETRY_PAUSE).await;
            }
        };
        timeout(TIMEOUT, reading).await.is_ok()
    }
}

/// The mirrors of a process that have a pair. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Pairings(Arc<Mutex<BTreeMap<Arc<str>, Arc<Pairing>>>>);

impl Pairings {
    pub(super) fn all(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Arc<Pairing>>> {
        self.0.lock()
    }
}
