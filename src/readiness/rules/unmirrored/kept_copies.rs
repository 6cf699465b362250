//! The readiness rules for topics that are no longer mirrored because they were deleted on the
//! source, deselected in the configuration, or finished. One finding lists their copies, each with
//! its outlook. A deletion or deselection that looks like a mistake gets its own finding.

use std::sync::Arc;

use truemirror_domain::gate::Clearance;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::unmirrored::{KeepReason, KeptCopy, Outlook, UnmirroredCause};
use truemirror_domain::topics::kept_copy::REPLACED_GIB;
use truemirror_domain::topics::unmirrored::is_new_topic;
use truemirror_kafka::cluster::tools::in_prose;

use crate::facts::mirror::MirrorFacts;
use crate::rules::deletions::cleared_topics;
use crate::rules::words::{TOPICS_IN_COMMAND, group_list, in_words, rest_notice, topic_command};
use crate::utc_time::utc_time;
use crate::verdict::Finding;
use crate::verdict::Severity::{ActionNeeded, Note};

/// The maximum number of lines in the list of topics.
const LISTED_LINES: usize = 50;

/// The destination's topics that hold records of topics that are no longer mirrored.
#[derive(Default)]
struct KeptTopics {
    deleted: Vec<(Arc<str>, KeptCopy)>,
    /// The topics in which truemirror has saved the old records of topics that were recreated on
    /// the source.
    old_records: Vec<(Arc<str>, Outlook)>,
    deselected: Vec<Arc<str>>,
    finished: Vec<Arc<str>>,
    /// Finished topics whose name the source has reused for a new topic.
    reused: Vec<Arc<str>>,
}

impl KeptTopics {
    fn of(facts: &MirrorFacts<'_>) -> Self {
        let MirrorFacts { states, mirror, .. } = facts;
        let is_kept = |topic: &Arc<str>| !facts.destination.lacks_topic(topic);
        let mut copies = states.kept_copies(mirror);

        let mut kept = Self::default();
        for (topic, note) in states
            .unmirrored(mirror)
            .into_iter()
            .filter(|(topic, _)| is_kept(topic))
        {
            match note.cause {
                _ if note.is_recreated(facts.source.topic_id(&topic).is_some()) => {}
                UnmirroredCause::Deleted => {
                    let copy = copies.remove(&topic).unwrap_or_default();
                    kept.deleted.push((topic, copy));
                }
                UnmirroredCause::Deselected => kept.deselected.push(topic),
                UnmirroredCause::Finished
                    if is_new_topic(note.ids.source, facts.source.topic_id(&topic)) =>
                {
                    kept.reused.push(topic)
                }
                UnmirroredCause::Finished | UnmirroredCause::Recreated => {}
            }
        }

        let finished = facts.finished();
        let is_listed =
            |topic: &&Arc<str>| is_kept(topic) && kept.reused.binary_search(topic).is_err();
        kept.finished = finished
            .active_on(Side::Source)
            .filter(is_listed)
            .cloned()
            .collect();

        let old_records = states
            .old_records(mirror)
            .into_iter()
            .filter(|(name, _)| is_kept(name));
        kept.old_records = old_records
            .map(|(name, note)| (name, note.outlook))
            .collect();
        kept
    }

    fn names(&self) -> Vec<&Arc<str>> {
        let deleted = self.deleted.iter().map(|(topic, _)| topic);
        let old_records = self.old_records.iter().map(|(name, _)| name);
        let others = self
            .deselected
            .iter()
            .chain(&self.finished)
            .chain(&self.reused);
        deleted.chain(old_records).chain(others).collect()
    }

