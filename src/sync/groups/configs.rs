//! The job that copies group configs (Kafka 4.0 and later) from the source to the destination,
//! while at least one topic is mirrored. Each mirror records a reference for each key that it has
//! copied. That way the keys can be removed later, and mirrors that share a destination do not undo
//! each other's changes. `domain::job_steps` decides which keys change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tracing::{info, warn};
use truemirror_config::{NameFilter, TopicFilter};
use truemirror_domain::job_steps::group_config_step;
use truemirror_domain::references::GroupConfigReferences;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::group_records::{GroupKey, GroupValue, copied_configs};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::status::JobName;
use truemirror_domain::topics::configs::in_words;
use truemirror_domain::topics::desired::{ConfigChange, Values};
use truemirror_inventory::group_configs::synced_group_configs;
use truemirror_kafka::admin::{Refusal, is_retriable_admin_error};
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::configs::{alter_group_configs, read_group_configs};
use truemirror_wire::error_code::ErrorCode;

use crate::groups::records::RoundRecords;
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::rounds::{ReportedJob, Schedule, run_rounds};

/// Copies the configs of the groups that match `filter` and read the selected `topics`, every
/// `interval` until the mirror stops.
#[truemirror_host::boxed]
pub async fn run(
    context: MirrorContext,
    filter: NameFilter,
    topics: TopicFilter,
    interval: Duration,
) {
    let schedule = Schedule {
        interval: interval.min(context.refresh_interval),
        // If a run times out, the next one does the rest.
        deadline: context.request_timeout.saturating_mul(10),
    };
    let job = GroupConfigCopy {
        context: context.clone(),
        filter,
        topics,
        logged_denied: false,
        logged_conflicts: BTreeSet::new(),
        failure: None,
    };
    run_rounds(&context, JobName::GroupConfigs, schedule, job).await;
}

struct GroupConfigCopy {
    context: MirrorContext,
    filter: NameFilter,
    topics: TopicFilter,
    /// True once it has been logged that the source denies access to a group's configs.
    logged_denied: bool,
    /// The groups for which it has been logged that another mirror sets different values.
    logged_conflicts: BTreeSet<Arc<str>>,
    /// The first error of the current run.
    failure: Option<RoundError>,
}

impl ReportedJob for GroupConfigCopy {
    async fn round(&mut self) -> Option<Result<(), RoundError>> {
        let is_mirrored = |desired| desired == DesiredState::Mirroring;
        if !self.context.has_topic(is_mirrored) || !self.context.copies_cluster_settings() {
            self.context.jobs.clear_error(JobName::GroupConfigs);
            return None;
        }
        if !self.context.source_contact.view().reachable {
            return None;
        }

        self.failure = None;
        let has_configs = self.copy().await;
        match (has_configs, self.failure.take()) {
            (Err(error), _) | (_, Some(error)) => Some(Err(error)),
            (Ok(true), None) => Some(Ok(())),
            // Most clusters have no such configs, and their status does not show this job.
            (Ok(false), None) => {
                self.context.jobs.rest(JobName::GroupConfigs);
                None
            }
        }
    }
}

/// Stores in the state topic that this mirror has copied these config keys of a group.
async fn record_keys(
    records: &mut RoundRecords,
    group: &Arc<str>,
    keys: BTreeSet<Arc<str>>,
) -> Result<(), RoundError> {
    let key = GroupKey::Configs {
        group: Arc::clone(group),
    };
    let value = (!keys.is_empty()).then_some(GroupValue::Configs(keys));
    records
        .write(vec![(key, value)])
        .await
        .map_err(RoundError::unreached)
}

