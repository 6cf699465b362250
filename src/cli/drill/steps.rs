//! The steps of `truemirror drill`, in order: fill a temporary topic (the canary) on the source,
//! mirror it, stop mirroring, then produce to and consume from its copy on the destination. Each
//! step has a time limit and a row in the report. No step touches any other topic.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;
use truemirror_domain::address::Address;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::status::JobName;
use truemirror_kafka::network::connection::Connection;
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::network::peer::connect;
use truemirror_terminal::output::counted;
use truemirror_wire::mirror_rpc::{
    DescribeClusterMirrorsRequest, MirrorTopicName, StopMirrorTopicsRequest,
};
use truemirror_wire::records::Record;

use super::canary::{Canary, POLL_INTERVAL, StepError};
use super::report::{DrillReport, Loss};

const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The job that creates the ACL retries a temporary error within this time, so only an error that
/// lasts longer fails the drill.
const JOB_RETRY: Duration = Duration::from_secs(7);

/// Records at the source before the mirror begins.
const FIRST_RECORDS: i64 = 1_000;

/// The offset that the group commits among the first records.
const GROUP_OFFSET: i64 = 500;

/// The number of records in each later write, to either cluster.
const RECORDS_PER_WRITE: i64 = 10;

/// How long the drill produces to the source while the mirror runs.
const LOAD_DURATION: Duration = Duration::from_secs(3);

/// The value that later steps need, and the text for the column RESULT.
type StepResult<T> = Result<(T, String), StepError>;

/// Deletes any leftovers of an interrupted drill, then creates and fills the canary topic.
pub(super) async fn prepare(canary: &Canary, report: &mut DrillReport) -> Result<(), StepError> {
    let name = "delete topics of an interrupted drill";
    step(report, name, delete_topics(canary)).await?;

    let name = "create a topic and a group at the source";
    step(report, name, fill_source(canary)).await
}

/// Mirrors the canary topic, stops mirroring it, and then produces and consumes at the destination.
pub(super) async fn fail_over(
    canary: &Canary,
    listener: &Address,
    report: &mut DrillReport,
) -> Result<(), StepError> {
    let tasks = TaskTracker::new();
    let work = wait_until_mirrored(canary, listener, &tasks);
    let connection = step(report, "mirror the topic to the destination", work).await?;

    if canary.copies_groups {
        let work = wait_until_group_is_copied(canary);
        step(report, "copy the offset of the group", work).await?;
    }
    if canary.denies_writes {
        let work = wait_until_denied(&connection, canary);
        step(report, "deny writes to the copy", work).await?;
    }

    let work = measure_loss(canary);
    let (source_end, loss) = step(report, "write to the source", work).await?;
    report.rpo = Some(loss);

    let stopped_at = Instant::now();
    let work = stop_mirror(&connection, canary, source_end);
    step(report, "stop the mirror", work).await?;
    let copy_end = step(report, "write to the copy", write_to_copy(canary)).await?;
    report.rto_seconds = Some(stopped_at.elapsed().as_secs_f64());

    let work = read_with_group(canary, source_end, copy_end);
    step(report, "read on with the group", work).await
}

/// Deletes the topics of the drill. The report has the outcome.
pub(super) async fn clean_up(canary: &Canary, report: &mut DrillReport) {
    let name = "delete the topics of the drill";
    step(report, name, delete_topics(canary)).await.ok();
}

/// Runs one step and adds it to the report.
async fn step<T>(
    report: &mut DrillReport,
    name: &'static str,
    work: impl Future<Output = StepResult<T>>,
) -> Result<T, StepError> {
    let started_at = Instant::now();
    let result = timeout(STEP_TIMEOUT, work).await.unwrap_or_else(|_| {
        Err(StepError(format!(
            "did not complete within {STEP_TIMEOUT:?}"
        )))
    });

    let outcome = match &result {
        Ok((_, text)) => Ok(text.clone()),
        Err(error) => Err(error.clone()),
    };
    report.add(name, started_at.elapsed(), &outcome);
    result.map(|(value, _)| value)
}

async fn delete_topics(canary: &Canary) -> StepResult<()> {
    let count = canary.remove().await?;
    Ok(((), counted(count, "topic")))
}

async fn fill_source(canary: &Canary) -> StepResult<()> {
    canary.create().await?;
    let mut writer = canary.writer(&canary.source).await?;
    let end = writer.write(FIRST_RECORDS).await?;
    if !canary.copies_groups {
        return Ok(((), format!("{end} records; mirror.groups.sync is false")));
    }

    canary.commit(&canary.source, GROUP_OFFSET).await?;
    Ok(((), format!("{end} records, group at offset {GROUP_OFFSET}")))
}