    fn lines(&self, facts: &MirrorFacts<'_>) -> Vec<String> {
        let BySide {
            source,
            destination,
        } = facts.names();
        let groups = [
            (&self.deselected, "not selected by mirror.topics".to_owned()),
            (&self.finished, "finished".to_owned()),
            (
                &self.reused,
                format!(
                    "finished; {source} has a new topic of this name, which is not mirrored \
                     because the topic on {destination} may be in use"
                ),
            ),
        ];
        let groups = groups.iter().filter(|(topics, _)| !topics.is_empty());
        let mut lines: Vec<_> = groups
            .map(|(topics, state)| format!("{}: {state}", in_words(topics)))
            .collect();

        for (topic, copy) in &self.deleted {
            lines.push(format!(
                "topic {topic}: deleted on {source}; {}",
                outlook_in_words(facts, &copy.outlook)
            ));
        }
        for (name, outlook) in &self.old_records {
            lines.push(format!(
                "topic {name}: the old records of a recreated topic; {}",
                outlook_in_words(facts, outlook)
            ));
        }

        if lines.len() > LISTED_LINES {
            let omitted = lines.split_off(LISTED_LINES).len();
            lines.push(format!("and {omitted} more"));
        }
        lines
    }

    /// Returns the topics that never expire, and that the operator may delete manually.
    fn removable(&self) -> Option<(Vec<&Arc<str>>, Clearance)> {
        let copies = self
            .deleted
            .iter()
            .filter(|(_, copy)| copy.subscribers.is_empty());
        let copies =
            copies.map(|(topic, copy)| (topic, &copy.outlook, copy.contents.own_records()));
        // These topics count as having no records of their own, because any records that the active
        // cluster never had were saved in a separate topic.
        let old_records = self
            .old_records
            .iter()
            .map(|(name, outlook)| (name, outlook, Some(0)));

        let unexpiring = copies
            .chain(old_records)
            .filter(|(_, outlook, _)| is_left_to_operator(outlook));
        cleared_topics(unexpiring.map(|(name, _, own_records)| (name, own_records)))
    }

    /// Returns the command that deletes the `removable` topics. It is also `None` while the source
    /// looks wiped, and while one of the state topics is not fully read, because the unread part
    /// may record a failover to one of these copies.
    fn cleanup_command(&self, facts: &MirrorFacts<'_>) -> Option<String> {
        if looks_wiped(facts) || !facts.situation.unread.is_empty() {
            return None;
        }

        let (names, clearance) = self.removable()?;
        let first_names = names.chunks(TOPICS_IN_COMMAND).next()?;
        let command = facts
            .destination
            .tools
            .delete_topics(first_names, clearance);
        Some(command + &rest_notice(names.len()))
    }

    /// `None` if another finding asks for an action on one of the copies.
    fn first_step(&self, facts: &MirrorFacts<'_>) -> Option<String> {
        let mut copies = self.deleted.iter().map(|(_, copy)| copy);
        if copies.any(|copy| copy.contents.has_own_records() || !copy.subscribers.is_empty()) {
            return None;
        }

        if self.deleted.is_empty() || facts.active_at_destination.is_empty() {
            return Some("nothing is required".to_owned());
        }
        Some(format!(
            "before an application on {} uses the name of a deleted topic again, remove its copy \
             or make it active",
            facts.destination.name()
        ))
    }

    fn undo_steps(&self, facts: &MirrorFacts<'_>) -> Vec<String> {
        let destination = facts.destination.name();
        let mirror = facts.mirror;
        let ways = [
            (
                !self.deleted.is_empty(),
                format!(
                    "to undo a deletion, make the copy on {destination} active: truemirror \
                     failover --mirror {mirror} --topics TOPIC"
                ),
            ),
            (
                !self.deselected.is_empty(),
                "to mirror a deselected topic again, select it in mirror.topics".to_owned(),
            ),
            (
                !self.finished.is_empty() || !self.reused.is_empty(),
                format!(
                    "to mirror a finished topic again, run: truemirror start --mirror {mirror} --topics TOPIC"
                ),
            ),
        ];
        ways.into_iter()
            .filter_map(|(applies, way)| applies.then_some(way))
            .collect()
    }
}

