//! Tests that a live cluster is not reported as unreachable when a quota throttles a connection or
//! Kerberos authentication hangs. Otherwise an operator might fail over needlessly. The client must
//! report the real cause instead.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, MetadataResponse};
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout};
use truemirror_config::{KerberosLogin, Keytab, Sasl, Security};
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_kafka::cluster::access_blocker::AccessBlocker;
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::cluster::{Cluster, ClusterOptions, Lane, Topics};
use truemirror_kafka::network::dial::Secured;

use crate::eventually;
use crate::support::fake_broker::{FakeBroker, Reply, answer_metadata, metadata};
use crate::support::{HANG, poll_until};

/// A cluster of one broker, which throttles each connection that creates topics for an hour. It
/// does not respond at all while `is_silent` is set.
async fn cluster_with_quota(is_silent: Arc<AtomicBool>) -> (Cluster, FakeBroker) {
    let listing = Arc::new(Mutex::new(MetadataResponse::default()));
    let answered = Arc::clone(&listing);
    let broker = FakeBroker::start(Box::new(move |asked| {
        if is_silent.load(Ordering::SeqCst) {
            return Some(Reply::NoResponse);
        }
        if asked.is::<CreateTopicsRequest>() {
            let throttled = CreateTopicsResponse::default().with_throttle_time_ms(3_600_000);
            return Some(asked.answer::<CreateTopicsRequest>(&throttled));
        }
        answer_metadata(asked, &answered.lock().unwrap())
    }))
    .await;

    let only_broker = metadata("c", &[(1, broker.address)], "t", &[1]);
    *listing.lock().unwrap() = only_broker.with_controller_id(1.into());
    let options = ClusterOptions::new(Side::Source, vec![broker.address.to_string()]);
    (Cluster::new(options).unwrap(), broker)
}

async fn until_sign_of_life(contact: &Contact) {
    poll_until("the cluster shows that it lives", async || {
        let view = contact.view();
        view.since_last_answer.ok_or_else(|| format!("{view:?}"))
    })
    .await;
}

#[tokio::test]
async fn a_throttled_connection_blocks_neither_metadata_nor_liveness_detection() {
    let is_silent = Arc::new(AtomicBool::new(false));
    let (cluster, _broker) = cluster_with_quota(Arc::clone(&is_silent)).await;
    let contact = Contact::of("m", &cluster);

    let controller = cluster.controller().await.unwrap();
    let creation = CreateTopicsRequest::default();
    controller.call(&creation, HANG).await.unwrap();
    assert!(controller.throttled_until().is_some());

    let listing = timeout(HANG, cluster.refresh(Topics::All)).await;
    listing.unwrap().unwrap();
    let for_replicas = cluster.controller_for(Lane::Control).await.unwrap();
    assert_eq!(for_replicas.throttled_until(), None);
    assert_eq!(cluster.access_blocker(Instant::now()), None);
    until_sign_of_life(&contact).await;

    is_silent.store(true, Ordering::SeqCst);
    eventually!(
        "the silence shows",
        [view = contact.view()],
        view.since_last_answer > Some(Duration::from_secs(1))
    );
}

#[tokio::test]
async fn a_throttled_metadata_connection_is_reported_as_throttled() {
    let (cluster, _broker) = cluster_with_quota(Arc::default()).await;
    let control = cluster.any(Lane::Control).await.unwrap();
    let creation = CreateTopicsRequest::default();
    control.call(&creation, HANG).await.unwrap();

    let access_blocker = cluster.access_blocker(Instant::now());
    assert_eq!(access_blocker, Some(AccessBlocker::Throttled));
}

fn recorded_keytab() -> Vec<u8> {
    let file = include_str!("../../data/kerberos.hex");
    let mut entries = file.split("\n\n").map(str::split_whitespace);
    let words = entries.find(|words| words.clone().next() == Some("keytab"));
    let digits: String = words.unwrap().skip(1).collect();
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

#[tokio::test]
async fn an_unresponsive_kdc_is_reported_and_the_cluster_still_counts_as_alive() {
    let kdc = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let kdc_address = kdc.local_addr().unwrap().to_string();
    let keytab = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(keytab.path(), recorded_keytab()).unwrap();
    let login = KerberosLogin {
        principal: "mirror/host".to_owned(),
        keytab: Keytab {
            file: keytab.path().to_owned(),
            service: "kafka".to_owned(),
            kdcs: vec![kdc_address.clone()],
        },
    };
    let security = Security {
        tls: None,
        sasl: Some(Sasl::Kerberos(login)),
    };

    // The second bootstrap server closes each connection, which must not hide the first one.
    let broker = FakeBroker::start(Box::new(|_| None)).await;
    let down = FakeBroker::start(Box::new(|_| Some(Reply::Close))).await;
    let servers = vec![broker.address.to_string(), down.address.to_string()];
    let cluster = Cluster::new(ClusterOptions {
        secured: Secured::for_command(&security, "source", HANG),
        ..ClusterOptions::new(Side::Source, servers)
    })
    .unwrap();
    let contact = Contact::of("m", &cluster);

    let asked_at = Instant::now();
    let waits_and_hangs_up = async {
        let _request = kdc.accept().await.unwrap();
        until_sign_of_life(&contact).await;
        let access_blocker = cluster.access_blocker(asked_at);
        assert!(matches!(access_blocker, Some(AccessBlocker::Login { .. })));
    };
    let (listing, ()) = tokio::join!(cluster.refresh(Topics::All), waits_and_hangs_up);

    let error = listing.unwrap_err();
    assert!(error.is_access_failure(), "{error:?}");
    let access_blocker = cluster.access_blocker(asked_at).unwrap();
    for text in [chain(&error).to_string(), access_blocker.to_string()] {
        let names_kdc = text.contains("no KDC responds") && text.contains(&kdc_address);
        assert!(names_kdc, "{text}");
    }

    contact.failed(&error);
    let view = contact.view();
    assert!(!view.reachable && view.since_last_answer.is_some());
    assert_eq!(contact.view_of_responses().since_last_answer, None);
}
