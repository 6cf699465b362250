//! `truemirror verify`: compares the mirrored topics on both clusters record by record, and prints
//! the progress and the result. This file selects the topics and directions; `truemirror_verify`
//! does the comparison. The command changes nothing on either cluster.

mod json;
mod text;

use std::io::{self, Write};
use std::sync::Arc;

use clap::Args;
use indicatif::HumanCount;
use truemirror_config::{Config, Mirror};
use truemirror_coordinator::{Earlier, ReadModel, TopicSelector, Upstream};
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::side::BySide;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_inventory::{Endpoint, Listed};
use truemirror_kafka::cluster::{Cluster, ClusterError, Topics};
use truemirror_kafka::network::connect::BadAddress;
use truemirror_preflight::mirrors::{UnknownMirror, selected};
use truemirror_terminal::arguments::ConfigArgs;
use truemirror_terminal::selection::{Selection, topic_list};
use truemirror_verify::{
    PartitionHistory, Progress, ProgressView, VerifyError, VerifyOptions, VerifyReport,
};

use crate::progress::{ProgressText, with_progress};

/// Arguments of `verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// The configuration.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Only this mirror of the configuration
    #[arg(long, short, value_name = "NAME")]
    pub mirror: Option<String>,
    /// Only these topics: names, or regular expressions for whole names, separated by commas;
    /// repeatable
    #[arg(long, short, value_name = "LIST", value_parser = topic_list)]
    pub topics: Vec<String>,
    /// Only the last N offsets of each partition that both clusters have
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(1..))]
    pub last: Option<i64>,
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
}

/// Why `verify` has no result.
#[derive(Debug, thiserror::Error)]
pub enum VerifyCommandError {
    /// The configuration does not have the mirror.
    #[error(transparent)]
    UnknownMirror(#[from] UnknownMirror),
    /// An invalid address. This cannot happen, because the configuration validates addresses.
    #[error("bad bootstrap server")]
    Address(#[from] BadAddress),
    /// A cluster does not respond.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The source's cluster ID differs from the configured one.
    #[error("mirror {mirror}: the source is cluster {found}, mirror.source.cluster_id is {wanted}")]
    AnotherSource {
        /// The mirror.
        mirror: String,
        /// The cluster's id.
        found: String,
        /// The configured id.
        wanted: String,
    },
    /// Both addresses lead to the same cluster.
    #[error("mirror {mirror}: source and destination are the same cluster, {id}")]
    SameCluster {
        /// The mirror.
        mirror: String,
        /// The id of both.
        id: String,
    },
    /// Without a matching topic the result would prove nothing.
    #[error("mirror {mirror}: no topic on either cluster matches")]
    NoTopics {
        /// The mirror.
        mirror: String,
    },
    /// The comparison as a whole failed.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// The result cannot be written.
    #[error("cannot write the result")]
    Output(#[source] io::Error),
}

/// The result for one mirror.
#[derive(Debug)]
struct Verified<'a> {
    mirror: &'a str,
    report: VerifyReport,
}

/// Compares the mirrors. Prints the result on standard output and the progress on standard error.
/// Returns true if all records are equal.
///
/// # Errors
/// See [`VerifyCommandError`].
pub async fn run(config: &Config, args: &VerifyArgs) -> Result<bool, VerifyCommandError> {
    let mirrors = selected(config, args.mirror.as_deref())?;
    let destination = Cluster::new(Endpoint::destination(config).options())?;

    let mut results = Vec::new();
    for mirror in mirrors {
        results.extend(verify_mirror(config, mirror, &destination, args).await?);
    }
    destination.close().await;

    let text = if args.json {
        json::encode(&results)
    } else {
        results.iter().map(text::table).collect()
    };
    io::stdout()
        .write_all(text.as_bytes())
        .map_err(VerifyCommandError::Output)?;
    Ok(results.iter().all(|verified| verified.report.is_equal()))
}

/// Verifies one mirror. If it has a reverse mirror, there is a result for each direction in which
/// topics are mirrored.
async fn verify_mirror<'m>(
    config: &Config,
    mirror: &'m Mirror,
    destination: &Cluster,
    args: &VerifyArgs,
) -> Result<Vec<Verified<'m>>, VerifyCommandError> {
    let connection = &config.destination.connection;
    let source = Cluster::new(Endpoint::source(config, mirror).options())?;
    check_clusters(mirror, &source, destination).await?;
    let selection = Selection::from_lists_or_all(&args.topics);

    let options = VerifyOptions {
        last: args.last,
        request_timeout: connection.request_timeout,
        ..VerifyOptions::default()
    };

    let (here, there) = tokio::try_join!(states(config, destination), states(config, &source))?;
    let lacks_state_topic = here.is_none() || there.is_none();
    let here = here.unwrap_or_default();
    here.show_late_starts(&source, destination);

    let upstream = Upstream::default();
    if let Some(there) = &there {
        upstream.set(there);
    }
    let selector = TopicSelector::new(&mirror.name, &mirror.topics.filter)
        .with_states(&here)
        .with_origins(&upstream, destination);
    let copied_back = |name: &str| {
        let reverse_mirrors = there
            .as_ref()
            .zip(destination.cluster_id())
            .map(|(states, id)| states.mirrors_from(&id, &name.into()));
        reverse_mirrors
            .into_iter()
            .flatten()
            .any(|other| mirror.pair.as_deref() == Some(&*other))
    };

