//! While a topic is mirrored, some of its configs are overridden on the destination, and the last
//! step of a switch restores them. This file sends those final changes in advance with
//! `validate_only`, so that a switch that would fail there is aborted while all topics are still
//! mirrored. It changes no configs.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::switch::Event;
use truemirror_domain::state_topic::config_mismatch;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_kafka::cluster::Lane;
use truemirror_sync::configs::final_changes::{FinalChanges, harmful_rejection};
use truemirror_wire::error_code::ErrorCode;

use super::context::Switcher;

/// The timeout for a validation including its retries, per thousand topics.
const TIME_LIMIT: Duration = Duration::from_secs(15);

const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Switcher {
    /// Validates the final config changes. Returns a blocker, which aborts the switch, if the
    /// destination does not respond, or if it rejects a change and would therefore delete records
    /// that the source keeps.
    pub(super) async fn validate_final_configs(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) -> Result<(), Event> {
        let mut last_error = "no response".to_owned();
        let attempts = async {
            loop {
                match self.find_config_blockers(topics).await {
                    Ok(blockers) => return blockers.into_values().next(),
                    Err(error) => last_error = chain(&*error).to_string(),
                }
                sleep(RETRY_PAUSE).await;
            }
        };

        // This timeout expires before that of the switch, so that the operator sees the actual
        // cause.
        let thousands = u32::try_from(topics.len() / 1_000 + 1).unwrap_or(u32::MAX);
        let limit = TIME_LIMIT
            .saturating_mul(thousands)
            .min(options.timeout.mul_f64(0.75));
        let outcome = timeout(limit, Box::pin(attempts)).await;

        let blocker = outcome.unwrap_or_else(|_| {
            Some(format!(
                "{} has not validated the final topic configs within {limit:.0?} ({last_error}); \
                 check that its controller is available, and run the switch again",
                self.destination_name()
            ))
        });
        blocker.map_or(Ok(()), |reason| Err(Event::Blocker(reason.into())))
    }

    /// Returns the topics whose final config changes would abort a switch, each with the reason.
    /// The caller may retry after any error.
    pub(super) async fn find_config_blockers(
        &self,
        topics: &[Arc<str>],
    ) -> Result<BTreeMap<Arc<str>, String>, Box<dyn Error + Send + Sync>> {
        let context = self.context();
        let requests = FinalChanges {
            connection: context.destination.any(Lane::Changes).await?,
            timeout: context.request_timeout,
        };
        let exclude = &self.configs.exclude;
        let plans = requests
            .plan(&context.states, &context.mirror, topics.to_vec(), exclude)
            .await?;

        let mut blockers = BTreeMap::new();
        for (topic, outcome) in requests.validate(&plans).await? {
            let rejections = match outcome {
                Ok(rejections) => rejections,
                // The switch is about to create this topic, and validates it again afterwards.
                Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                    continue;
                }
                Err(error) if error.code() == Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                    blockers.insert(Arc::clone(&topic), self.missing_permission(&topic));
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            if let Some(mismatch) = plans
                .get(&topic)
                .and_then(|plan| plan.harmful_rejection(&rejections))
            {
                blockers.insert(
                    Arc::clone(&topic),
                    harmful_rejection(
                        &context.source.tools(),
                        self.destination_name(),
                        &topic,
                        &mismatch,
                    ),
                );
            }
        }
        Ok(blockers)
    }

    fn missing_permission(&self, topic: &str) -> String {
        let tools = self.context().destination.tools();
        format!(
            "truemirror is not authorized to restore the configs of {topic} on {}; {}",
            self.destination_name(),
            tools.remedy(&["AlterConfigs"], &["--topic", topic])
        )
    }

    /// Returns warnings about those of these sorted topics whose configs could not all be restored.
    pub(super) fn config_warnings(&self, topics: &[Arc<str>]) -> Vec<String> {
        let context = self.context();
        let mut by_topic = context.states.model().config_mismatches(&context.mirror);
        by_topic.retain(|topic, _| topics.binary_search(topic).is_ok());
        config_mismatch::warnings(&by_topic, self.destination_name())
    }
}
