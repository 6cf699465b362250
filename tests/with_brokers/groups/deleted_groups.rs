//! Tests that the offsets of a consumer group are synced again after the group is deleted on the
//! destination.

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
async fn offset_metadata_is_synced_and_a_group_deleted_on_the_destination_is_restored() {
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
