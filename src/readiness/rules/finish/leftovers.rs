//! Generates the cleanup script that `truemirror finish` prints when it has permanently ended
//! mirroring after a migration. The script removes the topics, groups and ACLs that truemirror has
//! left on both clusters. Nothing is removed here.
//!
//! The order matters. A process without its state topic would start mirroring again, so the
//! processes are stopped first, and the ACLs that they need are removed last.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_coordinator::ReadModel;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::own_principals::ANONYMOUS;
use truemirror_domain::seen::Seen;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::state_topic::retention::RETENTION_MS;
use truemirror_domain::state_topic::size_limit::SuspendedLimit;
use truemirror_domain::topics::drill::is_of_drill;
use truemirror_domain::topics::read_only::is_probe;
use truemirror_domain::topics::rescue::JOURNAL_TOPIC;
use truemirror_domain::topics::size_limit::RETENTION_BYTES;
use truemirror_domain::topics::write_fence::is_denial;
use truemirror_inventory::ClusterFacts;
use truemirror_kafka::cluster::tools::quoted;

use super::rescued::{needed_records, waiting_topics};
use crate::facts::mirror::MirrorFacts;
use crate::rules::deletions::cleared_topics;
use crate::rules::words::in_words;

#[derive(Default)]
struct Script {
    paragraphs: Vec<String>,
}

impl Script {
    fn comment(&mut self, text: &str) {
        self.paragraphs.push(commented(text));
    }

    /// Adds `commands` under the comment `text`, or nothing if there are no commands.
    fn step(&mut self, text: &str, commands: Vec<String>) {
        if !commands.is_empty() {
            self.paragraphs
                .push(commented(text) + &commands.join("\n") + "\n");
        }
    }
}

fn commented(text: &str) -> String {
    text.lines().flat_map(|line| ["# ", line, "\n"]).collect()
}

/// The command that deletes those topics that `domain::gate` considers safe to delete. Each topic
/// comes with the number of its records that applications may still need.
fn delete_topics(
    cluster: &ClusterFacts,
    topics: impl IntoIterator<Item = (Arc<str>, Option<u64>)>,
) -> Option<String> {
    let (names, clearance) = cleared_topics(topics)?;
    Some(cluster.tools.delete_topics(&names, clearance))
}

/// The command that deletes truemirror's own topics, which hold no application records.
fn delete_own_topics(cluster: &ClusterFacts, is_own: impl Fn(&str) -> bool) -> Option<String> {
    let tools = &cluster.tools;
    let names = cluster
        .metadata()?
        .topics
        .keys()
        .map(|name| tools.topic(name));
    delete_topics(
        cluster,
        names.map(|name| (name.into(), is_own(name).then_some(0))),
    )
}

fn acls_of(cluster: &ClusterFacts) -> impl Iterator<Item = &AclRule> {
    cluster.acls().into_iter().flatten()
}

pub(super) fn cleanup_script(facts: &MirrorFacts<'_>, finished: &Finished) -> String {
    let mut script = Script::default();
    for side in Side::BOTH {
        add_fences(facts, &mut script, side, finished);
        add_rescue_topics(facts, &mut script, side, finished);
    }
    add_raised_limits(facts, &mut script, finished);

    if finished.is_whole_mirror {
        add_removal(facts, &mut script);
    }
    script.paragraphs.join("\n")
}

fn add_fences(facts: &MirrorFacts<'_>, script: &mut Script, side: Side, finished: &Finished) {
    let cluster = facts.cluster(side);
    let name = cluster.name();
    if let Seen::Unknown(cause) = &cluster.listing {
        return script.comment(&format!(
            "{name} is unreachable, so it is not covered by this list: {cause}"
        ));
    }
    if let Seen::Unknown(cause) = &cluster.access {
        return script.comment(&format!(
            "This list does not cover the ACLs on {name}: {cause}"
        ));
    }

    let is_retired = |topic: &Arc<str>| finished.topics.get(topic) == Some(&side.other());
    let denials = acls_of(cluster).filter(|rule| is_denial(rule));
    let (fences, mut of_deleted): (Vec<_>, Vec<_>) =
        denials.partition(|rule| is_retired(&rule.resource_name));
    let tools = &cluster.tools;

    let fenced: BTreeSet<_> = fences.iter().map(|rule| &rule.resource_name).collect();
    let open = finished
        .active_on(side.other())
        .filter(|topic| !fenced.contains(topic) && !cluster.lacks_topic(topic));
    let open = Vec::from_iter(open.cloned());
    if !open.is_empty() {
        script.comment(&format!(
            "{name} has no write fence for {}, so make sure that no producer writes there.",
            in_words(&open)
        ));
    }
    if !fences.is_empty() {
        script.comment(&format!(
            "{name} keeps its write fence. Remove it only if you want to reuse these topic \
             names there:\n\
             {}",
            tools.remove_acls(fences).join("\n")
        ));
    }

    of_deleted.retain(|rule| {
        let topic = &rule.resource_name;
        let is_ours = facts.situation.selector.filter().matches(topic) && &**topic != "*";
        finished.has(topic) && is_ours && cluster.lacks_topic(topic)
    });
    let text =
        format!("Remove the write fences of deleted topics on {name}, unless you created them.");
    script.step(&text, tools.remove_acls(of_deleted));
}

