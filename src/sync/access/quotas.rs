//! The job that copies client quotas from the source to the destination. `domain::job_steps`
//! decides which. If several mirrors share a destination, each stores references to its source's
//! quotas, so that they do not lower each other's values.
//!
//! The job runs once for each mirror, in the process that coordinates that mirror, while at least
//! one topic is mirrored. After a failover the destination keeps its own quotas.

use std::collections::BTreeSet;
use std::sync::Arc;

use tracing::info;
use truemirror_config::AclFilter;
use truemirror_coordinator::Unavailable;
use truemirror_domain::access::quotas::Quotas;
use truemirror_domain::error_chain::chain;
use truemirror_domain::job_steps::quota_step;
use truemirror_domain::references::{QuotaNotes, quota_notes};
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::status::JobName;
use truemirror_domain::sync_scope::Selection;
use truemirror_kafka::admin::AdminError;
use truemirror_kafka::admin::quotas::{alter_quotas, describe_quotas};
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::cluster::tools::Tools;
use truemirror_kafka::network::connection::RequestError;
use truemirror_wire::error_code::ErrorCode;

use crate::access::acl_error::AclError;
use crate::access::scope::{ScopeReading, read_acls};
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::periodic::repeat_after_pause;
use crate::jobs::rounds::{ReportedJob, Schedule, run_rounds};

/// Copies the quotas in the scope of the mirror that has this `filter`, until the mirror stops.
/// `client_id` is the name under which brokers know the mirror itself.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext, client_id: Arc<str>, filter: AclFilter) {
    let schedule = Schedule {
        interval: context.refresh_interval,
        // One run opens two connections and waits for six responses, each with this timeout.
        deadline: context.request_timeout.saturating_mul(8),
    };
    let job = QuotaCopy {
        context: context.clone(),
        client_id,
        filter,
        logged_unsupported: false,
    };
    run_rounds(&context, JobName::Quotas, schedule, job).await;
}

/// Runs instead of `run` for a mirror that copies no quotas. It removes the references left from an
/// earlier configuration, which would keep other mirrors from lowering those quotas.
#[truemirror_host::boxed]
pub async fn withdraw_references(context: MirrorContext) {
    // The result is ignored, because the next repetition retries after an error.
    let withdraw = || record_references(&context, QuotaNotes::new());
    repeat_after_pause(&context, context.refresh_interval, withdraw).await;
}

/// Replaces the mirror's references in the state topic with `references`. Writes only the
/// differences.
async fn record_references(
    context: &MirrorContext,
    references: QuotaNotes,
) -> Result<(), Unavailable> {
    let mut recorded = context.states.model().quota_notes(&context.mirror);
    let mut changes = Vec::new();
    for (name, value) in references {
        if recorded.remove(&name).as_ref() != Some(&value) {
            changes.push((name, Some(value)));
        }
    }
    changes.extend(recorded.into_keys().map(|name| (name, None)));

    if changes.is_empty() {
        return Ok(());
    }
    context.states.note_quotas(&context.mirror, changes).await
}

/// How a run of the job has ended, if there was no error.
enum QuotaRound {
    Copied,
    /// The source cannot list its quotas.
    Unsupported,
}

struct QuotaCopy {
    context: MirrorContext,
    client_id: Arc<str>,
    filter: AclFilter,
    /// True once it has been logged that the source cannot list its quotas.
    logged_unsupported: bool,
}

impl ReportedJob for QuotaCopy {
    async fn round(&mut self) -> Option<Result<(), RoundError>> {
        let is_mirrored = |desired| desired == DesiredState::Mirroring;
        if !self.context.has_topic(is_mirrored) || !self.context.copies_cluster_settings() {
            self.context.jobs.clear_error(JobName::Quotas);
            return None;
        }

        match self.copy().await {
            Ok(QuotaRound::Copied) => Some(Ok(())),
            Ok(QuotaRound::Unsupported) => {
                if !self.logged_unsupported {
                    self.logged_unsupported = true;
                    info!(
                        mirror = %self.context.mirror,
                        "client quotas are not synced: the source is older than Kafka 2.6 and \
                         cannot list them"
                    );
                }
                None
            }
            Err(error) => Some(Err(error)),
        }
    }
}