/// True if a copy with this outlook stays until an operator deletes it, and nothing shows that
/// somebody is using it.
const fn is_left_to_operator(outlook: &Outlook) -> bool {
    let Outlook::Kept(reason) = outlook else {
        return false;
    };
    match reason {
        KeepReason::NoSetting
        | KeepReason::NoProof
        | KeepReason::NotStandby
        | KeepReason::Paused
        | KeepReason::NewCommittedOffset(_)
        | KeepReason::NoRescue
        | KeepReason::TooLarge
        | KeepReason::UnreadRecords(_)
        | KeepReason::UnlimitedRetention
        | KeepReason::ConsumptionUnknown => true,
        KeepReason::OwnRecords
        | KeepReason::Reader(_)
        | KeepReason::Subscriber(_)
        | KeepReason::SourceBehind
        | KeepReason::Error(_) => false,
    }
}

/// True if a wipe is noted, or if the source lacks a mirrored topic, which may turn out to be one.
fn looks_wiped(facts: &MirrorFacts<'_>) -> bool {
    let mirrored = facts.states.unstopped_topics(facts.mirror);
    facts.states.wipe(facts.mirror).is_some()
        || mirrored.iter().any(|name| facts.source.lacks_topic(name))
}

pub(crate) fn deleted_topics(facts: &MirrorFacts<'_>) -> Vec<String> {
    let deleted = KeptTopics::of(facts).deleted.into_iter();
    deleted.map(|(topic, _)| topic.to_string()).collect()
}

pub(crate) fn kept_copy_findings(facts: &MirrorFacts<'_>) -> Vec<Finding> {
    let kept = KeptTopics::of(facts);
    if kept.names().is_empty() {
        return Vec::new();
    }

    let text = format!(
        "{} keeps the records of topics that are no longer mirrored\n{}",
        facts.destination.name(),
        kept.lines(facts).join("\n")
    );
    let cleanup = kept.cleanup_command(facts);
    let mut steps = Vec::from_iter(kept.first_step(facts));
    steps.extend(kept.undo_steps(facts));
    steps.extend(cleanup.iter().map(|command| {
        format!("when the deleted records are no longer needed, remove them: {command}")
    }));

    let note = Finding {
        advises_deletion: cleanup.is_some(),
        ..Finding::new(Note, Code::NoLongerMirrored, text, steps.join("\n")).about(kept.names())
    };
    subscribed_topics(facts, &kept)
        .into_iter()
        .chain(possibly_recreated(facts, &kept))
        .chain(empty_selection(facts, &kept))
        .chain([note])
        .collect()
}

/// Reports a mirror whose topics have all been deselected, which is more likely a typo than routine
/// work.
fn empty_selection(facts: &MirrorFacts<'_>, kept: &KeptTopics) -> Option<Finding> {
    let mirror = facts.mirror;
    let has_other_topics = || {
        !facts.states.pick_topics(mirror, |_| Some(())).is_empty() || !facts.finished().is_empty()
    };
    if kept.deselected.is_empty() || has_other_topics() {
        return None;
    }

    let text = format!(
        "mirror.topics selects none of the topics that were mirrored, so {} receives no records",
        facts.destination.name()
    );
    let remedy = format!(
        "correct mirror.topics. If you no longer need the mirror, run: truemirror finish --mirror \
         {mirror}"
    );
    Some(Finding::new(
        ActionNeeded,
        Code::NoLongerMirrored,
        text,
        remedy,
    ))
}

