//! `truemirror plan`: lists the changes that `run` would make on the destination, without making
//! them. Most decisions come from the `domain` functions that `run` calls too. This file repeats a
//! few of `run`'s rules itself, and must be kept in step with them: which mirror gets a topic that
//! several select, and when ACLs and quotas are synced.
//!
//! Each submodule covers one kind of resource, and returns the rows for it.

mod acls;
pub(super) mod existing;
mod fill;
mod groups;
mod kept_copies;
pub(super) mod moved_groups;
mod quotas;
mod read_only;
mod rows;
mod state;
mod text;
mod topics;
pub(super) mod unselected;
mod users;

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_config::Config;
use truemirror_coordinator::{Pairing, ReadModel, Upstream};
use truemirror_host::boxed;
use truemirror_inventory::Endpoint;
use truemirror_readiness::Finding;

pub use self::rows::{Action, Plan, Row};
pub use self::text::Detail;
use super::mirrors::{UnknownMirror, selected};
use super::survey::topics::plan_topics;
use super::survey::{self, MirrorClusters, connect};

impl MirrorClusters<'_> {
    fn row(&self, what: &'static str, name: impl Into<String>, action: Action) -> Row {
        Row::new(&self.mirror.name, what, name, action)
    }

    /// A row about all objects of a kind.
    fn note(&self, what: &'static str, action: Action, remark: impl Into<String>) -> Row {
        self.row(what, "", action).remark(remark)
    }

    /// A row about all objects of a kind, when they cannot be read.
    fn unknown(&self, what: &'static str, error: &Finding) -> Row {
        self.note(what, Action::Unknown, error.in_one_line())
    }
}

/// Plans the mirror of this name, or all mirrors.
///
/// # Errors
/// [`UnknownMirror`]. An unreachable cluster gets a row instead.
#[boxed]
pub async fn plan(config: &Config, mirror: Option<&str>) -> Result<Plan, UnknownMirror> {
    let mut mirrors = selected(config, mirror)?;
    // If two mirrors select the same new topic, the one whose name sorts first gets it.
    mirrors.sort_by_key(|&mirror| &mirror.name);

    let mut plan = Plan::default();
    let destination = match connect(Endpoint::destination(config)).await {
        Ok(destination) => destination,
        Err(error) => {
            let row = Row::new(rows::ALL, rows::DESTINATION, "", Action::Unknown);
            plan.rows.push(row.remark(error.text));
            return Ok(plan);
        }
    };

    plan.rows
        .extend(state::rows(&config.state, &destination).await);
    let states = survey::state::read(&config.state, &destination).await;
    let states = states.unwrap_or_else(|error| {
        plan.rows
            .push(state::row(&config.state, Action::Unknown, &error));
        ReadModel::default()
    });

    let mut taken = BTreeMap::new();
    for mirror in mirrors {
        match connect(Endpoint::source(config, mirror)).await {
            Ok(source) => {
                let upstream = survey::state::of_source(&config.state, &source).await;
                let upstream = upstream.unwrap_or_else(|cause| {
                    let row = Row::new(&mirror.name, rows::SOURCE, "", Action::Unknown);
                    let name = source.name();
                    plan.rows.push(
                        row.remark(format!("cannot tell what {name} mirrors itself: {cause}")),
                    );
                    Upstream::default()
                });
                let clusters = MirrorClusters {
                    config,
                    mirror,
                    source: &source,
                    destination: &destination,
                    states: &states,
                    upstream: &upstream,
                };
                plan.rows.extend(mirror_rows(&clusters, &mut taken).await);
                source.cluster.close().await;
            }
            Err(error) => {
                let row = Row::new(&mirror.name, rows::SOURCE, "", Action::Unknown);
                plan.rows.push(row.remark(error.text));
            }
        }
    }

    destination.cluster.close().await;
    Ok(plan)
}

/// The rows of one mirror. `taken` maps topics to the previously planned mirrors that would mirror
/// them.
async fn mirror_rows(
    clusters: &MirrorClusters<'_>,
    taken: &mut BTreeMap<Arc<str>, Arc<str>>,
) -> Vec<Row> {
    if let Some(blocker) = clusters.wrong_source() {
        let id = clusters.source.listing.cluster_id.as_deref();
        let row = clusters.row(rows::SOURCE, id.unwrap_or_default(), Action::Refused);
        return vec![row.remark(blocker.in_one_line())];
    }

    let pairing = Box::pin(survey::topics::pairing(clusters)).await;
    let pairing = pairing.as_ref();
    let topics = plan_topics(clusters, pairing, taken).await;
    let mut rows = topics::rows(clusters, &topics);
    rows.extend(unselected::rows(clusters));
    rows.extend(kept_copies::rows(clusters));
    let existing = existing::plan(clusters, &topics).await;
    rows.extend(existing.rows);
    rows.extend(fill::rows(clusters, &topics, &existing.restarts.deleted).await);

    rows.extend(read_only::rows(clusters, &topics).await);
    rows.extend(groups::rows(clusters, &topics, existing.restarts).await);

    // ACLs and quotas are synced only while a topic is being mirrored. If mirroring of all topics
    // is stopped, the clients have moved to the destination.
    if topics::any_is_active(&topics) {
        rows.extend(acls::rows(clusters, pairing).await);
        if clusters.mirror.quotas.sync && pairing.is_none_or(Pairing::copies_cluster_settings) {
            rows.extend(quotas::rows(clusters, pairing).await);
        }
    }

    rows.extend(users::rows(clusters).await);
    rows
}
