//! Kills or freezes the active controller of a three-node quorum during a takeover. No broker
//! registration or replica of truemirror may remain afterwards.

use kafka_protocol::messages::{BrokerId, UnregisterBrokerRequest};
use truemirror_takeover::TakeoverError;

use super::*;
use crate::support::client;
use crate::support::steps::end_of;

const UNREGISTER_BROKER: i16 = 64;

const NOT_CONTROLLER: i16 = 41;
const BROKER_ID_NOT_REGISTERED: i16 = 102;

/// Returns the active controller, once all others except `absent` respond with NOT_CONTROLLER.
/// Fails if truemirror is still registered. Unlike a broker's metadata, the controller's response
/// is never stale.
async fn active_controller_without_truemirror(brokers: &KafkaCluster, absent: Option<i32>) -> i32 {
    let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(US));
    poll_until("one controller is active", async || {
        let mut active = Vec::new();
        for (id, address) in brokers.controllers() {
            if Some(id) == absent {
                continue;
            }
            let response = client::call(address, 0, &request, Duration::from_secs(5)).await?;
            assert_ne!(response.error_code, 0, "broker {US} was still registered");
            match response.error_code {
                BROKER_ID_NOT_REGISTERED => active.push(id),
                NOT_CONTROLLER => {}
                code => return Err(format!("controller {id}: error {code}")),
            }
        }
        match active[..] {
            [id] => Ok(id),
            _ => Err(format!("active: {active:?}")),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_leaves_nothing_behind_when_the_active_controller_changes() {
    let options = KafkaOptions {
        separate_controller: true,
        controllers: 3,
        ..KafkaOptions::new("takeover-quorum").proxied()
    };
    // A broker waits this long for a frozen controller before it forwards a request to the next
    // one. That is longer than truemirror's timeout.
    let options = options
        .with("controller.socket.timeout.ms", "12000")
        .with("broker.session.timeout.ms", "60000");
    let brokers = &KafkaCluster::start(options).await;
    let (cluster, takeover) = takeover(brokers);
    for (api_key, freezes) in [
        (UNREGISTER_BROKER, true),
        (ELECT_LEADERS, true),
        (ELECT_LEADERS, false),
        (ALTER_PARTITION_REASSIGNMENTS, false),
    ] {
        let (topic, cuts) = five_records(brokers, &cluster).await;
        let active = active_controller_without_truemirror(brokers, None).await;
        let mut cut = Box::pin(takeover.cut(&cuts, ALWAYS_PERMITTED));
        let held = hold_at(brokers, api_key, &mut cut).await;
        match freezes {
            true => brokers.pause(active),
            false => brokers.kill(active),
        }
        drop(held);
        let outcome = cut.await;
        eprintln!("request {api_key}, controller {active} frozen {freezes}: {outcome:?}");
        let is_refused = matches!(outcome, Err(TakeoverError::Refused(_)));
        assert!(!is_refused, "{outcome:?}");
        active_controller_without_truemirror(brokers, Some(active)).await;
        // The daemon retries in the same way. The old controller is still down.
        poll_until("the log is cut", async || {
            let healed = takeover.heal(&[topic.as_str().into()]).await;
            healed.map_err(|error| error.to_string())?;
            if end_of(brokers, &topic).await > 0 {
                let cut = takeover.cut(&cuts, ALWAYS_PERMITTED).await;
                cut.map_err(|error| error.to_string())?;
            }
            Ok(())
        })
        .await;
        assert_replicas_end_at(brokers, &topic, 0, 0).await;
        assert_eq!(brokers.partitions(&topic).await.unwrap()[&0].replicas, [1]);
        brokers.resume_all();
        brokers.start_all();
    }
}
