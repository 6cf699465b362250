//! Keeps the released Rust API working: the listener that serves the mirror requests of KIP-1279 to
//! operators and other truemirror processes. These wrappers take the released filter and TLS types,
//! and delegate to the current (`plain`) implementation.

use std::sync::Arc;

use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use truemirror_coordinator::Handle;
use truemirror_metrics::Metrics;
use truemirror_security::{Users, Watched};
use truemirror_server::{
    self as plain, Forecasts, ListenerOptions, MembersSource, Service, StatusSource,
};
use truemirror_wire::mirror_rpc as rpc;

use super::config::filters::NameFilter;
use super::security::TlsServer;

/// How the listener is secured; by default not at all.
#[derive(Clone, Debug, Default)]
pub struct ListenerSecurity {
    /// TLS for every connection.
    pub tls: Option<TlsServer>,
    /// The users who may authenticate, with their roles.
    pub users: Option<Arc<Watched<Users>>>,
}

/// Serves the requests of `service` on `listener`, until `stop` is cancelled.
pub async fn serve<S: Service>(
    listener: TcpListener,
    service: S,
    metrics: Metrics,
    options: ListenerOptions,
    security: ListenerSecurity,
    stop: CancellationToken,
) {
    let security = plain::ListenerSecurity {
        tls: security.tls.map(|tls| tls.0),
        users: security.users,
    };
    plain::serve(listener, service, metrics, options, security, stop).await;
}

/// A mirror in the configuration of this process.
#[derive(Clone, Debug)]
pub struct ConfiguredMirror {
    /// Its name.
    pub name: Arc<str>,
    /// Which topics it mirrors.
    pub filter: NameFilter,
    /// Its source, as configured.
    pub source_bootstrap: Arc<str>,
}

impl From<ConfiguredMirror> for plain::ConfiguredMirror {
    fn from(mirror: ConfiguredMirror) -> Self {
        Self {
            name: mirror.name,
            filter: mirror.filter.into(),
            source_bootstrap: mirror.source_bootstrap,
        }
    }
}

/// Returns the mirrors that are currently in this process's configuration file.
pub type MirrorsSource = Arc<dyn Fn() -> Vec<ConfiguredMirror> + Send + Sync>;

/// Handles the mirror requests in this process. Cheap to clone.
#[derive(Clone, Debug)]
pub struct MirrorService(plain::MirrorService);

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
        let mirrors = Arc::new(move || mirrors().into_iter().map(Into::into).collect());
        Self(plain::MirrorService::new(
            states, mirrors, status, members, sidecar, forecasts,
        ))
    }
}

macro_rules! forward {
    ($($method:ident: $request:ty => $response:ty;)*) => {$(
        fn $method(&self, request: $request) -> impl Future<Output = $response> + Send {
            self.0.$method(request)
        }
    )*};
}

impl Service for MirrorService {
    forward! {
        start_mirror_topics: rpc::StartMirrorTopicsRequest => rpc::StartMirrorTopicsResponse;
        stop_mirror_topics: rpc::StopMirrorTopicsRequest => rpc::StopMirrorTopicsResponse;
        list_cluster_mirrors: rpc::ListClusterMirrorsRequest => rpc::ListClusterMirrorsResponse;
        describe_cluster_mirrors:
            rpc::DescribeClusterMirrorsRequest => rpc::DescribeClusterMirrorsResponse;
        read_mirror_states: rpc::ReadMirrorStatesRequest => rpc::ReadMirrorStatesResponse;
        write_mirror_states: rpc::WriteMirrorStatesRequest => rpc::WriteMirrorStatesResponse;
        pause_mirror_topics: rpc::PauseMirrorTopicsRequest => rpc::PauseMirrorTopicsResponse;
        resume_mirror_topics: rpc::ResumeMirrorTopicsRequest => rpc::ResumeMirrorTopicsResponse;
        delete_cluster_mirror: rpc::DeleteClusterMirrorRequest => rpc::DeleteClusterMirrorResponse;
        recover_mirror_topics: rpc::RecoverMirrorTopicsRequest => rpc::RecoverMirrorTopicsResponse;
        describe_readiness: rpc::DescribeReadinessRequest => rpc::DescribeReadinessResponse;
        begin_switch: rpc::BeginSwitchRequest => rpc::BeginSwitchResponse;
        abandon_source: rpc::AbandonSourceRequest => rpc::AbandonSourceResponse;
        describe_stops: rpc::DescribeStopsRequest => rpc::DescribeStopsResponse;
        describe_copies: rpc::DescribeCopiesRequest => rpc::DescribeCopiesResponse;
        describe_signs: rpc::DescribeSignsRequest => rpc::DescribeSignsResponse;
        describe_followers: rpc::DescribeFollowersRequest => rpc::DescribeFollowersResponse;
        permit_repairs: rpc::PermitRepairsRequest => rpc::PermitRepairsResponse;
        finish_mirror: rpc::FinishMirrorRequest => rpc::FinishMirrorResponse;
        describe_applications: rpc::DescribeApplicationsRequest => rpc::DescribeApplicationsResponse;
    }
}
