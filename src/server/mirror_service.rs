//! `MirrorService`, the state that the request handlers of truemirror's listener share, and
//! `Sources`, the trait through which they reach the running mirrors and their clusters. The
//! handlers themselves are in the sibling modules.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use truemirror_config::TopicFilter;
use truemirror_coordinator::{Handle, TopicSelector};
use truemirror_domain::failback::polls::SitePolls;
use truemirror_domain::failover::additions::Listing;
use truemirror_domain::failover::outside_positions::Signs;
use truemirror_domain::failover::waiting_consumers::WaitingConsumers;
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_domain::status::Status;
use truemirror_readiness::Report;
use truemirror_readiness::finish::{FinishReport, FinishScope};
use truemirror_wire::mirror_rpc::{
    DescribeCopiesRequest, DescribeCopiesResponse, DescribeFollowersRequest,
    DescribeReadinessRequest, EpochForecast, MirrorMember, MirrorRemovals, RemovalQuery,
};
use truemirror_wire::switch_record::SwitchResult;

use super::forecast::Forecasts;

/// What the handlers can ask of the mirrors that run in this process.
pub trait Sources: Send + Sync {
    /// Returns the mirrors' verdicts, which `status` shows, as JSON.
    fn readiness(&self, request: DescribeReadinessRequest) -> BoxFuture<'static, Vec<u8>>;

    /// Returns the topics and consumer groups of these mirrors, or of all mirrors, as JSON.
    fn applications(&self, mirrors: Vec<Arc<str>>) -> BoxFuture<'static, Vec<u8>>;

    /// Reports whether `truemirror finish` may permanently end the mirroring of the topics in
    /// `scope`; `None` if this process does not have the mirror.
    fn finish_report(
        &self,
        mirror: &str,
        scope: FinishScope,
    ) -> Option<BoxFuture<'static, FinishReport>>;

    /// Returns those of `topics` whose end offsets on the previously active cluster cannot be read
    /// now, which `truemirror finish` needs to do; `None` if this process does not have the mirror.
    fn unread_for_finish(
        &self,
        mirror: &str,
        topics: BTreeSet<Arc<str>>,
    ) -> Option<BoxFuture<'static, Vec<Arc<str>>>>;

    /// Returns the verdicts that decide whether a switch of this mirror may start.
    fn switch_report(&self, mirror: &str) -> BoxFuture<'static, Report>;

    /// True if `status` reports the source of this mirror as up, but this process does not reach
    /// all of its brokers.
    fn lacks_path_to_source(&self, mirror: &Arc<str>) -> BoxFuture<'static, bool>;

    /// Returns this process's observations of the partitions of a mirror.
    fn describe_copies(
        &self,
        request: DescribeCopiesRequest,
    ) -> BoxFuture<'static, DescribeCopiesResponse>;

    /// Returns the recent polls of the followers of a mirror's shared address.
    fn polls(&self, request: DescribeFollowersRequest) -> BoxFuture<'static, SitePolls>;

    /// Searches the destination for signs of applications that store their position outside Kafka.
    /// Takes at most a second; `None` if this process does not have the mirror.
    fn signs(&self, mirror: &str) -> Option<BoxFuture<'static, Signs>>;

    /// Returns why a stop of the mirror could not complete now, or `None` if nothing blocks it.
    fn blocked_stop(&self, mirror: &str) -> Option<String>;

    /// Returns why this process cannot forward a command for the mirror to its coordinator, or
    /// `None` if it can.
    fn blocked_command(&self, mirror: &str) -> Option<String>;

    /// Says which topics a mirror selects; `None` if this process does not have the mirror.
    fn selector(&self, mirror: &str) -> Option<TopicSelector>;

    /// Lists the topics of a mirror's source, within seconds; `None` if this process does not have
    /// the mirror.
    fn list(&self, mirror: &str) -> Option<BoxFuture<'static, Listing>>;

    /// Reads the high watermarks of these topics on the source, within seconds. Leaves out the
    /// partitions whose leader does not respond.
    fn source_ends(
        &self,
        mirror: &str,
        topics: BTreeSet<Arc<str>>,
    ) -> BoxFuture<'static, BTreeMap<Arc<str>, LogOffsets>>;

    /// Copies the configs of these topics from the source one last time before a stop, within
    /// seconds.
    fn copy_configs(&self, mirror: &str, topics: BTreeSet<Arc<str>>) -> BoxFuture<'static, ()>;

    /// Reads which groups on the source subscribe to those `topics` that it has deleted, within
    /// seconds; `None` if that is unknown.
    fn waiting_consumers(
        &self,
        mirror: &str,
        topics: Vec<Arc<str>>,
    ) -> BoxFuture<'static, Option<WaitingConsumers>>;

