//! The part of `truemirror check` that covers a mirror's topics: which ones its patterns select,
//! the permissions on them, and whether the destination would create them with enough replicas.
//! Creations are only validated, and nothing is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_config::{Mirror, Scope};
use truemirror_domain::topics::replication::Replication;
use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_domain::topics::selection::TopicSelection;
use truemirror_kafka::admin::replication::replication_factor_of;
use truemirror_kafka::cluster::TopicMetadata;
use truemirror_kafka::cluster::grants::Kind;

use super::cause::{RowCause, RowFinding};
use super::missing_permissions;
use super::permissions::ORIGINAL;
use super::report::{CheckReport, some};
use crate::survey::state::read_remedy;
use crate::survey::topics::{MirrorTopics, Topic, TopicPlan};
use crate::survey::{Connected, MirrorClusters, Remedy, SurveyError};

/// Checks every topic that the mirror selects.
pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) {
    let mirror = clusters.mirror;
    let destination = clusters.destination;
    let label = mirror.name.as_str();

    check_patterns(clusters, report).await;
    let matched = matching_topics(clusters, report).await;
    let names: Vec<Arc<str>> = matched.keys().cloned().collect();
    let found = match names.len() {
        0 => "no topic matches".to_owned(),
        1 => format!("1 topic matches: {}", some(&names)),
        count => format!("{count} topics match: {}", some(&names)),
    };
    report.ok("topics", label, found);
    check_replication(mirror, destination, &matched, report);

    if names.is_empty() {
        return;
    }
    missing_permissions::topics(clusters, &names, planned, report).await;
    super::tiering::check(clusters, planned, report).await;

    // The row about the replication factor already covers the topics that cannot be created.
    let lacks_brokers = lacks_brokers(mirror, destination);
    let planned = planned.iter().filter(|(name, topic)| {
        let has_row = lacks_brokers && matches!(topic.plan, TopicPlan::Uncreatable(_));
        matched.contains_key(*name) && !has_row
    });
    planned_topics(clusters, planned, report);
}

/// Reports what `run` would do with these topics.
fn planned_topics<'t>(
    clusters: &MirrorClusters<'_>,
    topics: impl Iterator<Item = (&'t Arc<str>, &'t Topic)>,
    report: &mut CheckReport,
) {
    const CREATION: &str = "topic creation";
    let label = clusters.mirror.name.as_str();
    let destination = clusters.destination.name();

    let mut compacted = Vec::new();
    let mut creatable = 0_usize;
    let mut refused = 0_usize;
    // An unreachable cluster gives the same reason for all topics, so they share a row.
    let mut unknown: BTreeMap<&SurveyError, Vec<&Arc<str>>> = BTreeMap::new();

    for (name, topic) in topics {
        match &topic.plan {
            TopicPlan::Create { source, .. } | TopicPlan::Keep { source, .. } => {
                let value = |key: &str| source.effective.get(key).map(|value| &**value);
                if value("cleanup.policy") == Some("compact") {
                    compacted.push(name);
                }
                let is_new = matches!(topic.plan, TopicPlan::Create { .. });
                creatable = creatable.saturating_add(usize::from(is_new));
            }
            TopicPlan::Unfit(reason) => {
                let found = RowCause::UnfitPartitions.at_topic(name, format!("{name}: {reason}"));
                report.fail("partitions", label, found, Remedy::in_finding());
            }
            TopicPlan::Uncreatable(error) => {
                refused = refused.saturating_add(1);
                let found = observed_error(error, Some(name), error.found.clone());
                report.fail(CREATION, label, found, error.remedy.clone());
            }
            TopicPlan::Unknown(error) => unknown.entry(error).or_default().push(name),
            TopicPlan::Taken { by, reason } => {
                let found = RowCause::Taken(by.clone()).at_topic(name, format!("{name}: {reason}"));
                report.fail("topics", label, found, Remedy::in_finding());
            }
            TopicPlan::Leave(_) | TopicPlan::StandsBy(_) => {}
        }
    }

    for (error, topics) in unknown {
        let remedy = if error.remedy.is_empty() {
            "check the broker's log".into()
        } else {
            error.remedy.clone()
        };
        let text = format!("{}: {}", some(&topics), error.found);
        let found = observed_error(error, topics.first().copied(), text);
        report.fail("topic configs", label, found, remedy);
    }

    if !compacted.is_empty() {
        let found = format!(
            "until a switch or failover, these mirrored topics have cleanup.policy=compact,delete, \
             so schema registries and Kafka Connect cannot start on them: {}",
            some(&compacted)
        );
        report.ok("cleanup.policy", label, found);
    }

    if creatable > 0 {
        let total = creatable.saturating_add(refused);
        let found = format!("{destination} would create {creatable} of {total} missing topics");
        report.ok(CREATION, label, found);
    }
}

