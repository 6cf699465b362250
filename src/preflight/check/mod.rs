//! `truemirror check`: tests a configuration against its clusters and reports each problem with a
//! remedy. It changes nothing on the clusters and needs no running daemon.
//!
//! This file runs the checks in order. Each submodule adds rows (OK, WARN or FAIL) to the report.

mod account;
mod acls_and_quotas;
mod clusters;
mod configs;
mod divergence;
mod fill;
mod grants;
mod group;
mod groups;
mod late_start;
mod literals;
mod memory;
mod missing_permissions;
mod moved_groups;
mod named_files;
mod next_step;
mod offline;
mod old_copies;
mod ports;
mod read_only;
mod readiness;
mod records;
mod report;
mod service_access;
mod short;
mod state;
mod table;
mod takeover;
mod tiering;
mod topics;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::OptionFuture;
use truemirror_config::{Config, ConfigErrors, Mirror};
use truemirror_coordinator::{ReadModel, TopicSelector};
use truemirror_domain::memory::Workload;
use truemirror_host::boxed;
use truemirror_inventory::Endpoint;
use truemirror_kafka::admin::{describe_broker_configs, permissions};
use truemirror_readiness::Measured;

use self::clusters::connect;
pub use self::grants::{
    GrantFlags, GrantOptions, Grants, PERMISSIONS, Permission, Resource, UnknownSide, When, grants,
};
use self::next_step::command_with_file;
pub use self::offline::check_offline;
use self::report::CheckReport;
pub use self::report::CheckResult;
use self::report::CheckResult::{Fail, Warn};
pub use self::service_access::unreadable_for_service;
pub use self::table::Findings;
use super::plan::existing::Existing;
use super::plan::{self, Action};
use super::survey::topics::plan_topics;
use super::survey::{self, Connected, MirrorClusters};

/// The label of the rows about the whole configuration.
const ALL: &str = "all";
/// The label of the rows about a destination without a name.
const DESTINATION: &str = "destination";
const CLUSTER_ID: &str = "cluster id";

/// The configuration of this site and, in a pair, that of the other site.
pub struct Sites {
    pub own: Config,
    pub other: Option<Config>,
    /// `None` if the configuration did not come from a file.
    pub file: Option<PathBuf>,
}

impl Sites {
    pub fn load(own: Config, path: &Path) -> Result<Self, ConfigErrors> {
        Ok(Self {
            other: own.load_other_site(path).transpose()?,
            own,
            file: Some(path.to_owned()),
        })
    }

    /// The start of a command line that uses this configuration; `None` if it did not come from a
    /// file.
    fn command(&self, name: &str) -> Option<String> {
        Some(command_with_file(name, self.file.as_deref()?))
    }
}

/// Checks everything that the daemon needs, and generates a script for each cluster where a
/// permission is missing. An unreachable cluster costs at most a few times `connect_timeout` and
/// `request_timeout`.
#[boxed]
pub async fn check(sites: &Sites, flags: &GrantFlags) -> Findings {
    let config = &sites.own;
    let mut report = CheckReport::new(ALL);
    offline::check_process(config, sites.file.as_deref(), &mut report);

    // The checks of a site mostly wait for responses, so both sites are checked at the same time.
    let mut other_report = CheckReport::new(ALL);
    let other = sites.other.as_ref();
    let other = other.map(|other| check_clusters(other, WhichSite::Other, &mut other_report));
    let own = check_clusters(config, WhichSite::Own, &mut report);
    let (mut site, other) = tokio::join!(Box::pin(own), OptionFuture::from(other.map(Box::pin)));

    // Both sites of a pair use the same two clusters. If one is unreachable, the other site has
    // only repeated the same errors.
    if let Some(other) = other.filter(|_| site.reached.len() > 1) {
        report.rows.append(&mut other_report.rows);
        site.reached.extend(other.reached);
        site.is_new &= other.is_new;
    }
    let CheckedSite { reached, is_new } = site;

    let options = GrantOptions::new(flags, sites.other.as_ref());
    let scripts = grants::lacking(sites, &options, &reached, &mut report).await;

    for (_, connected) in &reached {
        connected.cluster.close().await;
    }
    Findings {
        next_step: is_new.then(|| next_step::text(sites, &report)).flatten(),
        ..Findings::new(report, scripts)
    }
}

struct CheckedSite<'c> {
    /// The clusters that respond.
    reached: Vec<(Endpoint<'c>, Connected)>,
    /// The site's state topic contains no mirror yet, so truemirror has never run there.
    is_new: bool,
}

/// The site whose configuration is checked. The checks that connect to the controllers run only for
/// the own site, because only its own hosts can reach them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhichSite {
    Own,
    Other,
}

