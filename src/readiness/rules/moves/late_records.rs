//! The readiness rule for late writes, with the steps to copy them to the new cluster.
//! `failover::source_watch` detects these records and saves the result in the state topic.
//!
//! Those steps use a reverse mirror: it finds that the logs have diverged and repairs the old
//! cluster, and a replay then sends the rescued records to the new one.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_config::reverse_mirror_name;
use truemirror_coordinator::ReadModel;
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::write_fence::ClusterAcls;

use super::rescue_topics::rescue_findings;
use crate::facts::mirror::MirrorFacts;
use crate::rules::last_command::kind_of_move;
use crate::rules::unchecked::Unchecked;
use crate::rules::words::{dismissal, in_command, in_words, repeatable_command};
use crate::verdict::{Finding, Severity};

const NAMED_PARTITIONS: usize = 20;

pub(crate) fn late_records_finding(
    facts: &MirrorFacts<'_>,
    records: &BTreeMap<Arc<str>, TopicValue>,
) -> Option<Finding> {
    // If both clusters have become active for a topic, the source may well be the right cluster for
    // its producers, so their writes are not reported.
    let late: BTreeMap<_, _> = records
        .iter()
        .filter(|(name, record)| record.late_writes().is_some() && !facts.conflicts.contains(*name))
        .filter_map(|(name, record)| Some((Arc::clone(name), record.source_watch.as_ref()?)))
        .collect();
    let (first, watch) = late.first_key_value()?;
    let topics = Vec::from_iter(late.keys().cloned());

    let writes = watch
        .late_writes()?
        .in_words(facts.source.name(), kind_of_move(facts, first).name());
    let ranges: Vec<_> = late
        .iter()
        .flat_map(|(name, watch)| watch.late_offsets(name))
        .collect();
    let mut lines = vec![
        format!("{}: {writes}", in_words(&topics)),
        abridged(&ranges, NAMED_PARTITIONS),
    ];
    lines.extend(allowed_writers(facts, &topics));

    let remedy = format!(
        "move the producers to {}\n{}",
        facts.destination.name(),
        late_record_steps(facts, &topics)
    );
    Some(
        Finding::new(
            Severity::ActionNeeded,
            Code::WritesAfterStop,
            lines.join("\n"),
            remedy,
        )
        .about(topics),
    )
}

fn allowed_writers(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> Option<String> {
    let acls = ClusterAcls::new(facts.source.acls()?.clone());
    acls.writers_in_words(topics, facts.source.tools.own_principal().as_deref())
}

/// Returns the steps that get the late records to the destination, or that dismiss the finding.
fn late_record_steps(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> String {
    // A reverse mirror is already configured. It has its own finding, with the command for its
    // repair.
    if facts.pairing.is_some() {
        return dismissal(facts, topics);
    }

    let BySide {
        source,
        destination,
    } = facts.names();
    let settings = &facts.setup.mirror.topics;
    if !settings.filter.prefix.is_empty() || settings.start != Start::Earliest {
        return format!(
            "have the application resend these records to {destination}\n{}",
            dismissal(facts, topics)
        );
    }

    let mirror = facts.mirror;
    let names = in_command(topics);
    let dismiss = repeatable_command(facts, "recover", topics);
    format!(
        "to copy the records to {destination}, run a temporary reverse mirror:\n\
         1. generate its configuration, then edit it to include only these topics: truemirror \
         reverse --mirror {mirror} > back.toml\n\
         2. grant the permissions printed by: truemirror check --config back.toml --grants \
         --for replay\n\
         3. start it in another terminal: truemirror run --config back.toml\n\
         4. see what a repair removes from {source}: truemirror recover --config back.toml \
         --mirror {back} --topics {names} --dry-run\n\
         then save the records and recreate the topics there: truemirror recover --config \
         back.toml --mirror {back} --topics {names}\n\
         5. when status shows a rescue topic, replay it: truemirror replay --config back.toml \
         --topics {names}\n\
         6. stop reverse mirroring permanently: truemirror finish --config back.toml\n\
         7. delete the mirror, then stop its process: truemirror delete --config back.toml \
         --mirror {back}\n\
         if the records are not needed, dismiss this message: {dismiss}\n\
         if the writes cannot be stopped, such as those of the brokers, {exclusion}",
        back = reverse_mirror_name(mirror),
        exclusion = settings.exclusion(topics)
    )
}

/// Returns the reverse mirrors that were set up separately for this one-way mirror, each with the
/// state topic that stores its state.
pub(crate) fn reverse_mirrors<'f>(facts: &MirrorFacts<'f>) -> Vec<(Arc<str>, &'f ReadModel)> {
    let source_states = facts
        .situation
        .upstream
        .model()
        .filter(|_| facts.pairing.is_none());
    let Some((states, cluster_id)) = source_states.zip(facts.destination.cluster_id.as_ref())
    else {
        return Vec::new();
    };

    let mirrors = states.mirrors().into_keys();
    mirrors
        .filter(|mirror| states.is_of(mirror, cluster_id))
        .map(|mirror| (mirror, states))
        .collect()
}

/// The findings for rescue topics that reverse mirrors have left on the source. They replace the
/// finding about late records once the reverse mirror has repaired the topic.
pub(crate) fn rescued_late_records(
    facts: &MirrorFacts<'_>,
    unchecked: &mut Unchecked,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (mirror, states) in reverse_mirrors(facts) {
        let reverse = facts.reversed(&mirror, states);
        findings.extend(rescue_findings(
            &reverse,
            &facts.details.rescue_topics.source,
            unchecked,
        ));
    }

    for finding in &mut findings {
        finding.remedy.insert_str(
            0,
            "run these commands with --config and the reverse mirror's configuration file\n",
        );
    }
    findings
}
