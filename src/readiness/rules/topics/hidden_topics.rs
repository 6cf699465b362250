//! The readiness rules for selected topics that are missing from the source's metadata. Brokers
//! omit the topics that truemirror may not describe, so only a request by name can tell a hidden
//! topic from one that does not exist.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_config::Scope;
use truemirror_domain::access::acls::{AclRule, Operation};
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;
use truemirror_kafka::admin::permissions::{ORIGINAL, Visibility, operation_names};
use truemirror_kafka::cluster::grants::{AclResource, Grant, Guarded, Kind, with_flag};

use super::deny_acls::deny_remedy;
use super::probes::{PatternProbes, named_topics, pattern_probes, topics_in_acls};
use crate::facts::mirror::MirrorFacts;
use crate::rules::words::{TOPICS_IN_COMMAND, in_words, rest_notice};
use crate::verdict::Finding;
use crate::verdict::Severity::{Blocker, Note, Wait};

/// The maximum number of patterns named in one message.
const PATTERNS_IN_SENTENCE: usize = 5;

/// The source's response for each name. Names without a response have no entry.
type VisibilityByName = BTreeMap<Arc<str>, Visibility>;

/// Whether the source has an authorizer, with its ACLs if truemirror may read them.
#[derive(Clone, Copy)]
enum Authorizer<'a> {
    Absent,
    Shown(&'a BTreeSet<AclRule>),
    Unknown,
}

/// Why a pattern may match topics that truemirror does not see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Uncertainty {
    /// The source has denied the request for a name that matches the pattern.
    NamesHidden,
    /// The source has not responded for such a name.
    Unanswered,
    /// The ACLs cannot be read, so the requested names may not represent all matches.
    AclsUnknown,
}

#[derive(Default)]
pub(crate) struct HiddenTopics {
    pub(crate) findings: Vec<Finding>,
    /// The topics that the source may have, although they are missing from its metadata.
    pub(crate) may_exist: BTreeSet<Arc<str>>,
}

/// Returns the topic names to request from the source, to find out whether they are hidden.
pub(crate) fn names_to_probe(facts: &MirrorFacts<'_>) -> Vec<Arc<str>> {
    if facts.source.listing.is_unknown() {
        return Vec::new();
    }

    let mut names = unlisted_topics(facts);
    names.extend(
        probed_patterns(facts)
            .into_iter()
            .flat_map(|probes| probes.names.into_keys()),
    );
    names
        .into_iter()
        .filter(|name| !is_surely_visible(facts, name))
        .collect()
}

fn is_surely_visible(facts: &MirrorFacts<'_>, name: &str) -> bool {
    matches!(source_authorizer(facts), Authorizer::Absent) || facts.source.topic_id(name).is_some()
}

fn probed_patterns<'f>(facts: &MirrorFacts<'f>) -> Vec<PatternProbes<'f>> {
    let filter = &facts.setup.mirror.topics.filter;
    match source_authorizer(facts) {
        // No patterns are tested for a mirror that a switch would not use, or for an unreachable
        // source, which has its own finding.
        _ if !facts.leads() || facts.source.listing.is_unknown() => Vec::new(),
        Authorizer::Absent => Vec::new(),
        Authorizer::Shown(acls) => pattern_probes(filter, acls),
        Authorizer::Unknown => pattern_probes(filter, &BTreeSet::new()),
    }
}

pub(crate) fn hidden_topics(facts: &MirrorFacts<'_>) -> HiddenTopics {
    let unlisted = unlisted_topics(facts);
    let authorizer = source_authorizer(facts);
    let mut patterns = probed_patterns(facts);

    let probes = patterns.iter().flat_map(|probes| probes.names.keys());
    let visible = probes
        .chain(&unlisted)
        .filter(|name| is_surely_visible(facts, name));
    let mut answers = facts.details.visibility.known().clone();
    answers.extend(visible.map(|name| (Arc::clone(name), Visibility::Visible)));

    let answered = |names: &BTreeSet<Arc<str>>, wanted: Option<Visibility>| -> Vec<Arc<str>> {
        let has_answer = |name: &&Arc<str>| answers.get(*name).copied() == wanted;
        names.iter().filter(has_answer).cloned().collect()
    };
    let expected = &unlisted | &unlisted_topics_in_acls(facts, &patterns);
    let hidden = answered(&expected, Some(Visibility::Hidden));
    let unanswered = answered(&expected, None);
    let absent = answered(&unlisted, Some(Visibility::Visible));

    // These topics have their own findings, so their patterns need none because of them.
    for probes in &mut patterns {
        probes.names.retain(|name, _| !expected.contains(name));
    }

    let mut findings = Vec::from_iter(hidden_finding(facts, &hidden));
    findings.extend(unanswered_finding(facts, &unanswered));
    findings.extend(absent_finding(facts, absent));
    findings.extend(pattern_findings(facts, &patterns, &answers, authorizer));
    HiddenTopics {
        findings,
        may_exist: hidden.into_iter().chain(unanswered).collect(),
    }
}

