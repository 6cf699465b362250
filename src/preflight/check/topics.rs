//! The part of `truemirror check` that covers a mirror's topics: which ones its patterns select,
//! the permissions on them, and whether the destination would create them with enough replicas.
//! Creations are only validated, and nothing is changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_config::{Mirror, Scope};
use truemirror_domain::reasons::Code;
use truemirror_domain::topics::replication::Replication;
use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_domain::topics::selection::TopicSelection;
use truemirror_kafka::admin::replication::replication_factor_of;
use truemirror_kafka::cluster::TopicMetadata;
use truemirror_kafka::cluster::grants::Kind;
use truemirror_readiness::{Finding, Severity};

use super::missing_permissions;
use super::permissions::ORIGINAL;
use super::report::CheckResult::{Fail, Warn};
use super::report::{CheckReport, matches, some};
use crate::survey::state::unreadable;
use crate::survey::topics::{MirrorTopics, Topic, TopicPlan};
use crate::survey::{Connected, MirrorClusters};

/// Checks every topic that the mirror selects.
pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) {
    let mirror = clusters.mirror;
    let destination = clusters.destination;

    check_patterns(clusters, report).await;
    let matched = matching_topics(clusters, report).await;
    let names: Vec<Arc<str>> = matched.keys().cloned().collect();
    report.ok("topics", matches("topic", &names));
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
    let destination = clusters.destination.name();

    let mut compacted = Vec::new();
    let mut creatable = 0_usize;
    let mut refused = 0_usize;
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
            TopicPlan::Refused(error) if error.is(Code::TooManyPartitions) => {
                fail_topic("partitions", name, error, report);
            }
            TopicPlan::Refused(error) => fail_topic("topics", name, error, report),
            TopicPlan::Uncreatable(error) => {
                refused = refused.saturating_add(1);
                report.add(CREATION, Fail, error.clone()).about(name);
            }
            TopicPlan::Unknown(error) => fail_topic("topic configs", name, error, report),
            TopicPlan::Leave(_) | TopicPlan::StandsBy(_) => {}
        }
    }

    if !compacted.is_empty() {
        let found = format!(
            "until a switch or failover, these mirrored topics have cleanup.policy=compact,delete, \
             so schema registries and Kafka Connect cannot start on them: {}",
            some(&compacted)
        );
        report.ok("cleanup.policy", found);
    }

    if creatable > 0 {
        let total = creatable.saturating_add(refused);
        let found = format!("{destination} would create {creatable} of {total} missing topics");
        report.ok(CREATION, found);
    }
}

fn fail_topic(check: &str, topic: &str, error: &Finding, report: &mut CheckReport) {
    let mut finding = error.clone();
    finding.text.insert_str(0, &format!("{topic}: "));
    report.add(check, Fail, finding).about(topic);
}

/// The finding `text` about a pattern without a match.
async fn unmatched(source: &Connected, pattern: &str, text: String) -> Finding {
    const CORRECT: &str = "unless the topic will be created later, correct the pattern (it must \
                           match the whole name)";

    let mut scopes = Scope::of(pattern);
    scopes.retain(Scope::can_have_topics);
    let remedy = match source
        .missing_grant(&text, ORIGINAL, Kind::Topic, &scopes)
        .await
    {
        _ if scopes.is_empty() => "correct the pattern: topic names contain only letters, digits, \
                                   dots, underscores and hyphens"
            .to_owned(),
        Ok(Some(denied)) => {
            let remedy = format!(
                "{CORRECT}, or grant truemirror access to the topic: {}",
                denied.remedy
            );
            return Finding { remedy, ..denied };
        }
        Ok(None) => CORRECT.to_owned(),
        Err(cause) => format!("{CORRECT}. The topic may also be hidden: {cause}"),
    };
    Finding::new(Severity::Note, Code::TopicAbsent, text, remedy)
}

/// Adds a row for each pattern without a match, and for each topic that is skipped to avoid a
/// replication cycle.
async fn check_patterns(clusters: &MirrorClusters<'_>, report: &mut CheckReport) {
    let mirror = clusters.mirror;
    let source = &clusters.source.listing;
    let tools = &clusters.source.tools;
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
            let found = format!(
                "include {text:?} matches no topic on {}",
                clusters.source.name()
            );
            report.add(
                "topics",
                Warn,
                unmatched(clusters.source, text, found).await,
            );
        }
    }

    let is_impossible = |text: &&str| !Scope::of(text).iter().any(Scope::can_have_topics);
    for text in filter.exclude.texts().filter(is_impossible) {
        let found = format!("exclude {text:?} cannot match any topic");
        report.add(
            "topics",
            Warn,
            unmatched(clusters.source, text, found).await,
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
        let remedy = "add its name to mirror.topics.include or to mirror.topics.exclude";
        report
            .warn("topics", found, remedy)
            .about(tools.topic(name));
    }
}

/// The topics to mirror. Adds a row for each selected topic that cannot be mirrored.
async fn matching_topics(
    clusters: &MirrorClusters<'_>,
    report: &mut CheckReport,
) -> BTreeMap<Arc<str>, TopicMetadata> {
    let source = &clusters.source.listing;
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
            report
                .warn(
                    "topics",
                    found,
                    format!(
                        "to silence this warning, {}",
                        clusters.mirror.topics.exclusion([name])
                    ),
                )
                .about(name);
        }
        if selection.is_selected() {
            matched.insert(Arc::clone(name), topic.clone());
        }
    }

    let is_unknown =
        |name: &Arc<str>| selector.selection(name, source) == TopicSelection::OriginUnknown;
    if matched.keys().any(is_unknown) {
        let state_topic = clusters.config.state.topic.as_str();
        let text = format!(
            "cannot read {state_topic} on {source}, so truemirror would also mirror the topics \
             that {source} receives from {destination}",
            source = clusters.source.name(),
            destination = clusters.destination.name()
        );
        let finding = unreadable(&text, &clusters.config.state, clusters.source).await;
        report.add("topics", Warn, finding);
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
    let factor = mirror.topics.replication_factor;
    let brokers = destination.listing.brokers.len();
    if lacks_brokers(mirror, destination) {
        report.fail(
            CHECK,
            format!(
                "configured as {factor}, but {} has {brokers} brokers",
                destination.name()
            ),
            "start more brokers, or lower mirror.topics.replication_factor",
        );
        return;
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
        report.warn(CHECK, found, remedy);
    } else if factor < 0 {
        let found = format!(
            "the same as on the source, and at least the default of {}, {brokers} brokers",
            destination.name()
        );
        report.ok(CHECK, found);
    } else {
        report.ok(CHECK, format!("{factor} of {brokers} brokers"));
    }
}
