//! `truemirror replay`: sends the records in rescue topics to the active cluster. Rescue topics of
//! the same topic on the same cluster are *siblings*, and may contain the same records.
//!
//! This file selects the rescue topics, runs their jobs and prints the result.
//! `truemirror_rescue::replay` reads and sends the records.

mod dialogue;
mod job;
mod report;
mod summary;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::Arc;

use clap::Args;
use truemirror_config::{Config, Mirror};
use truemirror_domain::names::abridged;
use truemirror_domain::replay::choice::{Choice, Handled, LeftOut, SelectedBy, left_out};
use truemirror_preflight::mirrors::{UnknownMirror, selected};
use truemirror_rescue::replay::clusters::{
    Clusters, ClustersError, ListedRescueTopic, late_offsets,
};
use truemirror_rescue::replay::{
    ClusterTopic, Journal, OnWarning, ReadUpTo, Replay, ReplayError, ReplaySummary, Sibling,
};
use truemirror_terminal::arguments::ConfigArgs;
use truemirror_terminal::selection::{Selection, topic_list};
use truemirror_terminal::stdin::StdinError;

use self::job::{Job, Mode};
use self::report::{Ending, Row};
use self::summary::Summary;
use crate::exit;

/// Arguments of `replay`.
#[derive(Debug, Args)]
pub struct ReplayArgs {
    #[command(flatten)]
    pub config: ConfigArgs,
    /// Only this mirror of the configuration. In a pair, either name covers both directions
    #[arg(long, short, value_name = "NAME")]
    pub mirror: Option<String>,
    /// Only the rescue topics of these topics, or these rescue topics
    ///
    /// Names, or regular expressions for whole names, separated by commas; repeatable
    #[arg(long, short, value_name = "LIST", value_parser = topic_list)]
    pub topics: Vec<String>,
    /// All rescue topics, which is the default
    #[arg(long, conflicts_with = "topics")]
    pub all: bool,
    /// Count the records and check the topics, but send nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask, and delete no rescue topic
    #[arg(long, short)]
    pub yes: bool,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
    /// Replay into a compacted topic even if an old value could overwrite a newer one
    #[arg(long)]
    pub risk_old_values: bool,
}