/// Returns the topics that `mirror.topics.include` names or that are being mirrored, but that are
/// missing from the source's metadata. If the source is unreachable, returns only the named topics
/// that the destination does not have.
fn unlisted_topics(facts: &MirrorFacts<'_>) -> BTreeSet<Arc<str>> {
    let selector = &facts.situation.selector;
    let mut names = named_topics(selector.filter());

    if facts.source.listing.is_known() {
        names.extend(facts.states.unstopped_topics(facts.mirror));
        names.retain(|name| facts.source.lacks_topic(name));
    } else {
        names.retain(|name| facts.leads() && facts.destination.lacks_topic(name));
    }

    names.retain(|name| is_needed(facts, name));
    names
}

/// Returns the topics that one of the `patterns` selects and an ACL of the source names, but that
/// are missing from its metadata. The ACL suggests that an application uses such a topic.
fn unlisted_topics_in_acls(
    facts: &MirrorFacts<'_>,
    patterns: &[PatternProbes<'_>],
) -> BTreeSet<Arc<str>> {
    let Authorizer::Shown(acls) = source_authorizer(facts) else {
        return BTreeSet::new();
    };

    let is_probed = |name: &str| patterns.iter().any(|one| one.names.contains_key(name));
    let mut names = topics_in_acls(&facts.setup.mirror.topics.filter, acls);
    names
        .retain(|name| is_probed(name) && facts.source.lacks_topic(name) && is_needed(facts, name));
    names
}

/// No client needs the source's topic if the clients use the destination.
fn is_needed(facts: &MirrorFacts<'_>, topic: &Arc<str>) -> bool {
    facts.situation.selector.selects_name(topic) && !facts.active_at_destination.contains(topic)
}

fn source_authorizer<'f>(facts: &MirrorFacts<'f>) -> Authorizer<'f> {
    match facts.source.access.value().map(|access| &access.acls) {
        Some(Some(acls)) => Authorizer::Shown(acls),
        Some(None) => Authorizer::Absent,
        None => Authorizer::Unknown,
    }
}