    /// Removes the write fences from these topics of the destination. The mirror in the opposite
    /// direction may have left them there.
    fn lift_left_fences(
        &self,
        mirror: &str,
        topics: Vec<Arc<str>>,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// Forecasts a stop that also raises the leader epochs of the destination's partitions; `None`
    /// if this process does not have the mirror.
    fn epochs(&self, mirror: &str) -> Option<BoxFuture<'static, EpochForecast>>;

    /// True if a switch of these topics sets a write fence even if the request does not ask for one.
    /// Takes at most two seconds; `None` if this process does not have the mirror.
    fn implies_fence(
        &self,
        mirror: &str,
        topics: Vec<Arc<str>>,
    ) -> Option<BoxFuture<'static, bool>>;

    /// Adds the results of checking the clusters to the result of a switch's dry run, within
    /// seconds; `None` if this process does not have the mirror.
    fn check_switch(
        &self,
        mirror: &str,
        options: SwitchOptions,
        result: SwitchResult,
    ) -> Option<BoxFuture<'static, SwitchResult>>;

    /// Like `check_switch`, but also prepares the switch. The future yields `None` while the
    /// preparation is running, and the same call then continues to wait for it.
    fn prepare_switch(
        &self,
        mirror: &str,
        preparation_id: i64,
        options: SwitchOptions,
        result: SwitchResult,
    ) -> Option<BoxFuture<'static, Option<SwitchResult>>>;

    /// Leaves only this preparation to the switch that is about to begin. True if it is valid.
    fn confirm_preparation(&self, mirror: &str, preparation_id: Option<i64>) -> bool;

    /// Handles a repeated switch command whose topics have already moved. It syncs the offsets of
    /// the consumer groups that are moving only now, within seconds, and returns the warnings.
    /// `None` if this process does not have the mirror.
    fn repeat_switch(
        &self,
        mirror: &str,
        options: SwitchOptions,
    ) -> Option<BoxFuture<'static, Vec<String>>>;

    /// Previews the records that a command would remove; `None` if this process does not have the
    /// mirror.
    fn removals(&self, query: RemovalQuery) -> Option<BoxFuture<'static, MirrorRemovals>>;
}

/// A mirror in the configuration of this process.
#[derive(Clone, Debug)]
pub struct ConfiguredMirror {
    /// Its name.
    pub name: Arc<str>,
    /// Which topics it mirrors.
    pub filter: TopicFilter,
    /// Its source, as configured.
    pub source_bootstrap: Arc<str>,
}

/// Returns the mirrors that are currently in this process's configuration file.
pub type MirrorsSource = Arc<dyn Fn() -> Vec<ConfiguredMirror> + Send + Sync>;

/// Returns the status of this process.
pub type StatusSource = Arc<dyn Fn() -> Status + Send + Sync>;

/// Returns all truemirror processes that write to this destination, including this one.
pub type MembersSource = Arc<dyn Fn() -> Vec<MirrorMember> + Send + Sync>;

/// Handles the mirror requests in this process. Cheap to clone.
#[derive(Clone)]
pub struct MirrorService {
    pub(super) states: Handle,
    pub(super) mirrors: MirrorsSource,
    pub(super) status: StatusSource,
    pub(super) members: MembersSource,
    /// The name of this truemirror process.
    pub(super) sidecar: Arc<str>,
    pub(super) group_id: Option<Arc<str>>,
    pub(super) forecasts: Forecasts,
    pub(super) sources: Option<Arc<dyn Sources>>,
}

impl fmt::Debug for MirrorService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MirrorService")
            .field("sidecar", &self.sidecar)
            .finish_non_exhaustive()
    }
}

impl MirrorService {
    /// Makes the service from the parts of this process.
    pub fn new(
        states: Handle,
        mirrors: MirrorsSource,
        status: StatusSource,
        members: MembersSource,
        sidecar: Arc<str>,
        forecasts: Forecasts,
    ) -> Self {
        Self {
            states,
            mirrors,
            status,
            members,
            sidecar,
            forecasts,
            group_id: None,
            sources: None,
        }
    }

    /// Gives the handlers access to the running mirrors, for example to list the source before a
    /// stop, or to preview removals.
    pub fn with_sources(self, sources: Arc<dyn Sources>) -> Self {
        Self {
            sources: Some(sources),
            ..self
        }
    }

    /// Sets the ID of the Kafka group in which the truemirror processes share their work.
    /// DescribeClusterMirrors reports it.
    pub fn in_group(self, group_id: &str) -> Self {
        let group_id = Some(group_id.into());
        Self { group_id, ..self }
    }

    /// Returns the mirror's topic selector; `None` if the mirror is not in this process's
    /// configuration file.
    pub(super) fn selector(&self, mirror: &str) -> Option<TopicSelector> {
        let configured = self.configured(mirror)?;
        let running = self
            .sources
            .as_ref()
            .and_then(|sources| sources.selector(mirror));
        Some(running.unwrap_or_else(|| TopicSelector::new(mirror, &configured.filter)))
    }

    pub(super) fn configured(&self, mirror: &str) -> Option<ConfiguredMirror> {
        let mut mirrors = (self.mirrors)().into_iter();
        mirrors.find(|configured| *configured.name == *mirror)
    }
}