/// Why `replay` has no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayCommandError {
    #[error(transparent)]
    UnknownMirror(#[from] UnknownMirror),
    #[error(
        "this command writes records to the active cluster, and cannot ask for confirmation \
         without a terminal. Add --yes to proceed, or --dry-run for a preview."
    )]
    NoConsent,
    #[error("there is no rescue topic for {0}. To see the rescue topics, run: truemirror status")]
    NoRescueTopic(Arc<str>),
    #[error(
        "{cluster} has late writes that are not in a rescue topic yet: {offsets}\n\
         For the steps to recover them, run: truemirror status"
    )]
    NotRescued { cluster: String, offsets: String },
    #[error(transparent)]
    Clusters(#[from] ClustersError),
    #[error(transparent)]
    Replay(#[from] ReplayError),
    #[error(transparent)]
    Prompt(#[from] StdinError),
    #[error("nothing was sent or deleted")]
    Declined,
    #[error("cannot write the result")]
    Output(#[source] io::Error),
}

impl ReplayCommandError {
    pub(crate) const fn is_usage(&self) -> bool {
        matches!(self, Self::UnknownMirror(_) | Self::NoConsent)
    }
}

pub(crate) async fn run(config: &Config, args: &ReplayArgs) -> Result<Summary, ReplayCommandError> {
    let needs_consent = !args.dry_run && !args.yes;
    if needs_consent && !truemirror_host::is_stdin_terminal() {
        return Err(ReplayCommandError::NoConsent);
    }

    let jobs = find_jobs(config, args, &Selection::from_lists_or_all(&args.topics)).await?;
    if jobs.is_empty() && !args.json {
        refuse_late_records(config, args).await?;
    }

    let mut confirmed_warnings = Vec::new();
    let rows = if args.dry_run {
        run_jobs(&jobs, Mode::Preview).await
    } else if args.yes || jobs.is_empty() {
        run_jobs(&jobs, Mode::Send).await
    } else {
        let previews = run_jobs(&jobs, Mode::Preview).await;
        confirmed_warnings = report::warnings(&previews);
        let choices = dialogue::ask(&previews).await?;
        Box::pin(carry_out(config, args, &jobs, &choices)).await?
    };

    let text = if args.json {
        report::json(&rows)
    } else {
        report::text(&rows, &confirmed_warnings)
    };
    let written = io::stdout().write_all(text.as_bytes());
    written.map_err(ReplayCommandError::Output)?;
    let summary = Summary::of(&rows);
    if summary.exit_code == exit::DONE {
        refuse_late_records(config, args).await?;
    }
    Ok(summary)
}

/// Replays and discards the `shown` rescue topics as the operator has chosen, and deletes those
/// that are done.
async fn carry_out(
    config: &Config,
    args: &ReplayArgs,
    shown: &[Job<'_>],
    choices: &[Choice],
) -> Result<Vec<Row>, ReplayCommandError> {
    let chosen = |wanted| {
        let jobs = shown.iter().zip(choices);
        Vec::from_iter(
            jobs.filter(|(_, choice)| **choice == wanted)
                .map(|(job, _)| job),
        )
    };
    let (replayed, discarded) = (chosen(Choice::Replay), chosen(Choice::Discard));
    let is_among = |jobs: &[&Job<'_>], place: &ClusterTopic| {
        jobs.iter().any(|job| job.rescue.place.is_same(place))
    };

    // The active cluster may have changed while the prompt was open, so the jobs are planned again.
    let names = replayed
        .iter()
        .map(|job| job.rescue.place.topic.to_string());
    let mut jobs = find_jobs(config, args, &Selection::of(&Vec::from_iter(names))).await?;
    jobs.retain(|job| is_among(&replayed, &job.rescue.place));

    let mut rows = run_jobs(&jobs, Mode::Send).await;
    for (job, row) in jobs.iter().zip(&mut rows) {
        row.unfinished_siblings
            .retain(|sibling| !is_among(&discarded, sibling));
        if row.is_needless() {
            row.deletion = Some(job.delete().await);
        }
    }

    for job in discarded {
        rows.push(Row {
            deletion: Some(job.delete().await),
            ..job.row(Ending::Discarded, ReplaySummary::default())
        });
    }
    Ok(rows)
}

/// Fails if producers wrote to the old cluster after mirroring was stopped, and those records are
/// not in a rescue topic yet. Exit code 0 would imply that the active cluster has all records of
/// the selected topics.
async fn refuse_late_records(config: &Config, args: &ReplayArgs) -> Result<(), ReplayCommandError> {
    const NAMED_PARTITIONS: usize = 20;
    let selection = Selection::from_lists_or_all(&args.topics);

    for mirror in mirrors(config, args.mirror.as_deref())? {
        let mut by_topic = late_offsets(config, mirror).await?;
        by_topic.retain(|topic, _| selection.contains(topic));

        let offsets = Vec::from_iter(by_topic.into_values().flatten());
        if !offsets.is_empty() {
            return Err(ReplayCommandError::NotRescued {
                cluster: config.cluster_names(mirror).source,
                offsets: abridged(&offsets, NAMED_PARTITIONS),
            });
        }
    }
    Ok(())
}

/// Returns the mirror that has this name, or whose reverse mirror has it. Returns all mirrors if
/// there is no name.
fn mirrors<'c>(config: &'c Config, name: Option<&str>) -> Result<Vec<&'c Mirror>, UnknownMirror> {
    let has_this_pair = |mirror: &&Mirror| name.is_some() && mirror.pair.as_deref() == name;
    match config.mirrors.iter().find(has_this_pair) {
        Some(mirror) => Ok(vec![mirror]),
        None => selected(config, name),
    }
}

async fn find_jobs<'c>(
    config: &'c Config,
    args: &ReplayArgs,
    selection: &Selection,
) -> Result<Vec<Job<'c>>, ReplayCommandError> {
    let mut jobs = Vec::new();
    for mirror in mirrors(config, args.mirror.as_deref())? {
        if let Some(clusters) = Clusters::read(config, mirror).await? {
            add_jobs(&mut jobs, &clusters, selection, config, args).await?;
        }
    }

    for name in selection.names.iter().cloned() {
        if !jobs
            .iter()
            .any(|job| job.rescue.topic == name || job.rescue.place.topic == name)
        {
            return Err(ReplayCommandError::NoRescueTopic(name));
        }
    }
    Ok(jobs)
}

