//! Inspects the state topic for `check` and `plan`. It reads the topic's content, checks the
//! partitions and configs of an existing topic, and validates the creation of a missing one without
//! creating it.

use std::sync::Arc;

use truemirror_config::{self as config, Scope};
use truemirror_coordinator::{ReadModel, Upstream};
use truemirror_domain::error_chain::chain;
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Unread;
use truemirror_domain::state_topic::values::unfit_configs;
use truemirror_host::boxed;
use truemirror_kafka::admin::negotiation::{AcceptedTopic, WantedTopic};
use truemirror_kafka::admin::new_topics::POLICY_ADVICE;
use truemirror_kafka::admin::permissions::{DESCRIBE, OWN_STATE_TOPIC, READ, operation_names};
use truemirror_kafka::admin::{Configs, describe_topic_configs};
use truemirror_kafka::cluster::grants::Kind;
use truemirror_readiness::Finding;
use truemirror_wire::error_code::ErrorCode;

use super::{Connected, blocker, unread};

/// Reads the destination's state topic. Without its content the caller cannot tell for which topics
/// mirroring is paused or stopped.
#[boxed]
pub async fn read(state: &config::State, destination: &Connected) -> Result<ReadModel, Finding> {
    if let Ok(model) = destination.states_or_empty(&state.topic).await {
        return Ok(model);
    }

    let text = "cannot read the topic, so paused and stopped topics look like new topics";
    Err(unreadable(text, state, destination).await)
}

/// The settings, with the name of the topic that `run` would write on this cluster. If the cluster
/// does not respond, the name stays, and the caller's next request reports that.
pub(crate) async fn in_force(state: &config::State, cluster: &Connected) -> config::State {
    let mut state = state.clone();
    if let Ok(names) = cluster.cluster.state_topic(&state.topic).await {
        state.topic = names.to_write.to_string();
    }
    state
}

/// The finding `text` about a state topic that cannot be read.
pub(crate) async fn unreadable(text: &str, state: &config::State, cluster: &Connected) -> Finding {
    let topic = [Scope::Name(in_force(state, cluster).await.topic)];
    let denied = cluster.missing_grant(text, &[READ, DESCRIBE], Kind::Topic, &topic);
    let denied = denied.await.ok().flatten();
    denied.unwrap_or_else(|| blocker(Code::StatesUnread, text, cluster.see_log()))
}

/// Reads the source's state topic. The result has no content if the source has no such topic.
#[boxed]
pub async fn of_source(state: &config::State, source: &Connected) -> Result<Upstream, Unread> {
    let upstream = Upstream::default();
    if let Some(states) = source.states(&state.topic).await.require()? {
        upstream.set(states);
    }
    Ok(upstream)
}

/// Returns the problems of an existing state topic with this many partitions, and its configs. If
/// truemirror may not read the configs, they are empty and go unchecked, as in `run`.
pub(crate) async fn errors(
    state: &config::State,
    partitions: usize,
    destination: &Connected,
) -> (Vec<Finding>, Configs) {
    let name: Arc<str> = state.topic.as_str().into();
    let mut errors = Vec::new();
    if i32::try_from(partitions) != Ok(state.partitions) {
        errors.push(blocker(
            Code::StatesUnread,
            format!(
                "{name} has {partitions} partitions, state.partitions is {}",
                state.partitions
            ),
            format!(
                "set state.partitions = {partitions} (the number cannot change after the first \
                 start), or choose a different name with state.topic"
            ),
        ));
    }

    let configs = async {
        let connection = destination.any().await.ok()?;
        let configs = describe_topic_configs(&connection, &name, destination.time_limit).await;
        configs.ok()
    };
    let configs = configs.await.unwrap_or_default();
    for (key, needed, actual) in unfit_configs(|key| configs.get(key)?.value.clone()) {
        errors.push(blocker(
            Code::StatesUnread,
            format!("{name} has {key}={actual}, but the state topic needs {key}={needed}"),
            format!(
                "if no other application uses the topic, run: {} --alter --entity-type topics \
                 --entity-name {name} --add-config {key}={needed}; otherwise choose a different \
                 name with state.topic",
                destination.tools.command("kafka-configs.sh")
            ),
        ));
    }
    (errors, configs)
}

/// The topic that the first start of `run` would create, or why the destination rejects it.
pub(crate) async fn creation(
    state: &config::State,
    destination: &Connected,
) -> Result<AcceptedTopic, Finding> {
    let name = state.topic.as_str();
    let brokers = destination.listing.brokers.len();
    let wanted =
        WantedTopic::state_topic(name, state.partitions, state.replication_factor, brokers);

    let connection = destination.controller().await?;
    let error = match destination.negotiator(&connection).new_topic(&wanted).await {
        Ok(accepted) => return Ok(accepted),
        Err(error) => error,
    };
    if destination.has_just_created(name, &error).await {
        return Ok(wanted.into());
    }

    let denied =
        |text| destination.denied(text, &operation_names(OWN_STATE_TOPIC), &["--topic", name]);
    let text = chain(&error).to_string();
    Err(match error.code() {
        // The topic was missing from the metadata, because brokers leave out the topics that a
        // client may not describe.
        Some(ErrorCode::TOPIC_ALREADY_EXISTS) => denied(format!(
            "{name} exists, but truemirror does not have Describe on it"
        )),
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            denied(text)
        }
        Some(ErrorCode::POLICY_VIOLATION) => {
            let remedy = format!(
                "{POLICY_ADVICE}, or create the topic yourself with {} partitions and \
                 cleanup.policy=compact",
                state.partitions
            );
            blocker(Code::TopicRequestRefused, text, remedy)
        }
        _ => unread(&error),
    })
}
