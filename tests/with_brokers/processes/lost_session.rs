//! Tests a process that is frozen until it loses its group membership. It then forgets the offsets
//! of its partitions, while its incremental fetch sessions stay alive and do not repeat them. It
//! must still learn the lag of an idle partition again.

use kafka_protocol::messages::ListGroupsRequest;
use serde_json::Value;

use crate::eventually;
use crate::support::daemon::{Daemon, config, state_topic};
use crate::support::kafka::{shared_pair, unique};
use crate::support::poll_until;
use crate::support::process::signal;
use crate::support::settings::Settings;
use crate::support::status::partition;

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_partition_reports_its_lag_again_after_the_group_session_is_lost() {
    let (source, destination) = shared_pair().await;
    let topic = unique("lost-session");
    source.create_topic(&topic, 1, 1, &[]).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let mut daemon = Daemon::start(&text.set("group.session_timeout", "6s"));
    let has_no_lag = |status: &Value| {
        partition(status, &topic, 0)
            .is_some_and(|one| one["state"] == "MIRRORING" && one["lag_records"] == 0)
    };
    daemon.wait_until("no lag", has_no_lag).await;
    let begun = |daemon: &Daemon| daemon.log_lines_with(&[": mirroring", &topic]).len();
    let before = begun(&daemon);

    signal(daemon.pid().unwrap(), "STOP");
    eventually!(
        "the group has no member",
        [
            listed = destination
                .admin(4, &ListGroupsRequest::default())
                .await
                .groups,
            group = listed
                .iter()
                .find(|one| one.group_id.as_str() == state_topic(&[&topic]))
        ],
        group.is_none_or(|group| group.group_state.as_str() == "Empty")
    );
    signal(daemon.pid().unwrap(), "CONT");
    poll_until("the partition begins again", async || {
        (begun(&daemon) > before)
            .then_some(())
            .ok_or_else(String::new)
    })
    .await;
    daemon
        .wait_until("no lag", |status| {
            has_no_lag(status)
                && partition(status, &topic, 0).unwrap()["lag_seconds"].as_f64() < Some(1.0)
        })
        .await;
}