/// Connects to the drill's truemirror, and waits until it has copied the first records.
async fn wait_until_mirrored(
    canary: &Canary,
    listener: &Address,
    tasks: &TaskTracker,
) -> StepResult<Connection> {
    let connection = loop {
        let client = "truemirror-drill".into();
        match connect(listener, &Secured::default(), client, STEP_TIMEOUT, tasks).await {
            Ok(connection) => break connection,
            // The listener is about to open.
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    };

    wait_for_state(
        &connection,
        canary,
        PartitionState::Mirroring,
        FIRST_RECORDS,
    )
    .await?;
    Ok((connection, String::new()))
}

async fn wait_until_group_is_copied(canary: &Canary) -> StepResult<()> {
    while canary.committed(&canary.destination).await? != GROUP_OFFSET {
        sleep(POLL_INTERVAL).await;
    }
    Ok(((), String::new()))
}

/// Stops mirroring, and waits until the copy has all records up to `source_end` and is writable.
async fn stop_mirror(connection: &Connection, canary: &Canary, source_end: i64) -> StepResult<()> {
    let request = StopMirrorTopicsRequest {
        mirror_name: Arc::clone(&canary.name),
        topics: vec![MirrorTopicName {
            topic_name: Arc::clone(&canary.name),
        }],
        ..StopMirrorTopicsRequest::default()
    };
    let response = connection.call(&request, STEP_TIMEOUT).await?;
    if !response.error_code.is_none() {
        let message = response.error_message.unwrap_or_else(|| "".into());
        return Err(StepError(format!("{} {message}", response.error_code)));
    }

    wait_for_state(connection, canary, PartitionState::Stopped, source_end).await?;
    // Wait until the ACL that denies writes is gone. The drill runs as a superuser, so its own
    // write would succeed even with the ACL in place, and would not prove that the topic is
    // writable.
    while canary.denies_writes && canary.is_denied().await? {
        sleep(POLL_INTERVAL).await;
    }
    Ok(((), String::new()))
}

/// Produces to the destination, and returns the new end offset.
async fn write_to_copy(canary: &Canary) -> StepResult<i64> {
    let mut writer = canary.writer(&canary.destination).await?;
    let end = writer.write(RECORDS_PER_WRITE).await?;
    Ok((end, format!("{RECORDS_PER_WRITE} records")))
}

/// Consumes the copy from the group's synced offset. Each record must have its own offset as its
/// value, and none may be missing.
async fn read_with_group(canary: &Canary, source_end: i64, copy_end: i64) -> StepResult<()> {
    let from = if canary.copies_groups {
        canary.committed(&canary.destination).await?
    } else {
        0
    };
    let records = canary.read(&canary.destination, from, copy_end).await?;

    let has_own_offset =
        |record: &Record| record.value.as_deref() == Some(record.offset.to_string().as_bytes());
    if let Some(other) = records.iter().find(|record| !has_own_offset(record)) {
        return Err(StepError(format!(
            "the record at offset {} differs from the source",
            other.offset
        )));
    }

    // The remaining records of the source, and then those that were written to the copy.
    let expected = source_end
        .saturating_sub(from)
        .saturating_add(RECORDS_PER_WRITE);
    let count = i64::try_from(records.len()).unwrap_or(i64::MAX);
    if count != expected {
        return Err(StepError(format!(
            "the group consumed {count} records instead of {expected}"
        )));
    }

    if canary.copies_groups {
        canary.commit(&canary.destination, copy_end).await?;
    }
    Ok(((), format!("{count} records, starting at offset {from}")))
}

/// Waits until the partition is in `state` and the copy has at least `records` records.
async fn wait_for_state(
    connection: &Connection,
    canary: &Canary,
    state: PartitionState,
    records: i64,
) -> Result<(), StepError> {
    let request = DescribeClusterMirrorsRequest {
        mirror_names: vec![Arc::clone(&canary.name)],
        ..DescribeClusterMirrorsRequest::default()
    };

    loop {
        let response = connection.call(&request, STEP_TIMEOUT).await?;
        let topics = response.mirrors.iter().flat_map(|mirror| &mirror.topics);
        for partition in topics.flat_map(|topic| &topic.partitions) {
            if *partition.state_value == *PartitionState::Failed.name() {
                let message = partition.reason.clone().unwrap_or_default();
                return Err(StepError(format!("the partition is FAILED: {message}")));
            }
            if *partition.state_value == *state.name()
                && canary.end(&canary.destination).await? >= records
            {
                return Ok(());
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until an ACL denies writes to the copy. Fails with the error of the job that creates the
/// ACL.
async fn wait_until_denied(connection: &Connection, canary: &Canary) -> StepResult<()> {
    let request = DescribeClusterMirrorsRequest::default();
    let mut failing_since = None;

    while canary.is_denied().await != Ok(true) {
        let response = connection.call(&request, STEP_TIMEOUT).await?;
        let mut jobs = response.mirrors.iter().flat_map(|mirror| &mirror.jobs);
        let job = jobs.find(|job| *job.name == *JobName::ReadOnly.name());
        if let Some(error) = job.and_then(|job| job.error_message.as_deref())
            && failing_since.get_or_insert_with(Instant::now).elapsed() > JOB_RETRY
        {
            return Err(StepError(error.to_owned()));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(((), String::new()))
}

/// Produces to the source, and compares the end offsets of both clusters after each write. Returns
/// the source's end offset and the most that a failover would have lost.
async fn measure_loss(canary: &Canary) -> StepResult<(i64, Loss)> {
    let started_at = Instant::now();
    let mut writer = canary.writer(&canary.source).await?;
    // The end offset and the time of each write that the copy does not have yet.
    let mut uncopied: VecDeque<(i64, Instant)> = VecDeque::new();
    let mut loss = Loss::default();

    loop {
        let end = writer.write(RECORDS_PER_WRITE).await?;
        uncopied.push_back((end, Instant::now()));

        let copy_end = canary.end(&canary.destination).await?;
        while uncopied.pop_front_if(|(end, _)| *end <= copy_end).is_some() {}

        loss.records = loss.records.max(end.saturating_sub(copy_end));
        let oldest_age = uncopied
            .front()
            .map_or(0.0, |(_, at)| at.elapsed().as_secs_f64());
        loss.seconds = loss.seconds.max(oldest_age);

        if started_at.elapsed() >= LOAD_DURATION {
            return Ok(((end, loss), format!("{end} records in total")));
        }
        sleep(POLL_INTERVAL).await;
    }
}