impl QuotaCopy {
    async fn copy(&self) -> Result<QuotaRound, RoundError> {
        let limit = self.context.request_timeout;
        let source = self.context.source.any(Lane::Control).await;
        let source = source.map_err(RoundError::unreached)?;
        let at_source = match describe_quotas(&source, limit).await {
            Ok(at_source) => at_source,
            Err(AdminError::Request(RequestError::UnsupportedVersion(_))) => {
                return Ok(QuotaRound::Unsupported);
            }
            Err(error) => {
                let tools = self.context.source.tools();
                return Err(round_error(&error, &tools, "DescribeConfigs"));
            }
        };

        let at_source = self.in_scope(at_source).await?;

        let destination = self.context.destination.any(Lane::Changes).await;
        let destination = destination.map_err(RoundError::unreached)?;
        let at_destination = describe_quotas(&destination, limit)
            .await
            .map_err(|error| {
                round_error(&error, &self.context.destination.tools(), "DescribeConfigs")
            })?;

        // A mirror needs to store references only if another source is mirrored into the same
        // destination.
        let model = self.context.states.model();
        let others = model.quota_references(&self.context.mirror);
        let references = if others.is_empty() {
            QuotaNotes::new()
        } else {
            quota_notes(&at_source)
        };
        record_references(&self.context, references)
            .await
            .map_err(RoundError::unreached)?;

        let quotas = BySide {
            source: at_source,
            destination: at_destination,
        };
        let changes = quota_step(quotas, &others, &self.client_id);
        if changes.is_empty() {
            return Ok(QuotaRound::Copied);
        }

        let altered = alter_quotas(&destination, &changes, limit).await;
        let unaltered =
            |error| round_error(&error, &self.context.destination.tools(), "AlterConfigs");
        let altered = altered.map_err(|error| unaltered(AdminError::Request(error)))?;

        let mut refused = None;
        for (entity, outcome) in altered {
            let of_entity = changes.iter().filter(|change| change.entity == entity);
            match outcome {
                Ok(()) => {
                    for change in of_entity {
                        info!(
                            mirror = %self.context.mirror, %entity, key = %change.key,
                            value = %change.to, "client quota set"
                        );
                        let copied = &self.context.metrics.quotas_copied;
                        copied.with_label_values(&[&*self.context.mirror]).inc();
                    }
                }
                Err(refusal) => {
                    refused.get_or_insert_with(|| AdminError::Refused {
                        api: "AlterClientQuotas",
                        subject: entity.to_string().into(),
                        refusal,
                    });
                }
            }
        }
        refused.map_or(Ok(QuotaRound::Copied), |error| Err(unaltered(error)))
    }

    /// Returns those of the source's `quotas` that the mirror syncs. Only ACLs tell whose quotas
    /// they are, so these are all if the source has no authorizer.
    async fn in_scope(&self, mut quotas: Quotas) -> Result<Quotas, RoundError> {
        if self.filter.selects_all_topics() || quotas.is_empty() {
            return Ok(quotas);
        }

        let context = &self.context;
        let acls_of = async |side| match read_acls(context, side, "Describe").await {
            Ok(acls) => Ok(Some(acls)),
            Err(AclError::NoAuthorizer(_)) => Ok(None),
            Err(AclError::Round(error)) => Err(error),
        };
        let Some(source) = acls_of(Side::Source).await? else {
            return Ok(quotas);
        };
        let acls = BySide {
            source,
            destination: acls_of(Side::Destination).await?.unwrap_or_default(),
        };

        let reading = ScopeReading::with_topics(context, acls).await?;
        let scope = reading.scope(context, &self.filter, BTreeSet::new());
        quotas.retain(|entity, _| scope.governs_quota(entity));
        Ok(quotas)
    }
}

/// The error as a message, with a remedy for the operator. `operation` is the ACL operation that
/// the request needs.
fn round_error(error: &AdminError, tools: &Tools, operation: &str) -> RoundError {
    let side = tools.side();
    let message = chain(error);
    match error {
        AdminError::Request(RequestError::UnsupportedVersion(_)) => RoundError::Failed(format!(
            "the {side}: {message}; upgrade its brokers, or set mirror.quotas.sync = false"
        )),
        AdminError::Request(_) | AdminError::LeftOut { .. } => {
            RoundError::Unreached(message.to_string())
        }
        AdminError::Refused { refusal, .. }
            if refusal.code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED =>
        {
            let remedy = tools.remedy(&[operation], &["--cluster"]);
            RoundError::Failed(format!("the {side}: {message}; {remedy}"))
        }
        _ => RoundError::Failed(format!("the {side}: {message}")),
    }
}

#[cfg(test)]
mod tests {
    use truemirror_kafka::admin::Refusal;

    use super::*;

    #[test]
    fn an_authorization_error_names_the_command_that_grants_the_permission() {
        let refused = |code| AdminError::Refused {
            api: "DescribeClientQuotas",
            subject: "the cluster".into(),
            refusal: Refusal {
                code,
                message: Some("words".into()),
            },
        };
        for (code, parts) in [
            (
                ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
                vec![
                    "the source: ",
                    "words",
                    "kafka-acls.sh",
                    "--operation DescribeConfigs --cluster",
                ],
            ),
            (
                ErrorCode::UNKNOWN_SERVER_ERROR,
                vec!["the source: ", "words"],
            ),
        ] {
            let failure = round_error(
                &refused(code),
                &Tools::example(Side::Source),
                "DescribeConfigs",
            );
            let RoundError::Failed(text) = failure else {
                panic!("{failure:?}");
            };
            for part in parts {
                assert!(text.contains(part), "{part} in {text}");
            }
        }
    }
}