fn add_rescue_topics(
    facts: &MirrorFacts<'_>,
    script: &mut Script,
    side: Side,
    finished: &Finished,
) {
    let cluster = facts.cluster(side);
    let name = cluster.name();
    let is_ours =
        |topic: &str| finished.has(topic) && facts.situation.selector.filter().matches(topic);
    let rescue = needed_records(facts, side, is_ours);
    let waiting = waiting_topics(&rescue);

    let text =
        format!("Delete the rescue topics on {name}. Their records were replayed or dismissed.");
    script.step(&text, Vec::from_iter(delete_topics(cluster, rescue)));
    if !waiting.is_empty() {
        script.comment(&format!(
            "Keep these rescue topics on {name}, because they may not have been replayed: {}",
            waiting.join(", ")
        ));
    }
}

/// Returns the retention limits of one kind that a switch or failover at either site has raised,
/// for the topics that stay on this cluster.
pub(crate) fn finished_limits<L>(
    facts: &MirrorFacts<'_>,
    finished: &Finished,
    side: Side,
    raised_by: impl Fn(&ReadModel, &Arc<str>) -> BTreeMap<Arc<str>, L>,
) -> BTreeMap<Arc<str>, L> {
    let mut limits = raised_by(facts.states, facts.mirror);
    if let Some((pairing, states)) = facts.pairing.zip(facts.pair_states) {
        limits.extend(raised_by(states, &pairing.names.pair));
    }

    limits.retain(|topic, _| {
        finished.topics.get(topic) == Some(&side)
            && facts.cluster(side).listed_topic(topic).is_some()
    });
    limits
}

/// Adds a reminder to lower each raised retention limit. It is only a comment in the script:
/// truemirror no longer monitors the topic, so only its administrator can tell when lowering is
/// safe. A limit that could not be read may still be raised, so it gets the reminder too.
fn add_raised_limits(facts: &MirrorFacts<'_>, script: &mut Script, finished: &Finished) {
    for side in Side::BOTH {
        let active = facts.cluster(side);
        for (topic, limit) in finished_limits(facts, finished, side, ReadModel::raised_limits) {
            let is_changed = facts
                .config(side, &topic, RETENTION_BYTES)
                .is_ok_and(|value| value != limit.raised);
            if !is_changed {
                script.comment(&format!(
                    "Once retention has removed the mirrored records of {topic}, restore its \
                     original size limit:\n\
                     {} --add-config {RETENTION_BYTES}={}",
                    active.tools.topic_configs("--alter", &topic),
                    limit.original
                ));
            }
        }

        for (topic, limit) in finished_limits(facts, finished, side, ReadModel::suspended_limits) {
            let is_changed = facts
                .config(side, &topic, RETENTION_MS)
                .is_ok_and(|value| value != SuspendedLimit::UNLIMITED);
            if !is_changed {
                script.comment(&format!(
                    "Once the restored records of {topic} are consumed, restore its original \
                     retention:\n\
                     {} --add-config {RETENTION_MS}={}",
                    active.tools.topic_configs("--alter", &topic),
                    limit.original_ms
                ));
            }
        }
    }
}