fn subscribed_topics(facts: &MirrorFacts<'_>, kept: &KeptTopics) -> Option<Finding> {
    let subscribed = || {
        kept.deleted
            .iter()
            .filter(|(_, copy)| !copy.subscribers.is_empty())
    };
    let topics: Vec<_> = subscribed().map(|(topic, _)| Arc::clone(topic)).collect();
    if topics.is_empty() {
        return None;
    }

    let BySide {
        source,
        destination,
    } = facts.names();
    let text = format!(
        "someone deleted {} on {source}, but running consumers still subscribe there\ngroups: {}",
        in_words(&topics),
        group_list(subscribed().flat_map(|(_, copy)| &copy.subscribers))
    );
    let remedy = format!(
        "if the deletion was a mistake, stop the consumers, and make the copy on {destination} active, with its consumer offsets: {}\n\
         otherwise, stop the consumers or change their subscription",
        topic_command(facts, "failover", &topics)
    );
    Some(Finding::new(ActionNeeded, Code::DeletedTopicInUse, text, remedy).about(topics))
}

/// Warns about deleted topics while the source is unreachable, because it may have recreated one
/// just before the outage. `failover --all` leaves the old copy read-only, so the applications of
/// the new topic could not write.
fn possibly_recreated(facts: &MirrorFacts<'_>, kept: &KeptTopics) -> Option<Finding> {
    if kept.deleted.is_empty() || facts.source.listing.is_known() {
        return None;
    }

    let BySide {
        source,
        destination,
    } = facts.names();
    let topics: Vec<_> = kept
        .deleted
        .iter()
        .map(|(topic, _)| Arc::clone(topic))
        .collect();
    let text = format!(
        "{source} deleted {}, and truemirror cannot check for a new topic of the same name\n\
         a failover of all topics leaves the old records on {destination} read-only",
        in_words(&topics)
    );
    let remedy = format!(
        "if applications use such a topic again, make it writable: {}",
        topic_command(facts, "failover", &topics)
    );
    Some(Finding::new(Note, Code::MayBeRecreated, text, remedy).about(topics))
}

fn outlook_in_words(facts: &MirrorFacts<'_>, outlook: &Outlook) -> String {
    match outlook {
        Outlook::Unknown | Outlook::Replacing => "being checked".to_owned(),
        Outlook::Expires(time_ms) => format!("expires at {}", utc_time(*time_ms)),
        Outlook::Kept(reason) => format!("kept because {}", reason_in_words(facts, reason)),
    }
}

pub(crate) fn reason_in_words(facts: &MirrorFacts<'_>, reason: &KeepReason) -> String {
    let BySide {
        source,
        destination,
    } = facts.names();
    match reason {
        KeepReason::NoSetting => "mirror.policy.keep_deleted is not set".to_owned(),
        KeepReason::NoProof => {
            format!("no topic id proves that {source} has not been wiped or replaced")
        }
        KeepReason::NotStandby => format!("applications may be using {destination}"),
        KeepReason::Paused => "mirroring of the topic is paused".to_owned(),
        KeepReason::OwnRecords => format!("a client has written to it on {destination}"),
        KeepReason::Reader(group) => {
            format!("group {} is consuming it on {destination}", in_prose(group))
        }
        KeepReason::NewCommittedOffset(group) => format!(
            "group {} has committed an offset on {destination} since the deletion",
            in_prose(group)
        ),
        KeepReason::NoRescue => "with rescue = false, the old records would be lost".to_owned(),
        KeepReason::TooLarge => format!("the old copy is larger than {REPLACED_GIB} GiB"),
        KeepReason::UnreadRecords(group) => format!(
            "group {} had not consumed all of the old records",
            in_prose(group)
        ),
        KeepReason::UnlimitedRetention => {
            "the old topic was compacted or had no known retention limit".to_owned()
        }
        KeepReason::ConsumptionUnknown => {
            "its consumer offsets were read too late to show that all records were consumed"
                .to_owned()
        }
        KeepReason::Subscriber(group) => {
            format!(
                "group {} still subscribes to it on {source}",
                in_prose(group)
            )
        }
        KeepReason::SourceBehind => {
            format!("another topic has diverged, so {source} may have been restored from a backup")
        }
        KeepReason::Error(error) => format!("a request has failed, and is being retried: {error}"),
    }
}
