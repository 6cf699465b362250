//! `MirrorService`, the state that the request handlers of truemirror's listener share, and what
//! they can reach through it: the running mirrors, and the rest of the process. The handlers
//! themselves are in the sibling modules.

use std::sync::Arc;

use futures::future::BoxFuture;
use truemirror_config::TopicFilter;
use truemirror_coordinator::{Handle, TopicSelector};
use truemirror_domain::failback::polls::SitePolls;
use truemirror_domain::status::{MirrorStatus, Status};
use truemirror_failover::forecast::Forecaster;
use truemirror_failover::listing::Lister;
use truemirror_failover::removals::Previews;
use truemirror_failover::switch::Switcher;
use truemirror_readiness::{Inspector, Report};
use truemirror_sync::configs::ConfigSync;
use truemirror_wire::mirror_rpc::{
    DescribeCopiesRequest, DescribeCopiesResponse, DescribeFollowersRequest,
    DescribeReadinessRequest, MirrorMember,
};

/// What the handlers can ask of this process as a whole.
pub trait Process: Send + Sync {
    /// Returns the mirrors that are currently in the configuration file.
    fn configured_mirrors(&self) -> Vec<ConfiguredMirror>;

    /// `None` if the mirror is not in the configuration file.
    fn running_mirror(&self, mirror: &str) -> Option<Arc<RunningMirror>>;

    /// Returns all truemirror processes that write to this destination, including this one.
    fn members(&self) -> Vec<MirrorMember>;

    /// Returns the mirrors' verdicts, which `status` shows.
    fn report(&self, request: DescribeReadinessRequest) -> BoxFuture<'static, Report>;

    /// Returns the topics and consumer groups of these mirrors, or of all mirrors, as JSON.
    fn applications(&self, mirrors: Vec<Arc<str>>) -> BoxFuture<'static, Vec<u8>>;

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

    /// Returns why a stop of the mirror could not complete now, or `None` if nothing blocks it.
    fn blocked_stop(&self, mirror: &str) -> Option<String>;

    /// Returns why this process cannot forward a command for the mirror to its coordinator, or
    /// `None` if it can.
    fn blocked_command(&self, mirror: &str) -> Option<String>;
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

/// The parts of a mirror that do the work of the handlers.
pub struct RunningMirror {
    pub forecaster: Forecaster,
    pub lister: Lister,
    pub configs: ConfigSync,
    pub previews: Previews,
    pub switcher: Switcher,
    pub inspector: Arc<Inspector>,
    /// The mirror has no topic prefix, so a running client can follow a move.
    pub keeps_names: bool,
}

/// Handles the mirror requests in this process. Cheap to clone.
#[derive(Clone)]
pub struct MirrorService {
    pub states: Handle,
    pub process: Arc<dyn Process>,
    /// Returns the status of this process.
    pub status: Arc<dyn Fn() -> Status + Send + Sync>,
    /// The name of this truemirror process.
    pub sidecar: Arc<str>,
    /// The ID of the Kafka group in which the truemirror processes share their work.
    pub group_id: Arc<str>,
}

impl MirrorService {
    /// `None` if the mirror is not in this process's configuration file.
    pub(super) fn running(&self, mirror: &str) -> Option<Arc<RunningMirror>> {
        self.process.running_mirror(mirror)
    }

    /// The status of the mirror in this process. `None` if it does not run here.
    pub(super) fn mirror_status(&self, mirror: &str) -> Option<MirrorStatus> {
        let mut mirrors = (self.status)().mirrors.into_iter();
        mirrors.find(|status| status.name == mirror)
    }

    pub(super) fn selector(&self, mirror: &str) -> Option<TopicSelector> {
        Some(self.running(mirror)?.lister.selector.clone())
    }

    pub(super) fn configured(&self, mirror: &str) -> Option<ConfiguredMirror> {
        let mut mirrors = self.process.configured_mirrors().into_iter();
        mirrors.find(|configured| *configured.name == *mirror)
    }
}
