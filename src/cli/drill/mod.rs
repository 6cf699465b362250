//! `truemirror drill`: proves a failover with a topic of its own, and measures it. Runs a whole
//! truemirror for that topic alone, beside the processes of the real mirrors. Must not touch any
//! other topic or group.

mod canary;
mod report;

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tokio::net::TcpSocket;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;
use toml::{Table, Value};
use truemirror_config::{Config, ConfigErrors, NamePatterns};
use truemirror_domain::address::Address;
use truemirror_domain::error_chain::chain;
use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::status::JobName;
use truemirror_domain::topics::drill::canary_topic;
use truemirror_domain::topics::read_only::ReadOnlyPolicy;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::network::connection::Connection;
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::network::peer::connect;
use truemirror_preflight::mirrors::{Endpoint, NotOneMirror, only};
use truemirror_setup::tables::{Marks, mirror_table, written};
use truemirror_terminal::arguments::ConfigArgs;
use truemirror_wire::mirror_rpc::{
    DescribeClusterMirrorsRequest, MirrorTopicName, StopMirrorTopicsRequest,
};
use truemirror_wire::records::Record;

use self::canary::{Canary, POLL_INTERVAL, StepError};
pub use self::report::{DrillReport, Loss};

/// Arguments of `drill`.
#[derive(Debug, Args)]
pub struct DrillArgs {
    /// The configuration.
    #[command(flatten)]
    pub config: ConfigArgs,
    /// The mirror whose clusters are tested; optional if there is only one
    #[arg(long, short, value_name = "NAME")]
    pub mirror: Option<String>,
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
}