fn hidden_finding(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> Option<Finding> {
    let first_topics = topics.chunks(TOPICS_IN_COMMAND).next()?;
    let tools = &facts.source.tools;
    let arguments = with_flag("--topic", first_topics);
    let grant = tools.grant_denied(&operation_names(ORIGINAL), &arguments);

    let text = format!(
        "truemirror is not authorized to access {} on {}, so the records are not being \
         mirrored",
        in_words(topics),
        facts.source.name()
    );
    let denial = deny_remedy(facts, Side::Source, &[Operation::Describe], topics);
    let remedy = denial.unwrap_or_else(|| {
        format!(
            "if no application needs them, remove the topic from mirror.topics. Otherwise remove \
             any deny ACL, and grant the permissions: {grant}{}",
            rest_notice(topics.len())
        )
    });
    Some(Finding {
        grantee: tools.grantee(),
        ..Finding::new(Blocker, Code::TopicHidden, text, remedy).about(topics)
    })
}

fn unanswered_finding(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> Option<Finding> {
    if topics.is_empty() {
        return None;
    }

    let source = facts.source.name();
    let text = format!(
        "{source} did not report whether it has {}, so {} may be missing records",
        in_words(topics),
        facts.destination.name()
    );
    let remedy = format!("try again when {source} is reachable");
    Some(Finding::new(Wait, Code::TopicHidden, text, remedy).about(topics))
}

/// Reports the names in `include` that match no topic. Such a name is harmless in itself, but it
/// may be a typo for a topic that is then not mirrored.
fn absent_finding(facts: &MirrorFacts<'_>, mut topics: Vec<Arc<str>>) -> Option<Finding> {
    // A topic that exists on the destination or in the state topic has been mirrored before, and
    // has its own finding.
    topics.retain(|name| {
        facts.destination.lacks_topic(name) && facts.states.topic(facts.mirror, name).is_none()
    });
    if topics.is_empty() || !facts.leads() {
        return None;
    }

    let text = format!(
        "mirror.topics.include lists {}, which {} does not have",
        in_words(&topics),
        facts.source.name()
    );
    let remedy = "correct the name, unless the topic will be created later";
    Some(Finding::new(Note, Code::TopicAbsent, text, remedy).about(topics))
}

/// Reports the patterns that may match hidden topics, with one finding for each reason.
fn pattern_findings(
    facts: &MirrorFacts<'_>,
    patterns: &[PatternProbes<'_>],
    answers: &VisibilityByName,
    authorizer: Authorizer<'_>,
) -> Vec<Finding> {
    let mut by_uncertainty: BTreeMap<Uncertainty, Vec<&PatternProbes<'_>>> = BTreeMap::new();
    for probes in patterns {
        if let Some(uncertainty) = uncertainty_about(probes, answers, authorizer) {
            by_uncertainty.entry(uncertainty).or_default().push(probes);
        }
    }

    by_uncertainty
        .into_iter()
        .map(|(uncertainty, patterns)| pattern_finding(facts, uncertainty, &patterns, answers))
        .collect()
}

fn pattern_finding(
    facts: &MirrorFacts<'_>,
    uncertainty: Uncertainty,
    patterns: &[&PatternProbes<'_>],
    answers: &VisibilityByName,
) -> Finding {
    const BY_HAND: &str = "compare the topic lists of both clusters manually";

    let source = facts.source.name();
    let tools = &facts.source.tools;
    let probes = patterns.iter().flat_map(|probes| &probes.names);
    let denied = probes.filter(|(name, _)| answers.get(*name) == Some(&Visibility::Hidden));
    let (cause, remedy, grantee) = match uncertainty {
        Uncertainty::NamesHidden => (
            "truemirror is not authorized to describe all matching topics",
            format!(
                "{BY_HAND}, or exclude the hidden topics, or remove any deny ACL and grant the \
                 permissions: {}",
                denied_grant(facts, denied.map(|(_, scope)| scope))
            ),
            tools.grantee(),
        ),
        Uncertainty::Unanswered => (
            "the cluster did not respond for all matching names",
            "run the command again".to_owned(),
            None,
        ),
        Uncertainty::AclsUnknown if tools.has_iam() => (
            "an IAM policy may deny access to individual topics",
            BY_HAND.to_owned(),
            None,
        ),
        Uncertainty::AclsUnknown => (
            "its ACLs cannot be listed",
            format!(
                "{BY_HAND}, or {}",
                facts.cluster_grant(Side::Source, "Describe")
            ),
            tools.grantee(),
        ),
    };

    let quoted: Vec<_> = patterns
        .iter()
        .map(|probes| format!("{:?}", probes.pattern))
        .collect();
    let text = format!(
        "{source} may have topics that match {} but are hidden from truemirror: {cause}",
        abridged(&quoted, PATTERNS_IN_SENTENCE)
    );
    Finding {
        grantee,
        ..Finding::new(Note, Code::NotChecked, text, remedy)
    }
}

/// The commands that allow truemirror to mirror the topics of these scopes, all of which the source
/// has denied.
fn denied_grant<'s>(facts: &MirrorFacts<'_>, scopes: impl Iterator<Item = &'s Scope>) -> String {
    let scopes = BTreeSet::from_iter(scopes);
    let is_widest = |scope: &&&Scope| !scope.wider().iter().any(|wider| scopes.contains(wider));
    let widest = scopes.iter().filter(is_widest);
    let resources = widest.map(|scope| AclResource {
        kind: Kind::Topic,
        scope: Scope::clone(scope),
    });

    let grant = Grant::new(&operation_names(ORIGINAL), resources);
    facts.source.tools.grant_text(grant, &Guarded::everything())
}

/// Says why a pattern may match hidden topics; `None` if truemirror is certain to see all topics
/// that match it.
fn uncertainty_about(
    probes: &PatternProbes<'_>,
    answers: &VisibilityByName,
    authorizer: Authorizer<'_>,
) -> Option<Uncertainty> {
    let has_answer = |wanted: Option<Visibility>| {
        let mut names = probes.names.keys();
        names.any(|name| answers.get(name).copied() == wanted)
    };

    if has_answer(Some(Visibility::Hidden)) {
        Some(Uncertainty::NamesHidden)
    } else if has_answer(None) {
        Some(Uncertainty::Unanswered)
    } else if probes.is_open && matches!(authorizer, Authorizer::Unknown) {
        Some(Uncertainty::AclsUnknown)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use Visibility::{Hidden, Visible};

    use super::*;

    #[test]
    fn a_topic_pattern_is_verified_only_if_all_its_sample_names_may_be_described() {
        let acls = BTreeSet::new();
        let shown = Authorizer::Shown(&acls);
        let unknown = Authorizer::Unknown;

        for (second_answer, authorizer, is_open, wanted) in [
            (Some(Visible), shown, true, None),
            (Some(Visible), unknown, false, None),
            (Some(Visible), unknown, true, Some(Uncertainty::AclsUnknown)),
            (Some(Hidden), unknown, true, Some(Uncertainty::NamesHidden)),
            (None, shown, true, Some(Uncertainty::Unanswered)),
        ] {
            let probes = PatternProbes {
                pattern: "t.*",
                names: ["t1", "t2"].map(|name| (name.into(), Scope::All)).into(),
                is_open,
            };
            let mut answers = VisibilityByName::from([("t1".into(), Visible)]);
            answers.extend(second_answer.map(|answer| ("t2".into(), answer)));
            assert_eq!(uncertainty_about(&probes, &answers, authorizer), wanted);
        }
    }
}