impl GroupConfigCopy {
    /// Copies the group configs once. Returns false if there are none to copy.
    async fn copy(&mut self) -> Result<bool, RoundError> {
        let context = self.context.clone();
        let mut records = RoundRecords::read(&context)
            .await
            .map_err(RoundError::unreached)?;
        let copied = copied_configs(&records.all);
        let source = self.read_source(copied.keys().cloned().collect()).await?;
        if source.is_empty() {
            return Ok(false);
        }

        let groups: Vec<_> = source.iter().map(|(group, _)| Arc::clone(group)).collect();
        let at_destination =
            read_group_configs(&context.destination, &groups, context.request_timeout).await;
        let mut at_destination = at_destination.map_err(RoundError::unreached)?.ok_or_else(
            || {
                let message = "the destination is older than Kafka 4.0 and does not support group \
                               configs: upgrade it, or add the groups to mirror.groups.exclude";
                RoundError::Failed(message.to_owned())
            },
        )?;

        let mut references = context
            .states
            .model()
            .group_config_references(&context.mirror);
        for (group, values) in source {
            let current = match at_destination.remove(&group) {
                Some(Ok(current)) => current,
                Some(Err(refusal)) => {
                    self.refused(Side::Destination, &group, "DescribeConfigs", &refusal);
                    continue;
                }
                None => continue,
            };

            // A key is referenced before it is set, so that a later run can find and remove every
            // copied config.
            let recorded = copied.get(&group).cloned().unwrap_or_default();
            let keys: BTreeSet<Arc<str>> = values.keys().cloned().collect();
            if !keys.is_subset(&recorded) {
                record_keys(&mut records, &group, &keys | &recorded).await?;
            }

            if recorded
                .difference(&keys)
                .any(|key| references.has(&group, key))
            {
                references = self
                    .give_up_keys(&mut records, &group, &keys, &recorded)
                    .await?;
            }
            let configs = BySide {
                source: &values,
                destination: &current,
            };
            let step = group_config_step(&group, configs, &recorded, &references);
            self.log_conflict(&group, &step.contested);

            let is_applied = self.alter(&group, &step.changes).await?;
            if is_applied && !recorded.is_subset(&keys) {
                record_keys(&mut records, &group, keys).await?;
            }
        }
        Ok(true)
    }

    /// Withdraws this mirror's references to the keys that are not in `source_keys`, and returns
    /// the references that the other mirrors have after that. Because of this order, if two mirrors
    /// give up a key at the same moment, at least one of them finds it unreferenced and removes the
    /// config.
    async fn give_up_keys(
        &self,
        records: &mut RoundRecords,
        group: &Arc<str>,
        source_keys: &BTreeSet<Arc<str>>,
        recorded: &BTreeSet<Arc<str>>,
    ) -> Result<GroupConfigReferences, RoundError> {
        let states = &self.context.states;
        record_keys(records, group, source_keys.clone()).await?;

        let is_read = states.read_to_end(self.context.request_timeout).await;
        let references = states.model().group_config_references(&self.context.mirror);

        // Restore the references to the keys that this mirror must remove, until their configs are
        // gone. A later run can then repeat a removal that failed.
        let to_remove = recorded
            .iter()
            .filter(|key| !is_read || !references.has(group, key));
        let kept = source_keys.iter().chain(to_remove).cloned().collect();
        record_keys(records, group, kept).await?;

        if !is_read {
            let what = "the state topic of the destination";
            return Err(RoundError::Unreached(what.to_owned()));
        }
        Ok(references)
    }

    /// Warns once if another mirror sets a different value. `contested` has the changes that
    /// another mirror would undo. A removal that is skipped because another mirror still references
    /// the key is not a conflict.
    fn log_conflict(&mut self, group: &Arc<str>, contested: &[ConfigChange]) {
        let Some((key, _)) = contested.iter().find(|(_, value)| value.is_some()) else {
            self.logged_conflicts.remove(group);
            return;
        };

        if self.logged_conflicts.insert(Arc::clone(group)) {
            warn!(
                mirror = %self.context.mirror, %group, %key,
                "another mirror syncs a different value for this group config, and the destination \
                 keeps that value; use the same value on both sources, or add the group to \
                 mirror.groups.exclude of one mirror"
            );
        }
    }

