//! The daemon and its tasks without their later arguments.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use truemirror_app::AppError;
use truemirror_config::{AclFilter, Config, FullConfig, NameFilter};
use truemirror_coordinator::Upstream;
use truemirror_domain::topics::desired::TopicSet;
use truemirror_http::{Access, AddedSources, Sources};
use truemirror_mirror::MirrorParts;
use truemirror_sync::groups::{
    SwitchRounds, {self},
};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::topics::{
    TopicsError, TopicsOptions, {self},
};

/// Runs the daemon until SIGTERM or SIGINT. Reloads the mirrors of `path` on SIGHUP and after a
/// change of the file. Keys for which [`Config`] has no field come from this file.
pub async fn run_daemon(config: Config, path: &Path) -> Result<(), AppError> {
    let in_file = path
        .is_file()
        .then(|| FullConfig::load(path).ok())
        .flatten();
    let mut full = in_file.unwrap_or_else(|| config.clone().into());
    full.released = config;
    truemirror_app::run(full, path.to_owned()).await
}

/// Serves the clients that `access` lets in on `listener`, until `stop`.
pub async fn serve_http(
    listener: TcpListener,
    sources: Sources,
    access: Access,
    stop: CancellationToken,
) {
    truemirror_http::serve(listener, sources, AddedSources::default(), access, stop).await;
}

/// Copies the partitions of this process until the mirror stops.
pub async fn run_mirror(parts: MirrorParts) {
    truemirror_mirror::run(parts, Default::default(), Upstream::default()).await;
}

/// Prepares the topics of one mirror until the mirror stops. Publishes every change through `sets`.
/// Holds the configs of each topic that comes through `hold_wanted`.
pub async fn run_topics(
    context: MirrorContext,
    options: TopicsOptions,
    sets: watch::Sender<Arc<TopicSet>>,
    hold_wanted: mpsc::Receiver<Arc<str>>,
) -> Result<(), TopicsError> {
    topics::run(
        context,
        options,
        Upstream::default(),
        Default::default(),
        sets,
        hold_wanted,
    )
    .await
}

/// Copies the ACLs that fit `filter` until the mirror stops.
pub async fn run_acls(context: MirrorContext, filter: AclFilter) {
    truemirror_sync::access::acls::run(context, filter, Upstream::default()).await;
}

/// Copies the committed offsets of the groups that fit `filter` until the mirror stops.
pub async fn run_groups(
    context: MirrorContext,
    filter: NameFilter,
    interval: Duration,
    wanted: mpsc::Receiver<(Arc<str>, oneshot::Sender<()>)>,
) {
    let (_, switch_rounds) = SwitchRounds::channel();
    groups::run(context, Some(filter), interval, wanted, switch_rounds).await;
}
