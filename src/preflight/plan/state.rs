//! The part of `truemirror plan` that covers the state topic: how it would be created, or why the
//! existing topic is unusable. The creation is only validated.

use truemirror_config as config;
use truemirror_readiness::Finding;

use super::rows::{ALL, Action, Row};
use super::topics::created;
use crate::survey::Connected;
use crate::survey::state::{creation, errors, in_force};

const WHAT: &str = "state topic";

pub(super) fn row(state: &config::State, action: Action, error: &Finding) -> Row {
    Row::new(ALL, WHAT, &*state.topic, action).remark(error.in_one_line())
}

/// Returns the rows for creating the state topic. If it exists already, returns one row for each
/// problem with it.
pub(super) async fn rows(state: &config::State, destination: &Connected) -> Vec<Row> {
    let state = &in_force(state, destination).await;
    let refused = |error| row(state, Action::Refused, &error);
    if let Some(topic) = destination.listing.topics.get(&*state.topic) {
        let (errors, _) = errors(state, topic.partitions.len(), destination).await;
        return errors.into_iter().map(refused).collect();
    }

    match creation(state, destination).await {
        Ok(accepted) => {
            let new = accepted.topic;
            let configs = new.configs.iter().map(|(key, value)| (key, value));
            let factor = Some(new.replication_factor);
            let mut rows = created(ALL, &new.name, new.partitions, factor, configs);
            if let Some(topic) = rows.first_mut() {
                topic.what = WHAT;
            }
            rows
        }
        Err(error) => vec![refused(error)],
    }
}
