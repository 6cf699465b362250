//! A ready-made `MirrorParts` for unit tests and simulations: a mirror `m` with one topic `t`.

#![cfg(any(test, feature = "testing"))]
#![allow(clippy::unwrap_used, reason = "only tests call this code")]

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use truemirror_config::Config;
use truemirror_coordinator::{Handle, Upstream};
use truemirror_domain::append::DRAIN;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::throughput::fetch_sessions::SessionRules;
use truemirror_domain::topics::desired::{Hold, TopicEntry, TopicGate, TopicSet};
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::membership::GroupHandle;
use truemirror_metrics::Metrics;

use crate::MirrorParts;
use crate::observer::Observer;

pub(crate) const CONFIG: &str = r#"
[destination]
bootstrap_servers = ["destination:9092"]

[[mirror]]
name = "m"

[mirror.source]
bootstrap_servers = ["source:9092"]

[mirror.topics]
include = ["t"]
"#;

/// The topic ids of both clusters.
pub const SOURCE_TOPIC_ID: TopicId = TopicId([1; 16]);

pub const DESTINATION_TOPIC_ID: TopicId = TopicId([2; 16]);

/// The other ends of a mirror's channels. They must live as long as the mirror.
pub type Channels = (watch::Sender<Arc<TopicSet>>, mpsc::Receiver<Arc<str>>);

/// A mirror's parts. Its topic `t` already has its config overrides. Background verification is
/// off, because most tests would not respond to its requests.
pub fn parts(
    clusters: BySide<Cluster>,
    partitions: i32,
    states: Handle,
    group: GroupHandle,
    metrics: Metrics,
) -> (MirrorParts, Channels) {
    // The configuration is parsed only once, because its regular expressions are slow to build, and
    // a simulation starts many mirrors.
    static PARSED: LazyLock<Config> =
        LazyLock::new(|| Config::parse("test", CONFIG, None).unwrap());
    let mut config = PARSED.clone();
    config.verify.enabled = false;

    let entry = TopicEntry {
        partitions,
        source_topic_id: SOURCE_TOPIC_ID,
        destination_topic_id: DESTINATION_TOPIC_ID,
        gate: TopicGate::Held(Hold {
            may_serve: true,
            max_message_bytes: 1 << 20,
            tombstones_kept: None,
        }),
        shared: Vec::new(),
        refused: None,
        failed_at: Vec::new(),
    };
    let set = TopicSet {
        topics: BTreeMap::from([("t".into(), entry)]),
        known: true,
        ..TopicSet::default()
    };

    let (topics, sets) = watch::channel(Arc::new(set));
    let (hold, holds) = mpsc::channel(8);
    let parts = MirrorParts {
        verify: config.verify,
        config: config.mirrors.remove(0),
        memory_bytes: Arc::new((64 << 20).into()),
        fetch_sessions: SessionRules::default(),
        request_timeout: Duration::from_secs(10),
        source: clusters.source,
        destination: clusters.destination,
        source_contact: Arc::new(Contact::new("m", Side::Source)),
        topics: sets,
        hold,
        status: watch::Sender::default(),
        observer_requests: Observer::channel().1,
        upstream: Upstream::default(),
        metrics,
        wall_clock_ms: || 1_700_000_000_000,
        states,
        group,
        wait_without_barrier: DRAIN,
        takeover: None,
        stop: CancellationToken::new(),
    };
    (parts, (topics, holds))
}