/// Adds the steps that remove truemirror itself from each cluster that no other mirror needs.
fn add_removal(facts: &MirrorFacts<'_>, script: &mut Script) {
    let needed_by = BySide::from_fn(|side| mirrors_that_need(facts, side));
    if let Some(others) = &needed_by.destination {
        return script.comment(&format!(
            "truemirror is still needed for {others}, so do not remove it yet."
        ));
    }

    let mut sides = vec![Side::Destination];
    match &needed_by.source {
        Some(others) => script.comment(&format!(
            "{} still needs truemirror for {others}.",
            facts.source.name()
        )),
        None if facts.source.listing.is_known() => sides.insert(0, Side::Source),
        None => {}
    }

    let mut sites: Vec<_> = sides.iter().map(|side| facts.cluster(*side)).collect();
    sites.retain(|cluster| !facts.lacks_state_topic(cluster));
    script.comment(&format!(
        "Before you run the following commands, stop truemirror on all hosts at {}, disable \
         its service,\n\
         and remove its configuration and credential files.",
        Vec::from_iter(sites.iter().map(|site| site.name())).join(" and ")
    ));

    let mut commands = Vec::new();
    for side in &sides {
        commands.extend(topic_and_group_removals(facts, *side));
    }
    script.step(
        "Delete truemirror's own topics and groups. A group can be deleted once its session \
         timeout has expired.",
        commands,
    );
    script.step(
        "Delete truemirror's state topic.",
        sites
            .iter()
            .filter_map(|site| {
                // A reserved topic may have the records of Kafka's own mirroring.
                let own = site.state_topic(&facts.setup.state_topic);
                let is_reserved = site.listed_topic(own)?.is_internal;
                delete_own_topics(site, |name| name == own && !is_reserved)
            })
            .collect(),
    );
    for side in sides {
        add_own_acls(facts, script, facts.cluster(side));
    }
}

/// Names the mirrors that `truemirror finish` has not ended, and that therefore still need
/// truemirror's state topic or ACLs on a cluster. `None` if there are none.
fn mirrors_that_need(facts: &MirrorFacts<'_>, side: Side) -> Option<String> {
    let cluster_id = facts.cluster(side).cluster_id.clone().unwrap_or_default();
    let cluster = facts.cluster(side);
    let state_topic = cluster.state_topic(&facts.setup.state_topic);
    if cluster.topic_id(state_topic).is_some()
        && facts
            .states_on(side)
            .is_none_or(|states| !states.is_loaded())
    {
        return Some("the mirrors in a state topic that it cannot read".to_owned());
    }

    let mut needing = Vec::new();
    for recorded_on in Side::BOTH {
        let Some(states) = facts.states_on(recorded_on) else {
            continue;
        };
        needing.extend(states.mirrors().into_keys().filter(|mirror| {
            (recorded_on == side || states.is_of(mirror, &cluster_id))
                && !states.finished(mirror).is_whole_mirror
        }));
    }
    (!needing.is_empty()).then(|| format!("mirror {}", needing.join(", ")))
}

fn topic_and_group_removals(facts: &MirrorFacts<'_>, side: Side) -> Vec<String> {
    let cluster = facts.cluster(side);
    let tools = &cluster.tools;
    let is_own = |name: &str| name == JOURNAL_TOPIC || is_of_drill(name);
    let mut commands = Vec::from_iter(delete_own_topics(cluster, is_own));

    let of_drills = &facts.details.groups[side];
    let mut groups = Vec::from_iter(of_drills.listed.known().keys().cloned());
    if of_drills.all().any(|group| group.is_err()) {
        commands.push(format!(
            "# {} did not list its groups, so groups from drills may remain.",
            cluster.name()
        ));
    }
    if !facts.lacks_state_topic(cluster) {
        groups.push(Arc::clone(&facts.setup.group));
    }

    let tool = tools.command("kafka-consumer-groups.sh");
    commands.extend(
        groups
            .iter()
            .map(|group| format!("{tool} --delete --group {}", quoted(group))),
    );
    commands
}

fn add_own_acls(facts: &MirrorFacts<'_>, script: &mut Script, cluster: &ClusterFacts) {
    let name = cluster.name();
    let principal_on = |cluster: &ClusterFacts| {
        cluster
            .tools
            .own_principal()
            .filter(|principal| principal != ANONYMOUS)
    };
    let own = principal_on(cluster);
    let on_either = [facts.source, facts.destination].map(principal_on);

    // Older versions also copied the ACLs of truemirror's principal on the other cluster.
    let copied = facts.copied_acls();
    let rules: Vec<_> = acls_of(cluster)
        .filter(|rule| {
            let principal = Some(rule.principal.to_string());
            is_probe(rule)
                || principal == own
                || (on_either.contains(&principal) && copied.contains(rule))
        })
        .collect();

    if rules.is_empty() && acls_of(cluster).next().is_some() {
        script.comment(&format!(
            "truemirror could not identify its own ACLs on {name}. Revoke its access there \
             manually."
        ));
    }
    let text = format!(
        "Remove truemirror's ACLs on {name}, unless an application shares the principal. Then \
         delete its user."
    );
    script.step(&text, cluster.tools.remove_acls(rules));
}