/// Builds the finding for an error. Topics that a cluster rejects with the same error code get the
/// same cause, and are thus reported together, if the code is specific enough.
fn observed_error(error: &SurveyError, topic: Option<&Arc<str>>, text: String) -> RowFinding {
    let refusal = error.refusal.filter(|refusal| refusal.tells_cause());
    RowFinding {
        text,
        cause: refusal.map(RowCause::Refused),
        subject: topic.cloned(),
    }
}

/// The remedy for a pattern without a match.
async fn pattern_remedy(source: &Connected, pattern: &str) -> Remedy {
    const CORRECT: &str = "unless the topic will be created later, correct the pattern (it must match the whole name)";

    let mut scopes = Scope::of(pattern);
    scopes.retain(Scope::can_have_topics);
    if scopes.is_empty() {
        return "correct the pattern: topic names contain only letters, digits, dots, underscores \
                and hyphens"
            .into();
    }

    match source.missing_grant(ORIGINAL, Kind::Topic, &scopes).await {
        Ok(Some(grant)) => Remedy {
            text: format!(
                "{CORRECT}, or grant truemirror access to the topic: {}",
                grant.text
            ),
            ..grant
        },
        Ok(None) => CORRECT.into(),
        Err(cause) => format!("{CORRECT}. The topic may also be hidden: {cause}").into(),
    }
}

/// Adds a row for each pattern without a match, and for each topic that is skipped to avoid a
/// replication cycle.
async fn check_patterns(clusters: &MirrorClusters<'_>, report: &mut CheckReport) {
    let mirror = clusters.mirror;
    let source = &clusters.source.listing;
    let tools = &clusters.source.tools;
    let label = mirror.name.as_str();
    let filter = &mirror.topics.filter;

    // If a pair has never run, only one of the clusters has the topics. So a match on the
    // destination counts too.
    let mut names: Vec<_> = source.topics.keys().collect();
    if mirror.pair.is_some() && clusters.states.mirrors().is_empty() {
        names.extend(clusters.destination.listing.topics.keys());
    }
    let used: BTreeSet<&str> = names
        .into_iter()
        .flat_map(|name| filter.matching_includes(name))
        .collect();
    for text in filter.include.texts() {
        if !used.contains(text) {
            report.warn(
                "topics",
                label,
                format!(
                    "include {text:?} matches no topic on {}",
                    clusters.source.name()
                ),
                pattern_remedy(clusters.source, text).await,
            );
        }
    }

    let is_impossible = |text: &&str| !Scope::of(text).iter().any(Scope::can_have_topics);
    for text in filter.exclude.texts().filter(is_impossible) {
        report.warn(
            "topics",
            label,
            format!("exclude {text:?} cannot match any topic"),
            pattern_remedy(clusters.source, text).await,
        );
    }

    let in_ring = source
        .topics
        .keys()
        .filter(|name| filter.closes_cycle(name) && filter.patterns_select(name));
    for name in in_ring {
        let found = format!(
            "{} is not mirrored, because its name suggests a replication cycle",
            tools.topic(name)
        );
        report.warn(
            "topics",
            label,
            RowCause::ReplicationCycle.at_topic(tools.topic(name), found),
            "add its name to mirror.topics.include or to mirror.topics.exclude",
        );
    }
}