/// Adds the selected rescue topics of one mirror. Older ones come first.
async fn add_jobs<'c>(
    jobs: &mut Vec<Job<'c>>,
    clusters: &Clusters<'c>,
    selection: &Selection,
    config: &'c Config,
    args: &ReplayArgs,
) -> Result<(), ReplayError> {
    let rescue_topics = clusters.rescue_topics();
    let mut journal = Journal::default();
    if !rescue_topics.is_empty() {
        for (_, site) in clusters.sites().iter() {
            journal.read_at(site, ReadUpTo::Decided).await?;
        }
    }

    // Only the selected rescue topics and their siblings are read, each of them once.
    let selected = rescue_topics
        .iter()
        .filter(|rescue| selected_by(selection, rescue).is_some());
    let topics: BTreeSet<_> = selected
        .map(|rescue| (&rescue.topic, rescue.side))
        .collect();
    let mut states = Vec::new();
    for rescue in &rescue_topics {
        if topics.contains(&(&rescue.topic, rescue.side)) {
            let is_only_one = !rescue_topics
                .iter()
                .any(|other| are_of_same_topic(rescue, other));
            let records = rescue.place.sum_of_ends().await?;
            states.push((
                rescue,
                handled(rescue, records, is_only_one, clusters, &journal),
                records,
            ));
        }
    }

    for &(rescue, handled, records) in &states {
        let place = &rescue.place;
        let Some(selected_by) = selected_by(selection, rescue) else {
            continue;
        };
        if jobs.iter().any(|job| job.rescue.place.is_same(place)) {
            continue;
        }

        let mut siblings = Vec::new();
        let mut unfinished_siblings = Vec::new();
        for (other, state, _) in states
            .iter()
            .filter(|(other, ..)| are_siblings(rescue, other, clusters))
        {
            let replays_it =
                |job: &Job<'_>| job.replay.is_ok() && job.rescue.place.is_same(&other.place);
            siblings.push(Sibling {
                place: other.place.clone(),
                kept_from: clusters.kept_from(other),
                goes_first: jobs.iter().any(replays_it),
            });
            if matches!(state, Handled::NotYet | Handled::Unknown) {
                unfinished_siblings.push(other.place.clone());
            }
        }

        let route = match (
            left_out(&rescue.topic, selected_by, handled),
            clusters.route(rescue),
        ) {
            (Some(cause), _) => Err(Ending::LeftOut(cause)),
            (None, Err(cause)) => Err(Ending::Failed(cause.to_string())),
            (None, Ok(route))
                if selected_by == SelectedBy::Pattern
                    && clusters.is_streams_output(&route).await =>
            {
                Err(Ending::LeftOut(LeftOut::StreamsOutput))
            }
            (None, Ok(route)) => Ok(route),
        };
        let replay = route.map(|route| Replay {
            rescue: place.clone(),
            route,
            siblings,
            kept_from: clusters.kept_from(rescue),
            stops: clusters.stops(rescue),
            journal_replicas: config.state.replication_factor,
            on_warning: if args.risk_old_values {
                OnWarning::Send
            } else {
                OnWarning::Refuse
            },
        });
        jobs.push(Job {
            config,
            mirror: clusters.mirror,
            rescue: rescue.clone(),
            records,
            unfinished_siblings,
            replay,
        });
    }
    Ok(())
}

fn handled(
    rescue: &ListedRescueTopic,
    records: i64,
    is_only_one: bool,
    clusters: &Clusters<'_>,
    journal: &Journal,
) -> Handled {
    let place = &rescue.place;
    if journal.is_complete(&place.topic, place.topic_id, records) {
        Handled::Replayed
    } else if clusters
        .early_rescue(rescue)
        .is_some_and(|early| early.is_redundant())
    {
        Handled::Redundant
    } else if clusters.has_old_records(rescue) {
        Handled::OldRecords { is_only_one }
    } else if clusters.is_acknowledged(rescue) {
        Handled::Acknowledged
    } else if journal.has_lost_progress(place, clusters.journal_id(rescue.side.other())) {
        Handled::Unknown
    } else {
        Handled::NotYet
    }
}

fn selected_by(selection: &Selection, rescue: &ListedRescueTopic) -> Option<SelectedBy> {
    let own_name = &rescue.place.topic;
    if selection.name_set.contains(own_name) {
        return Some(SelectedBy::OwnName);
    }
    if selection.name_set.contains(&rescue.topic) {
        return Some(SelectedBy::TopicName);
    }

    let matches = selection.contains(own_name) || selection.contains(&rescue.topic);
    matches.then_some(SelectedBy::Pattern)
}

/// Whether two different rescue topics were saved from the same topic on the same cluster. A rescue
/// topic on the other cluster does not count. If it has an identical record, that record was
/// replayed to its old offset and then lost again, so it must be sent again.
fn are_of_same_topic(one: &ListedRescueTopic, other: &ListedRescueTopic) -> bool {
    one.topic == other.topic && one.side == other.side && !one.place.is_same(&other.place)
}

/// Whether two rescue topics are siblings. One that holds the records of a topic from before it was
/// deleted and recreated has no siblings, because its offsets are unrelated to those of the other
/// rescue topics.
fn are_siblings(
    one: &ListedRescueTopic,
    other: &ListedRescueTopic,
    clusters: &Clusters<'_>,
) -> bool {
    are_of_same_topic(one, other)
        && !clusters.has_old_records(one)
        && !clusters.has_old_records(other)
}

/// Runs the jobs in order. After a failure, later rescue topics of the same topic are held back to
/// preserve the record order. Other topics continue.
async fn run_jobs(jobs: &[Job<'_>], mode: Mode) -> Vec<Row> {
    let mut failed_topics = BTreeSet::new();
    let mut rows = Vec::new();
    for job in jobs {
        let topic = &job.rescue.topic;
        let mut outcome = ReplaySummary::default();
        let ending = if job.replay.is_ok() && failed_topics.contains(topic) {
            Ending::Failed(
                "an older rescue topic of the same topic must be replayed first".to_owned(),
            )
        } else {
            job.run(mode, &mut outcome).await
        };

        if matches!(ending, Ending::Failed(_)) {
            failed_topics.insert(topic);
        }
        rows.push(job.row(ending, outcome));
    }

    let replayed = rows.iter().filter(|row| row.ending == Ending::Replayed);
    let replayed = Vec::from_iter(replayed.map(|row| row.rescue.clone()));
    for row in &mut rows {
        row.unfinished_siblings
            .retain(|sibling| !replayed.iter().any(|place| place.is_same(sibling)));
    }
    rows
}
