//! The parts of this process that the mirror calls need. Must not handle a call.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use truemirror_config::TopicFilter;
use truemirror_coordinator::{Handle, TopicSelector};
use truemirror_domain::failover::additions::Listing;
use truemirror_domain::failover::outside_positions::Signs;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_domain::status::Status;
use truemirror_readiness::Report;
use truemirror_readiness::finish::{FinishReport, FinishScope};
use truemirror_wire::mirror_rpc::{
    DescribeCopiesRequest, DescribeCopiesResponse, DescribeReadinessRequest, EpochForecast,
    MirrorMember, MirrorRemovals, RemovalQuery,
};
use truemirror_wire::switch_record::SwitchResult;

use super::forecast::Forecasts;

/// The sources of this process's mirrors.
pub trait Sources: Send + Sync {
    /// The verdicts on readiness, as JSON.
    fn readiness(&self, request: DescribeReadinessRequest) -> BoxFuture<'static, Vec<u8>>;

    /// The topics and groups of these mirrors, or of all mirrors, as JSON.
    fn applications(&self, mirrors: Vec<Arc<str>>) -> BoxFuture<'static, Vec<u8>>;

    /// The verdict on a finish; `None` if this process does not have the mirror.
    fn finish_report(
        &self,
        mirror: &str,
        scope: FinishScope,
    ) -> Option<BoxFuture<'static, FinishReport>>;

    /// Those of `topics` whose end offsets on the old cluster `finish` cannot read now; `None` if
    /// this process does not have the mirror.
    fn unread_for_finish(
        &self,
        mirror: &str,
        topics: BTreeSet<Arc<str>>,
    ) -> Option<BoxFuture<'static, Vec<Arc<str>>>>;

    /// The verdicts for a switch of this mirror.
    fn switch_report(&self, mirror: &str) -> BoxFuture<'static, Report>;

    /// The observations of the owners of a mirror's partitions.
    fn describe_copies(
        &self,
        request: DescribeCopiesRequest,
    ) -> BoxFuture<'static, DescribeCopiesResponse>;

    /// Looks at the destination for signs of positions outside Kafka, within a second; `None` if
    /// this process does not have the mirror.
    fn signs(&self, mirror: &str) -> Option<BoxFuture<'static, Signs>>;

    /// Why a stop of the mirror could not end now.
    fn blocked_stop(&self, mirror: &str) -> Option<String>;

    /// Why this process cannot forward a command for the mirror.
    fn blocked_command(&self, mirror: &str) -> Option<String>;

    /// Says which topics a mirror selects; `None` if this process does not have the mirror.
    fn selector(&self, mirror: &str) -> Option<TopicSelector>;

    /// Lists the source of a mirror, within seconds; `None` if this process does not have the
    /// mirror.
    fn list(&self, mirror: &str) -> Option<BoxFuture<'static, Listing>>;

    /// Copies the configs of these topics a last time, within seconds.
    fn copy_configs(&self, mirror: &str, topics: BTreeSet<Arc<str>>) -> BoxFuture<'static, ()>;

    /// Removes the write fences that the pair of a mirror may have left on these topics of the
    /// destination.
    fn lift_left_fences(
        &self,
        mirror: &str,
        topics: Vec<Arc<str>>,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// Forecasts a stop that raises the leader epochs; `None` if this process does not have the
    /// mirror.
    fn epochs(&self, mirror: &str) -> Option<BoxFuture<'static, EpochForecast>>;

    /// Completes the result of a switch's dry run, within seconds; `None` if this process does not
    /// have the mirror.
    fn check_switch(
        &self,
        mirror: &str,
        options: SwitchOptions,
        result: SwitchResult,
    ) -> Option<BoxFuture<'static, SwitchResult>>;

    /// Copies the offsets of groups that follow their moved topics, within seconds, and returns the
    /// warnings; `None` if this process does not have the mirror.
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

/// The mirrors that this process's file has now.
pub type MirrorsSource = Arc<dyn Fn() -> Vec<ConfiguredMirror> + Send + Sync>;

/// The status of this process.
pub type StatusSource = Arc<dyn Fn() -> Status + Send + Sync>;

/// The other processes of the destination, and this one.
pub type MembersSource = Arc<dyn Fn() -> Vec<MirrorMember> + Send + Sync>;

/// Handles the mirror calls in this process. Cheap to clone.
#[derive(Clone)]
pub struct MirrorService {
    pub(super) states: Handle,
    pub(super) mirrors: MirrorsSource,
    pub(super) status: StatusSource,
    pub(super) members: MembersSource,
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

    /// Lets a stop list the source of its mirror first, and a describe preview removals.
    pub fn with_sources(self, sources: Arc<dyn Sources>) -> Self {
        Self {
            sources: Some(sources),
            ..self
        }
    }

    /// Lets a describe name the group of this process.
    pub fn in_group(self, group_id: &str) -> Self {
        let group_id = Some(group_id.into());
        Self { group_id, ..self }
    }

    /// `None` if the file of this process does not have the mirror.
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