    /// Reads the configs on the source, for the groups that have any and for the groups whose
    /// configs were `copied` earlier.
    async fn read_source(
        &mut self,
        copied: BTreeSet<Arc<str>>,
    ) -> Result<Vec<(Arc<str>, Values)>, RoundError> {
        let source = &self.context.source;
        let timeout = self.context.request_timeout;
        let described =
            synced_group_configs(source, &self.filter, &self.topics, &copied, timeout).await;
        let described = described.map_err(RoundError::unreached)?;

        let mut groups = Vec::new();
        for (group, values) in described {
            match values {
                Ok(values) => groups.push((group, values)),
                // The permission is optional, and the group may have no configs.
                Err(refusal) if refusal.code == ErrorCode::GROUP_AUTHORIZATION_FAILED => {
                    self.log_denied_once(&group);
                }
                Err(refusal) => self.refused(Side::Source, &group, "DescribeConfigs", &refusal),
            }
        }
        Ok(groups)
    }

    fn log_denied_once(&mut self, group: &str) {
        if std::mem::replace(&mut self.logged_denied, true) {
            return;
        }

        let tools = self.context.source.tools();
        info!(
            mirror = %self.context.mirror, %group,
            "truemirror cannot sync a group's configs without DescribeConfigs on it; {}",
            tools.remedy(&["DescribeConfigs"], &["--group", group])
        );
    }

    /// Applies the changes, and returns true if the destination accepted all of them. A rejected
    /// value does not keep the others from being set.
    async fn alter(
        &mut self,
        group: &Arc<str>,
        changes: &[ConfigChange],
    ) -> Result<bool, RoundError> {
        if changes.is_empty() {
            return Ok(true);
        }
        let Err(refusal) = self.send(group, changes).await? else {
            return Ok(true);
        };

        if !refusal.code.is_config_error() {
            self.refused(Side::Destination, group, "AlterConfigs", &refusal);
            return Ok(false);
        }

        for change in changes {
            if let Err(refusal) = self.send(group, std::slice::from_ref(change)).await? {
                let config = in_words(&change.0, change.1.as_deref());
                self.failure.get_or_insert_with(|| {
                    RoundError::Failed(format!(
                        "the destination rejects {config} for group {}: {refusal}; allow the value \
                         on its brokers, or change it on the source",
                        in_prose(group)
                    ))
                });
            }
        }
        Ok(false)
    }

    async fn send(
        &self,
        group: &Arc<str>,
        changes: &[ConfigChange],
    ) -> Result<Result<(), Refusal>, RoundError> {
        let connection = self.context.destination.any(Lane::Changes).await;
        let connection = connection.map_err(RoundError::unreached)?;
        let timeout = self.context.request_timeout;
        let outcome = alter_group_configs(&connection, group, changes, timeout).await;
        let outcome = outcome.map_err(RoundError::unreached)?;

        if outcome.is_ok() {
            for (key, value) in changes {
                let config = in_words(key, value.as_deref());
                info!(mirror = %self.context.mirror, %group, %config, "group config changed");
            }
        }
        Ok(outcome)
    }

    /// Stores an error as the outcome of the current run. `operation` is the ACL operation that the
    /// request needs.
    fn refused(&mut self, side: Side, group: &str, operation: &str, refusal: &Refusal) {
        let message = format!(
            "configs of group {} on the {side}: {refusal}",
            in_prose(group)
        );
        let tools = self.context.tools(side);
        self.failure.get_or_insert_with(|| match refusal.code {
            ErrorCode::GROUP_AUTHORIZATION_FAILED => {
                let remedy = tools.remedy(&[operation], &["--group", group]);
                RoundError::Failed(format!("{message}; {remedy}"))
            }
            code if is_retriable_admin_error(code) => RoundError::Retriable(message),
            _ => RoundError::Failed(message),
        });
    }
}