/// The topics to mirror. Adds a row for each selected topic that cannot be mirrored.
async fn matching_topics(
    clusters: &MirrorClusters<'_>,
    report: &mut CheckReport,
) -> BTreeMap<Arc<str>, TopicMetadata> {
    let source = &clusters.source.listing;
    let tools = &clusters.source.tools;
    let label = clusters.mirror.name.as_str();
    let filter = &clusters.mirror.topics.filter;

    let selector = clusters.selector();
    let mut matched = BTreeMap::new();
    for (name, topic) in &source.topics {
        let selection = selector.selection(name, source);
        if selection == TopicSelection::NeverMirrored
            && filter.matches(name)
            && !is_rescue_topic(name)
        {
            let found = format!("{name} is an internal topic, which truemirror does not mirror");
            report.warn(
                "topics",
                label,
                RowCause::InternalTopic.at_topic(name, found),
                format!(
                    "to silence this warning, {}",
                    clusters.mirror.topics.exclusion([name])
                ),
            );
        }
        if !selection.is_selected() {
            continue;
        }

        if !topic.error.is_none() {
            let remedy = format!("inspect the topic with {}", tools.describe_topic(name));
            let found = format!("{name}: {}", topic.error);
            let found = RowCause::TopicError(topic.error).at_topic(name, found);
            report.fail("topics", label, found, remedy);
        } else {
            matched.insert(Arc::clone(name), topic.clone());
        }
    }

    let is_unknown =
        |name: &Arc<str>| selector.selection(name, source) == TopicSelection::OriginUnknown;
    if matched.keys().any(is_unknown) {
        let state_topic = clusters.config.state.topic.as_str();
        let remedy = read_remedy(&clusters.config.state, clusters.source).await;
        report.warn(
            "topics",
            label,
            format!(
                "cannot read {state_topic} on {source}, so truemirror would also mirror the topics \
                 that {source} receives from {destination}",
                source = clusters.source.name(),
                destination = clusters.destination.name()
            ),
            remedy,
        );
    }
    matched
}

/// True if the destination has fewer brokers than the replication factor, and so rejects every
/// topic.
fn lacks_brokers(mirror: &Mirror, destination: &Connected) -> bool {
    usize::try_from(mirror.topics.replication_factor)
        .is_ok_and(|factor| factor > destination.listing.brokers.len())
}

/// Checks the replication factor of the topics that `run` would create. The `readiness` check
/// covers those that already exist.
fn check_replication(
    mirror: &Mirror,
    destination: &Connected,
    matched: &BTreeMap<Arc<str>, TopicMetadata>,
    report: &mut CheckReport,
) {
    const CHECK: &str = "replication factor";
    let label = mirror.name.as_str();
    let factor = mirror.topics.replication_factor;
    let brokers = destination.listing.brokers.len();
    if lacks_brokers(mirror, destination) {
        return report.fail(
            CHECK,
            label,
            format!(
                "configured as {factor}, but {} has {brokers} brokers",
                destination.name()
            ),
            "start more brokers, or lower mirror.topics.replication_factor",
        );
    }

    let loses_replicas = |original: &TopicMetadata| {
        let original = replication_factor_of(original);
        let replication = Replication {
            configured: factor,
            original,
            replaced: 0,
        };
        *replication.acceptable(brokers).start() < original
    };
    let less_durable: Vec<Arc<str>> = matched
        .iter()
        .filter(|(name, original)| {
            destination.listing.id_of(name).is_none() && loses_replicas(original)
        })
        .map(|(name, _)| Arc::clone(name))
        .collect();

    if !less_durable.is_empty() {
        let found = format!(
            "these topics would have fewer replicas on {} than on the source: {}",
            destination.name(),
            some(&less_durable)
        );
        let remedy = if factor < 0 {
            "start more brokers before the first run"
        } else {
            "raise mirror.topics.replication_factor, or remove this setting"
        };
        report.warn(CHECK, label, found, remedy);
    } else if factor < 0 {
        let found = format!(
            "the same as on the source, and at least the default of {}, {brokers} brokers",
            destination.name()
        );
        report.ok(CHECK, label, found);
    } else {
        report.ok(CHECK, label, format!("{factor} of {brokers} brokers"));
    }
}
