//! Checks the rescue topics and the replay journals of a release, with the code of `replay`.

use bytes::Bytes;
use truemirror_config::Config;
use truemirror_domain::topics::rescue::JOURNAL_TOPIC;
use truemirror_domain::types::Codec;
use truemirror_rescue::replay::clusters::Clusters;
use truemirror_rescue::replay::{Journal, OnWarning, Progress, ReadUpTo, Replay, ReplaySummary};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::records::{Header, Record};

use super::Release;
use super::recording::Until;
use crate::kafka::Kafka;
use crate::situations::stage::Stage;

/// The timestamp of the first record that never reached east. Each further one is 1 ms later.
const FIRST_TIMESTAMP: i64 = 1_799_417_896_000;

/// What a replay of one rescue topic would do.
#[derive(Debug, Default, PartialEq, Eq)]
struct Preview {
    is_complete: bool,
    done_before: i64,
    already_there: u64,
    to_send: u64,
}

/// Previews the replay of the only rescue topic of `topic`, which must go from west to east.
async fn preview(stage: &Stage, release: Release, topic: &str) -> Preview {
    // Brokers that have just been started must begin to listen first.
    tokio::task::yield_now().await;
    let host = release.west();
    let config = Config::parse(host.file, &release.configuration(stage), host.site);
    let config = config.unwrap_or_else(|errors| panic!("{errors}"));
    let clusters = Clusters::read(&config, &config.mirrors[0]).await;
    let clusters = clusters.unwrap().unwrap();

    let mut rescue_topics = clusters.rescue_topics();
    rescue_topics.retain(|rescue| *rescue.topic == *topic);
    assert_eq!(rescue_topics.len(), 1);
    let rescue = &rescue_topics[0];
    let (place, route) = (&rescue.place, clusters.route(rescue).unwrap());
    assert_eq!(&*place.site.name, "west");
    assert_eq!(&*route.target.site.name, "east");

    let mut journal = Journal::default();
    for (_, site) in clusters.sites().iter() {
        journal.read_at(site, ReadUpTo::Decided).await.unwrap();
    }
    assert!(!journal.has_lost_progress(place, clusters.journal_id(rescue.side.other())));

    let replay = Replay {
        rescue: place.clone(),
        route,
        siblings: Vec::new(),
        kept_from: clusters.kept_from(rescue),
        stops: clusters.stops(rescue),
        journal_replicas: 1,
        on_warning: OnWarning::Refuse,
    };
    let (mut summary, progress) = (ReplaySummary::default(), Progress::default());
    replay.preview(&mut summary, &progress).await.unwrap();

    let sum_of_ends = place.sum_of_ends().await.unwrap();
    Preview {
        is_complete: journal.is_complete(&place.topic, place.topic_id, sum_of_ends),
        done_before: summary.done_before,
        already_there: summary.already_there,
        to_send: summary.sent,
    }
}

fn record(number: i64, key: Option<&'static str>, value: Option<&'static str>) -> Record {
    Record {
        offset: 0,
        timestamp: FIRST_TIMESTAMP + number,
        key: key.map(Bytes::from),
        value: value.map(Bytes::from),
        headers: Vec::new(),
    }
}

/// Replaces the records of a partition of `orders` from `offset` on.
fn overwrite(cluster: &Kafka, partition: i32, offset: i64, records: &[Record]) {
    let mut state = cluster.state();
    let log = &mut state.partition("orders", partition).unwrap().log;
    log.truncate(offset);
    assert_eq!(log.end(), offset);

    for record in records {
        let options = BatchOptions::plain(Codec::None);
        log.append(&encode_batch(std::slice::from_ref(record), 0, &options).unwrap());
    }
}

/// A replay skips a record only if the active cluster has its key, value, timestamp and headers at
/// its original offset. So this check puts the expected records there, and all must be skipped.
pub(super) async fn rescued_records_have_their_original_content(stage: &Stage, release: Release) {
    release.restore(stage, Until::End);
    for cluster in [&stage.east, &stage.west] {
        cluster.state().delete_topic(JOURNAL_TOPIC);
    }

    let none_there = Preview {
        to_send: 4,
        ..Preview::default()
    };
    assert_eq!(preview(stage, release, "orders").await, none_there);

    let mut first = record(0, Some("a"), Some("lost-1"));
    first.headers.push(Header {
        key: "trace".into(),
        value: Some("7".into()),
    });
    let without_key = record(1, None, Some("lost-2"));
    let tombstone = record(2, Some("b"), None);
    let last = record(3, Some("c"), Some("lost-3"));
    let offsets = if release >= Release::Pairs {
        [15, 25]
    } else {
        [16, 26]
    };
    overwrite(&stage.east, 0, offsets[0], &[first, without_key, tombstone]);
    overwrite(&stage.east, 1, offsets[1], &[last]);

    let all_there = Preview {
        already_there: 4,
        ..Preview::default()
    };
    assert_eq!(preview(stage, release, "orders").await, all_there);
}

/// The replay of `orders` was complete. That of `refunds` failed after two of three records.
pub(super) async fn a_replay_resumes_from_the_journal(stage: &Stage, release: Release) {
    release.restore(stage, Until::End);

    let complete = Preview {
        is_complete: true,
        done_before: 4,
        ..Preview::default()
    };
    assert_eq!(preview(stage, release, "orders").await, complete);

    let unfinished = Preview {
        done_before: 2,
        to_send: 1,
        ..Preview::default()
    };
    assert_eq!(preview(stage, release, "refunds").await, unfinished);
}