/// Why a drill could not begin.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The configuration has errors.
    #[error(transparent)]
    Config(#[from] ConfigErrors),
    /// Not one mirror.
    #[error(transparent)]
    Mirror(#[from] NotOneMirror),
    /// An address of a cluster is wrong.
    #[error("{0}")]
    Address(String),
    /// The drill finds no free port.
    #[error("cannot prepare the drill: {0}")]
    Prepare(#[from] io::Error),
}

/// How long one step may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The job for the ACL retries a passing error within this time.
const JOB_RETRY: Duration = Duration::from_secs(7);

/// Records at the source before the mirror begins, and the group's offset among them.
const FIRST_RECORDS: i64 = 1_000;
const GROUP_OFFSET: i64 = 500;

/// How long the source is written to while the mirror runs.
const LOAD: Duration = Duration::from_secs(3);

/// Does one drill. `run` runs a truemirror with this configuration until its future is dropped. Its
/// path is empty: a drill writes no file, so that it works on a read-only file system.
///
/// # Errors
/// See [`DrillError`]. A failed step is part of the report.
pub async fn drill<R>(
    args: &DrillArgs,
    site: Option<&str>,
    wall_clock_ms: fn() -> i64,
    run: impl FnOnce(Config, PathBuf) -> R,
) -> Result<DrillReport, DrillError>
where
    R: Future<Output = Result<(), String>>,
{
    let (config, tables) = Config::load_tables(&args.config.config, site)?;
    let mirror = only(&config, args.mirror.as_deref())?;
    let name = canary_topic(&mirror.name);
    let (listener, _reservation) = reserve_port()?;
    let own = configured(&tables, &mirror.name, &name, &listener);
    let mut own = Config::parse("the configuration of the drill", &own, site)?;
    reset_keys_of_real_topics(&mut own);
    let cluster = |endpoint: Endpoint<'_>| {
        let cluster = Cluster::new(endpoint.options());
        cluster.map_err(|error| DrillError::Address(chain(&error).to_string()))
    };
    let canary = Canary {
        source: cluster(Endpoint::source(&config, mirror))?,
        destination: cluster(Endpoint::destination(&config))?,
        state_topic: format!("{name}.state").into(),
        name,
        denies_writes: mirror.read_only == ReadOnlyPolicy::Acl,
        copies_groups: mirror.groups.sync,
        request_timeout: config.destination.connection.request_timeout,
        wall_clock_ms,
    };
    let mut report = DrillReport::new(&mirror.name);
    if prepare(&canary, &mut report).await.is_ok() {
        let running = run(own, PathBuf::new());
        tokio::select! {
            ended = running => {
                let message = ended.err().unwrap_or_else(|| "interrupted".to_owned());
                report.add("run truemirror for the canary topic", Duration::ZERO, &Err(StepError(message)));
            }
            // The report has the outcome.
            _ = fail_over(&canary, &listener, &mut report) => {}
        }
    }
    // The report has the outcome.
    let name = "delete the topics of the drill";
    step(&mut report, name, remove(&canary)).await.ok();
    canary.source.close().await;
    canary.destination.close().await;
    Ok(report)
}

/// Does one step, and adds it to the report.
async fn step<T>(
    report: &mut DrillReport,
    name: &'static str,
    work: impl Future<Output = Result<(T, String), StepError>>,
) -> Result<T, StepError> {
    let begun = Instant::now();
    let done = timeout(TIMEOUT, work).await;
    let done = done.unwrap_or_else(|_| Err(StepError(format!("not done within {TIMEOUT:?}"))));
    let outcome = done.as_ref().map(|(_, result)| result.clone());
    report.add(name, begun.elapsed(), &outcome.map_err(StepError::clone));
    done.map(|(value, _)| value)
}

async fn remove(canary: &Canary) -> Result<((), String), StepError> {
    let count = canary.remove().await?;
    Ok(((), format!("{count} topics")))
}

/// Deletes what an interrupted drill has left, and makes the canary topic.
async fn prepare(canary: &Canary, report: &mut DrillReport) -> Result<(), StepError> {
    let name = "delete topics of an interrupted drill";
    step(report, name, remove(canary)).await?;
    let work = async {
        canary.create().await?;
        let mut writer = canary.writer(&canary.source).await?;
        let end = writer.write(FIRST_RECORDS).await?;
        if !canary.copies_groups {
            return Ok(((), format!("{end} records; mirror.groups.sync is false")));
        }
        canary.commit(&canary.source, GROUP_OFFSET).await?;
        Ok(((), format!("{end} records, group at offset {GROUP_OFFSET}")))
    };
    step(report, "create a topic and a group at the source", work).await
}

/// Mirrors the canary topic, stops it, and uses it at the destination.
async fn fail_over(
    canary: &Canary,
    listener: &Address,
    report: &mut DrillReport,
) -> Result<(), StepError> {
    let tasks = TaskTracker::new();
    let work = async {
        let connection = loop {
            let client = "truemirror-drill".into();
            match connect(listener, &Secured::default(), client, TIMEOUT, &tasks).await {
                Ok(connection) => break connection,
                // The listener is about to open.
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        };
        until(
            &connection,
            canary,
            PartitionState::Mirroring,
            FIRST_RECORDS,
        )
        .await?;
        Ok((connection, String::new()))
    };
    let connection = step(report, "mirror the topic to the destination", work).await?;
    let work = async {
        while canary.committed(&canary.destination).await? != GROUP_OFFSET {
            sleep(POLL_INTERVAL).await;
        }
        Ok(((), String::new()))
    };
    if canary.copies_groups {
        step(report, "copy the offset of the group", work).await?;
    }
    if canary.denies_writes {
        let work = until_denied(&connection, canary);
        step(report, "deny writes to the copy", work).await?;
    }
    let work = async {
        let (end, loss) = load(canary).await?;
        Ok(((end, loss), format!("{end} records in all")))
    };
    let (end, loss) = step(report, "write to the source", work).await?;
    report.rpo = Some(loss);

    let stopped_at = Instant::now();
    let work = async {
        let request = StopMirrorTopicsRequest {
            mirror_name: Arc::clone(&canary.name),
            topics: vec![MirrorTopicName {
                topic_name: Arc::clone(&canary.name),
            }],
            ..StopMirrorTopicsRequest::default()
        };
        let response = connection.call(&request, TIMEOUT).await?;
        if !response.error_code.is_none() {
            let message = response.error_message.unwrap_or_else(|| "".into());
            return Err(StepError(format!("{} {message}", response.error_code)));
        }
        until(&connection, canary, PartitionState::Stopped, end).await?;
        // The drill is a super user, so its own write would not show the ACL.
        while canary.denies_writes && canary.is_denied().await? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(((), String::new()))
    };
    step(report, "stop the mirror", work).await?;
    let work = async {
        let end = canary.writer(&canary.destination).await?.write(10).await?;
        Ok((end, "10 records".to_owned()))
    };
    let written = step(report, "write to the copy", work).await?;
    report.rto_seconds = Some(stopped_at.elapsed().as_secs_f64());

    let work = async {
        let from = match canary.copies_groups {
            true => canary.committed(&canary.destination).await?,
            false => 0,
        };
        let records = canary.read(&canary.destination, from, written).await?;
        let fits =
            |record: &Record| record.value.as_deref() == Some(record.offset.to_string().as_bytes());
        if let Some(other) = records.iter().find(|record| !fits(record)) {
            return Err(StepError(format!(
                "offset {} has another record than at the source",
                other.offset
            )));
        }
        // The last record of the source, and then those that were written to the copy.
        let expected = end.saturating_sub(from).saturating_add(10);
        let found = i64::try_from(records.len()).unwrap_or(i64::MAX);
        if found != expected {
            return Err(StepError(format!(
                "the group reads {found} records, not {expected}"
            )));
        }
        if canary.copies_groups {
            canary.commit(&canary.destination, written).await?;
        }
        Ok(((), format!("{found} records from offset {from} on")))
    };
    step(report, "read on with the group", work).await
}

/// Waits until the partition has this state and the copy this many records.
async fn until(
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
        let response = connection.call(&request, TIMEOUT).await?;
        let topics = response.mirrors.iter().flat_map(|mirror| &mirror.topics);
        for partition in topics.flat_map(|topic| &topic.partitions) {
            if *partition.state_value == *PartitionState::Failed.name() {
                let message = partition.error_message.as_deref().unwrap_or_default();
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
async fn until_denied(connection: &Connection, canary: &Canary) -> Result<((), String), StepError> {
    let request = DescribeClusterMirrorsRequest::default();
    let mut failing_since = None;
    while canary.is_denied().await != Ok(true) {
        let response = connection.call(&request, TIMEOUT).await?;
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

/// Writes to the source, and compares both ends after each write. Returns the end of the source and
/// the largest loss that a failover would have had.
async fn load(canary: &Canary) -> Result<(i64, Loss), StepError> {
    let begun = Instant::now();
    let mut writer = canary.writer(&canary.source).await?;
    let mut written: VecDeque<(i64, Instant)> = VecDeque::new();
    let mut loss = Loss::default();
    loop {
        let end = writer.write(10).await?;
        written.push_back((end, Instant::now()));
        let copied = canary.end(&canary.destination).await?;
        while written.pop_front_if(|(end, _)| *end <= copied).is_some() {}
        loss.records = loss.records.max(end.saturating_sub(copied));
        let oldest = written
            .front()
            .map_or(0.0, |(_, at)| at.elapsed().as_secs_f64());
        loss.seconds = loss.seconds.max(oldest);
        if begun.elapsed() >= LOAD {
            return Ok((end, loss));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A free port of this host. While the socket lives, the system assigns the port to no other
/// socket. The socket does not listen, so a listener can still bind the port by its number.
fn reserve_port() -> io::Result<(Address, TcpSocket)> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let address = Address {
        host: "127.0.0.1".into(),
        port: socket.local_addr()?.port(),
    };
    Ok((address, socket))
}

/// The configuration of the drill: the settings of the real mirror, with a topic, groups, a state
/// topic and ports of its own. ACLs and quotas are not copied, because they belong to other topics
/// and clients.
fn configured(tables: &Table, mirror: &str, name: &str, listener: &Address) -> String {
    let exactly = |text: &str| Value::Array(vec![Value::from(regex::escape(text))]);
    let mut mirror = mirror_table(tables, mirror);
    mirror.retain(|key, _| !["acls", "quotas"].contains(&key));
    mirror.insert("name".to_owned(), name.into());
    if let Some(topics) = mirror.get_mut("topics").and_then(Value::as_table_mut) {
        topics.retain(|key, _| !["prefix", "start"].contains(&key));
    }
    let nothing = || Value::Array(Vec::new());
    let only = [("include", exactly(name)), ("exclude", nothing())];
    change(&mut mirror, "topics", &only);
    change(&mut mirror, "groups", &only);
    change(&mut mirror, "groups", &[("interval", "200ms".into())]);
    let mut all = tables.clone();
    all.retain(|key, _| ["destination", "state", "group", "limits"].contains(&key));
    if let Some(destination) = all.get_mut("destination").and_then(Value::as_table_mut) {
        destination.remove("broker_id");
    }
    let state_topic = ("topic", format!("{name}.state").into());
    change(&mut all, "state", &[state_topic, ("partitions", 1.into())]);
    // Not the name of the canary group, whose offsets are copied.
    let group_id = ("id", format!("{name}.members").into());
    change(&mut all, "group", &[group_id]);
    change(
        &mut all,
        "listener",
        &[("bind", listener.to_string().into())],
    );
    change(&mut all, "http", &[("bind", "127.0.0.1:0".into())]);
    change(&mut all, "verify", &[("enabled", false.into())]);
    written(&all, &mirror, &Marks::default())
}

/// Sets keys of a table, and keeps its other keys.
fn change(parent: &mut Table, table: &str, pairs: &[(&str, Value)]) {
    let table = parent.entry(table).or_insert_with(|| Table::new().into());
    if let Some(table) = table.as_table_mut() {
        let pairs = pairs.iter();
        table.extend(pairs.map(|(key, value)| ((*key).to_owned(), value.clone())));
    }
}

/// The canary is copied from its first record, and belongs to no pair.
fn reset_keys_of_real_topics(config: &mut Config) {
    config.destination.name = None;
    config.other_site = None;
    config.first_active = None;

    for mirror in &mut config.mirrors {
        mirror.source.name = None;
        mirror.topics.start = Start::Earliest;
        mirror.topics.join_exclude = NamePatterns::default();
        mirror.acls.ignore_principals = NamePatterns::default();
        mirror.policy.fence_standby = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_port_stays_in_use_until_the_listener_binds_it() {
        let (address, _reservation) = reserve_port().unwrap();
        let address = address.to_string().parse().unwrap();
        let refused = TcpSocket::new_v4().unwrap().bind(address).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AddrInUse);
        truemirror_host::Listener::bind(address).await.unwrap();
    }

    #[test]
    fn a_drill_has_the_settings_of_the_mirror_and_none_of_its_topics() {
        let tables = toml::from_str(
            r#"
            [destination]
            bootstrap_servers = ["us:9092"]
            broker_id = 3
            [destination.security]
            protocol = "SSL"
            [state]
            replication_factor = 2
            topic = "__mirror_state"
            [listener]
            bind = "0.0.0.0:9494"
            insecure = true
            [[mirror]]
            name = "other"
            [mirror.source]
            bootstrap_servers = ["ap:9092"]
            [mirror.topics]
            include = [".*"]
            [[mirror]]
            name = "eu-to-us"
            read_only = "acl"
            [mirror.source]
            bootstrap_servers = ["eu:9092"]
            [mirror.topics]
            include = [".*"]
            exclude = ["t.*"]
            replication_factor = 2
            [mirror.acls]
            include = ["*"]
            "#,
        )
        .unwrap();
        let name = canary_topic("eu-to-us");
        let text = configured(&tables, "eu-to-us", &name, &"127.0.0.1:7".parse().unwrap());
        let config =
            Config::parse("drill", &text, None).unwrap_or_else(|error| panic!("{error}\n{text}"));
        assert_eq!(config.destination.broker_id, None);
        assert_eq!(config.listener.bind.to_string(), "127.0.0.1:7");
        assert_eq!(
            (&*config.state.topic, config.state.replication_factor),
            (&*format!("{name}.state"), 2)
        );
        assert_eq!(config.group.id, format!("{name}.members"));
        let [mirror] = &config.mirrors[..] else {
            panic!("{text}");
        };
        assert_eq!(
            (
                &*mirror.name,
                mirror.source.bootstrap_servers[0].to_string()
            ),
            (&*name, "eu:9092".to_owned())
        );
        assert_eq!(mirror.read_only, ReadOnlyPolicy::Acl);
        assert_eq!(mirror.topics.replication_factor, 2);
        assert!(mirror.acls.filter.is_empty());
        assert!(mirror.topics.filter.matches(&name) && !mirror.topics.filter.matches("orders"));
        assert!(mirror.groups.filter.matches(&name) && !mirror.groups.filter.matches("billing"));
    }
}
