//! A group that the destination has deleted gets its offsets again.

use std::collections::BTreeMap;

use kafka_protocol::messages::{DeleteGroupsRequest, GroupId};
use kafka_protocol::protocol::StrBytes;

use crate::eventually;
use crate::support::daemon::{Daemon, config};
use crate::support::groups::{commit, committed, coordinator};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::producer::records;
use crate::support::steps::produce;
use crate::support::{HANG, client};

async fn delete_group(cluster: &KafkaCluster, group: &str) {
    let name = GroupId(StrBytes::from_string(group.into()));
    let request = DeleteGroupsRequest::default().with_groups_names(vec![name]);
    let broker = cluster.internal_address(coordinator(cluster, group).await);
    let answer = client::call(broker, 2, &request, HANG).await.unwrap();
    assert_eq!(answer.results[0].error_code, 0, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_the_destination_forgot_comes_back_and_new_metadata_follows() {
    let (source, destination) = shared_pair().await;
    let topic = unique("forgot");
    let group = unique("forgot-g");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    let extra = format!("[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"{group}\"]\n");
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let _daemon = Daemon::start(&config(&from, &to, &[&topic], &extra));
    let arrives = async |metadata: &str| {
        let wanted = BTreeMap::from([((topic.clone(), 0), (42, metadata.to_owned()))]);
        eventually!(
            "the offset arrives",
            [found = committed(destination, &group).await],
            found == wanted
        );
    };
    for metadata in ["a", "b"] {
        commit(source, &group, &[(&topic, 0, 42)], metadata).await;
        arrives(metadata).await;
    }
    delete_group(destination, &group).await;
    arrives("b").await;
}
