//! Sends config changes for destination topics. A broker applies all changes of a topic or none, so
//! after a rejection they are retried one by one. That way one bad config blocks neither the other
//! configs nor other topics. The caller chooses the changes.

use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::topics::configs::OneByOne;
use truemirror_domain::topics::desired::ConfigChange;
use truemirror_kafka::admin::{AlterMode, Refusal, alter_topic_configs};
use truemirror_kafka::network::connection::{Connection, RequestError};

/// The maximum number of topics in one request.
pub(super) const TOPICS_AT_ONCE: usize = 200;

/// The destination's responses to a set of config changes.
#[derive(Debug, Default)]
pub struct Altered {
    /// The changes that the destination has accepted.
    pub taken: Vec<(Arc<str>, ConfigChange)>,
    /// The changes whose values the destination rejects.
    pub refused: Vec<RefusedChange>,
    /// Topics for which the destination rejects every change, temporarily or permanently.
    pub failed: Vec<(Arc<str>, Refusal)>,
}

#[derive(Debug)]
pub struct RefusedChange {
    pub topic: Arc<str>,
    pub change: ConfigChange,
    pub refusal: Refusal,
}

/// Applies or only validates these config changes, which are grouped by topic.
pub async fn alter(
    connection: &Connection,
    changes: &[(Arc<str>, Vec<ConfigChange>)],
    mode: AlterMode,
    timeout: Duration,
) -> Result<Altered, RequestError> {
    let mut altered = Altered::default();
    for topics in changes.chunks(TOPICS_AT_ONCE) {
        let requested = topics.iter().map(|(topic, changes)| (topic, &**changes));
        let mut responses =
            alter_topic_configs(connection, requested.collect(), mode, timeout).await?;

        let mut suspects = Vec::new();
        for (topic, changes) in topics {
            let all_changes = changes
                .iter()
                .map(|change| (Arc::clone(topic), change.clone()));
            match (responses.remove(topic), &**changes) {
                // The response omits the topic. The next config sync finds the difference again.
                (None, _) => {}
                (Some(Ok(())), _) => altered.taken.extend(all_changes),
                (Some(Err(refusal)), [change]) if refusal.code.is_config_error() => {
                    altered.refused.push(RefusedChange {
                        topic: Arc::clone(topic),
                        change: change.clone(),
                        refusal,
                    });
                }
                (Some(Err(refusal)), _) if refusal.code.is_config_error() => {
                    suspects.push((Arc::clone(topic), OneByOne::new(changes.clone())));
                }
                (Some(Err(refusal)), _) => altered.failed.push((Arc::clone(topic), refusal)),
            }
        }

        try_each(connection, suspects, mode, timeout, &mut altered).await?;
    }
    Ok(altered)
}

/// Finds out which changes of each topic the destination accepts. Each request has one change of
/// every topic.
async fn try_each(
    connection: &Connection,
    mut suspects: Vec<(Arc<str>, OneByOne<Refusal>)>,
    mode: AlterMode,
    timeout: Duration,
    altered: &mut Altered,
) -> Result<(), RequestError> {
    loop {
        let mut requested: Vec<(usize, Arc<str>, [ConfigChange; 1])> = Vec::new();
        for (position, (topic, tries)) in suspects.iter_mut().enumerate() {
            if let Some(change) = tries.next_change() {
                requested.push((position, Arc::clone(topic), [change]));
            }
        }
        if requested.is_empty() {
            break;
        }

        let request = requested
            .iter()
            .map(|(_, topic, change)| (topic, &change[..]));
        let mut responses =
            alter_topic_configs(connection, request.collect(), mode, timeout).await?;

        for (position, topic, [change]) in requested {
            let Some((_, tries)) = suspects.get_mut(position) else {
                continue;
            };
            match responses.remove(&topic) {
                Some(Err(refusal)) if !refusal.code.is_config_error() => {
                    altered.failed.push((topic, refusal));
                }
                Some(outcome) => tries.tried(change, outcome),
                None => {}
            }
        }
    }

    for (topic, tries) in suspects {
        let (taken, refused) = tries.outcome();
        for change in taken {
            altered.taken.push((Arc::clone(&topic), change));
        }
        for (change, refusal) in refused {
            altered.refused.push(RefusedChange {
                topic: Arc::clone(&topic),
                change,
                refusal,
            });
        }
    }
    Ok(())
}
