//! Tests a proxy that leads the addresses of two brokers to the same broker.

use std::time::Duration;

use truemirror_domain::side::Side;
use truemirror_kafka::cluster::{self, Cluster, Topics};
use truemirror_kafka::consumer_groups::listing::read_all_groups;
use truemirror_kafka::offsets::transactions::open_transactions;

use crate::support::groups::commit;
use crate::support::kafka::{ClusterOptions, KafkaCluster};

const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn groups_and_transactions_are_not_listed_through_the_wrong_broker() {
    let options = ClusterOptions {
        brokers: 2,
        ..ClusterOptions::new("one-address").proxied()
    };
    let kafka = KafkaCluster::start(options).await;
    kafka.create_topic("orders", 2, 1, &[]).await;
    for number in 0..6 {
        commit(&kafka, &format!("group-{number}"), &[("orders", 0, 0)], "").await;
    }

    let connect = async || {
        let servers = kafka.bootstrap().split(',').map(str::to_owned).collect();
        let options = cluster::ClusterOptions::new(Side::Source, servers);
        let cluster = Cluster::new(options).unwrap();
        cluster.refresh(Topics::All).await.unwrap();
        cluster
    };
    let listed = read_all_groups(&connect().await, &|_| true, TIMEOUT).await;
    assert_eq!(listed.unwrap().offsets.len(), 6);

    kafka.proxy().set_upstream(2, kafka.client_port(1));
    let cluster = connect().await;
    let groups = read_all_groups(&cluster, &|_| true, TIMEOUT).await;
    let transactions = open_transactions(&cluster, TIMEOUT).await;
    for error in [
        groups.unwrap_err().to_string(),
        transactions.unwrap_err().to_string(),
    ] {
        assert!(error.contains("does not lead to broker 2"), "{error}");
    }
}