/// Checks the clusters of one site.
async fn check_clusters<'c>(
    config: &'c Config,
    site: WhichSite,
    whole_report: &mut CheckReport,
) -> CheckedSite<'c> {
    let label = config.destination.name.as_deref().unwrap_or(DESTINATION);
    let mut report = CheckReport::new(label);
    let destination = connect(Endpoint::destination(config), &mut report).await;
    let states = match &destination {
        Some(destination) => check_destination(config, site, destination, &mut report).await,
        None => None,
    };
    let is_new = states
        .as_ref()
        .is_some_and(|states| states.mirrors().is_empty());
    let states = states.unwrap_or_default();

    // If two mirrors select the same new topic, the one whose name sorts first gets it. So mirrors
    // are checked in name order, while their rows keep the order of the configuration file.
    let mut mirrors: Vec<_> = config.mirrors.iter().enumerate().collect();
    mirrors.sort_by_key(|&(_, mirror)| &mirror.name);
    let mut taken = BTreeMap::new();
    let mut rows = BTreeMap::new();
    let mut reached = Vec::new();
    let mut workloads = Vec::new();
    for (place, mirror) in mirrors {
        let mut report = CheckReport::new(&mirror.name);
        let destination = destination
            .as_ref()
            .map(|destination| (destination, &states));
        if let Some(checked) =
            check_mirror(config, mirror, destination, &mut taken, &mut report).await
        {
            workloads.push(checked.workload);
            reached.push((Endpoint::source(config, mirror), checked.source));
        }
        if config.other_site.is_some() {
            let names = config.cluster_names(mirror);
            for row in &mut report.rows {
                let direction = || format!("{} to {}", names.source, names.destination);
                row.brief.place.get_or_insert_with(direction);
            }
        }
        rows.insert(place, report.rows);
    }
    report.rows.extend(rows.into_values().flatten());

    reached.extend(destination.map(|connected| (Endpoint::destination(config), connected)));
    whole_report.rows.append(&mut report.rows);
    memory::check(config, &workloads, whole_report);
    CheckedSite { reached, is_new }
}

/// Checks what all mirrors need from the destination, and returns the contents of its state topic
/// if they can be read.
async fn check_destination(
    config: &Config,
    site: WhichSite,
    destination: &Connected,
    report: &mut CheckReport,
) -> Option<ReadModel> {
    broker_configs(config, destination, report).await;
    state::topic(&config.state, destination, report).await;
    records::markers(config, destination, report).await;
    group::group(&config.group, destination, report).await;

    // A failure to read the state topic needs no row, because the checks above have reported its
    // cause.
    let states = survey::state::read(&config.state, destination).await;

    if site == WhichSite::Own {
        takeover::check(config, destination, report).await;
    }
    states.ok()
}

/// A mirror whose source responds.
struct CheckedMirror {
    source: Connected,
    workload: Workload,
}

/// Checks one mirror; `None` if its source does not respond. `taken` maps topics to the previously
/// checked mirrors that would mirror them.
async fn check_mirror(
    config: &Config,
    mirror: &Mirror,
    destination_with_states: Option<(&Connected, &ReadModel)>,
    taken: &mut BTreeMap<Arc<str>, Arc<str>>,
    report: &mut CheckReport,
) -> Option<CheckedMirror> {
    let source = connect(Endpoint::source(config, mirror), report).await?;
    if let Some(need) = survey::distance::measure(config, mirror, &source).await {
        report.warn("distance", need.found, need.remedy);
    }

    let mut selector = TopicSelector::new(&mirror.name, &mirror.topics.filter);
    let mut workload = Workload::default();
    if let Some((destination, states)) = destination_with_states {
        let upstream = survey::state::of_source(&config.state, &source).await;
        // The readiness check reports a state topic that cannot be read.
        let upstream = upstream.unwrap_or_default();
        let clusters = MirrorClusters {
            config,
            mirror,
            source: &source,
            destination,
            states,
            upstream: &upstream,
        };
        selector = clusters.selector();
        check_copy(&clusters, taken, &mut workload, report).await;
    }

    workload.partitions = memory::selected_partitions(&selector, &source);
    Some(CheckedMirror { source, workload })
}

/// The checks of a mirror that need both of its clusters. They add the groups and the largest batch
/// to `workload`.
async fn check_copy(
    clusters: &MirrorClusters<'_>,
    taken: &mut BTreeMap<Arc<str>, Arc<str>>,
    workload: &mut Workload,
    report: &mut CheckReport,
) {
    // With the wrong source cluster, nothing is mirrored, so there is nothing else to check.
    if let Some(blocker) = clusters.wrong_source() {
        report.add(CLUSTER_ID, Fail, blocker);
        return;
    }
    check_cluster_id(clusters.source, report);

    Box::pin(late_start::check(
        clusters,
        clusters.mirror.topics.start,
        report,
    ))
    .await;
    let pairing = Box::pin(survey::topics::pairing(clusters))
        .await
        .map(Arc::new);
    let planned = plan_topics(clusters, pairing.as_deref(), taken).await;
    workload.batch_bytes = memory::largest_batch(&planned);

    topics::check(clusters, &planned, report).await;
    let batch_limits = Box::pin(configs::check(clusters, &planned, report)).await;
    old_copies::check(clusters, report);
    for row in plan::unselected::rows(clusters) {
        let found = format!("{}: {}", row.name, row.remark);
        report.warn("unselected topic", found, "").about(&row.name);
    }

    workload.groups = groups::check(clusters, report).await;
    let has_failed_acl_sync = acls_and_quotas::acls(clusters, pairing.as_deref(), report).await;
    acls_and_quotas::quotas(clusters, report).await;
    read_only::check(clusters, report).await;
    divergence::check(clusters, &planned, report).await;
    let measured = Measured {
        has_failed_acl_sync,
        is_for_check: true,
        ..Measured::default()
    };
    Box::pin(readiness::check(clusters, pairing, &measured, report)).await;

    let existing = plan::existing::plan(clusters, &planned).await;
    let deleted = &existing.restarts.deleted;
    existing_topics(clusters, &existing, report);
    moved_groups::check(clusters, &existing.restarts.moved_groups, report);
    transactions::check(clusters, &survey::topics::to_be_copied(&planned), report).await;
    fill::check(clusters, &planned, deleted, report).await;
    Box::pin(records::check(
        clusters,
        &planned,
        &batch_limits,
        deleted,
        report,
    ))
    .await;
}