    let clusters = BySide {
        source: &source,
        destination,
    };
    let mut directions = vec![Direction {
        mirror: &mirror.name,
        clusters,
        here: &here,
        there: there.as_ref(),
    }];
    if let Some((pair, there)) = mirror.pair.as_deref().zip(there.as_ref()) {
        directions.push(Direction {
            mirror: pair,
            clusters: clusters.reversed(),
            here: there,
            there: Some(&here),
        });
    }

    let mut results = Vec::new();
    for direction in directions {
        let is_of_pair = direction.mirror != mirror.name;
        let is_selected = |name: &str| {
            selector.selects_name(name)
                && selection.contains(name)
                && copied_back(name) == is_of_pair
        };
        let mut report = direction.verify(&is_selected, &options).await?;

        if lacks_state_topic && !report.is_equal() {
            report.notes.push(format!(
                "truemirror cannot read the topic {} on one of the clusters, so it may report \
                 false differences: for aborted transactions and retention on a former source, and \
                 for topics that used to be compacted",
                config.state.topic
            ));
        }
        let is_empty = report.partitions.is_empty()
            && report.missing_topics.is_empty()
            && report.only_at_destination.is_empty();
        if !is_empty {
            results.push(Verified {
                mirror: direction.mirror,
                report,
            });
        }
    }

    source.close().await;
    if results.is_empty() {
        return Err(VerifyCommandError::NoTopics {
            mirror: mirror.name.clone(),
        });
    }
    Ok(results)
}

/// One direction to verify, with the state topics of its destination (`here`) and its source
/// (`there`).
struct Direction<'m, 'c> {
    mirror: &'m str,
    clusters: BySide<&'c Cluster>,
    here: &'c ReadModel,
    there: Option<&'c ReadModel>,
}

impl Direction<'_, '_> {
    async fn verify(
        &self,
        is_selected: &(dyn Fn(&str) -> bool + Send + Sync),
        options: &VerifyOptions,
    ) -> Result<VerifyReport, VerifyError> {
        let BySide {
            source,
            destination,
        } = self.clusters;
        let cluster_id = destination.cluster_id();
        let earlier = Earlier {
            mirror: &self.mirror.into(),
            here: self.here,
            there: self.there.zip(cluster_id.as_ref()),
        };

        let history = |partition: &TopicPartition, ids: BySide<TopicId>| {
            let common = earlier.renewed(partition, ids, CommonRecords::default());
            let notes = earlier.compaction_notes(&partition.topic, ids);
            PartitionHistory {
                common,
                compacted_below: notes.compacted_below(partition.partition, common),
                // Records after the offset of a switch are not copies, unless a later mirror has
                // replicated records beyond it. So the offset counts only if mirroring has not
                // restarted since it was stopped.
                switched_at: common
                    .stopped_end()
                    .and_then(|_| self.here.switched_at(earlier.mirror, partition, ids)),
            }
        };

        let progress = Arc::new(Progress::default());
        let work = truemirror_verify::verify(
            source,
            destination,
            is_selected,
            &history,
            options,
            &progress,
        );
        with_progress(
            self.mirror,
            || progress_text(self.mirror, &progress.view()),
            work,
        )
        .await
    }
}

/// Reads a cluster's state topic, to learn when each topic was mirrored, and in which direction.
async fn states(config: &Config, cluster: &Cluster) -> Result<Option<ReadModel>, ClusterError> {
    let timeout = config.destination.connection.request_timeout;
    let listed = Listed::list(cluster, Topics::All, timeout).await?;
    Ok(listed.states_or_empty(&config.state.topic).await.ok())
}

/// Checks that both clusters respond and have the right cluster ids.
async fn check_clusters(
    mirror: &Mirror,
    source: &Cluster,
    destination: &Cluster,
) -> Result<(), VerifyCommandError> {
    let nothing = || Topics::Named(Vec::new());
    tokio::try_join!(source.refresh(nothing()), destination.refresh(nothing()))?;

    let source_id = source.cluster_id();
    if let (Some(configured), Some(actual)) = (&mirror.source.cluster_id, &source_id)
        && **actual != **configured
    {
        return Err(VerifyCommandError::AnotherSource {
            mirror: mirror.name.clone(),
            found: actual.to_string(),
            wanted: configured.clone(),
        });
    }
    if let Some(id) = source_id
        && destination.cluster_id().as_ref() == Some(&id)
    {
        return Err(VerifyCommandError::SameCluster {
            mirror: mirror.name.clone(),
            id: id.to_string(),
        });
    }
    Ok(())
}

fn progress_text(mirror: &str, view: &ProgressView) -> ProgressText {
    ProgressText {
        done: view.offsets_done,
        total: view.offsets,
        bar_text: bar_message(view),
        line: format!("mirror {mirror}: {}", progress_line(view)),
    }
}

fn bar_message(view: &ProgressView) -> String {
    format!(
        "{} records, {} of {} partitions",
        HumanCount(view.records),
        HumanCount(view.partitions_done),
        HumanCount(view.partitions)
    )
}

fn progress_line(view: &ProgressView) -> String {
    if view.partitions == 0 {
        return "reading the end offsets".to_owned();
    }
    format!(
        "verified {} of {} offsets, {} records, {} of {} partitions done",
        HumanCount(view.offsets_done),
        HumanCount(view.offsets),
        HumanCount(view.records),
        HumanCount(view.partitions_done),
        HumanCount(view.partitions)
    )
}