/// Reports topics that already exist on the destination, which `run` may reject or delete.
fn existing_topics(clusters: &MirrorClusters<'_>, existing: &Existing, report: &mut CheckReport) {
    let was_never_mirrored = |topic: &Arc<str>| {
        let id_on = |cluster: &Connected| cluster.listing.id_of(topic).unwrap_or_default();
        let ids = clusters.sides().map(id_on);
        clusters
            .upstream
            .was_never_mirrored(clusters.states, topic, ids)
    };

    let mut rows = existing.rows.iter().collect::<Vec<_>>();
    for row in rows.extract_if(.., |row| row.action == Action::Continue) {
        report.ok(row.what, format!("{}: {}", row.name, row.remark));
    }

    let topics = rows.iter().map(|row| Arc::from(row.name.as_str()));
    let foreign = BTreeSet::from_iter(topics.filter(was_never_mirrored));
    let exclusion = format!(
        "truemirror has never mirrored the topic on {}. If it belongs to another application, {}",
        clusters.destination.name(),
        clusters.mirror.topics.exclusion(&foreign)
    );

    for row in rows {
        let remedy = match row.action {
            Action::Unknown => "check again",
            _ if foreign.contains(row.name.as_str()) => &exclusion,
            Action::Refused => "",
            _ => {
                "to keep these records, set mirror.policy.on_divergence = \"fail\" or exclude the \
                 topic"
            }
        };
        let result = if row.action == Action::Refused {
            Fail
        } else {
            Warn
        };
        let found = format!("{}: {}", row.name, row.remark);
        report
            .push(row.what, result, found, remedy.to_owned())
            .about(&row.name);
    }
}

fn check_cluster_id(source: &Connected, report: &mut CheckReport) {
    if let Some(id) = &source.listing.cluster_id {
        return report.ok(CLUSTER_ID, &**id);
    }

    let remedy = "make sure that the address is correct; truemirror cannot detect that it leads to \
                  a different cluster";
    report.warn(
        CLUSTER_ID,
        format!("{} has no cluster id", source.name()),
        remedy,
    );
}

/// Checks configs of the destination's brokers: how long they remember producers, and the limits of
/// group sessions.
async fn broker_configs(config: &Config, destination: &Connected, report: &mut CheckReport) {
    const CHECK: &str = "producer.id.expiration.ms";
    let Some((broker, connection)) = destination.brokers.first() else {
        return;
    };

    let timeout = destination.time_limit;
    match describe_broker_configs(connection, *broker, timeout).await {
        Ok(configs) => {
            let value = configs
                .get(CHECK)
                .and_then(|entry| entry.value.clone())
                .unwrap_or_else(|| "86400000".into());
            report.ok(CHECK, value.to_string());
            group::session(&config.group, *broker, &configs, report);
        }
        Err(error) => {
            let mut finding = destination.refused(&error, "DescribeConfigs");
            finding.text += "; truemirror assumes Kafka's default of one day, and check cannot \
                             test group.session_timeout";
            report
                .add(CHECK, Warn, finding)
                .or("check the setting manually");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn a_mirror_named_destination_keeps_its_label() {
        // Both clusters are servers that close each connection at once.
        let mut servers = JoinSet::new();
        let source = closing_server(&mut servers).await;
        let destination = closing_server(&mut servers).await;
        let text = format!(
            r#"
[destination]
name = "backup"
bootstrap_servers = "{destination}"

[[mirror]]
name = "destination"
source.bootstrap_servers = "{source}"
topics.include = ["t"]
"#
        );
        let sites = Sites {
            own: Config::parse("f", &text, None).unwrap(),
            other: None,
            file: None,
        };
        let rows = check(&sites, &GrantFlags::default()).await.rows;

        let label_of = |check: &str| &rows.iter().find(|row| row.check == check).unwrap().label;
        assert_eq!(label_of("destination bootstrap server"), "backup");
        assert_eq!(label_of("source bootstrap server"), "destination");
    }

    async fn closing_server(servers: &mut JoinSet<()>) -> std::net::SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        servers.spawn(async move { while listener.accept().await.is_ok() {} });
        address
    }
}
