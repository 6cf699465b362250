//! A simulated operator who fixes problems only by following the remedies that `truemirror status`
//! prints with each finding. This tests that the printed advice is sufficient and safe. The
//! operator knows where the applications run, but never inspects a cluster or a log. There are two
//! mirrors, one in each direction.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;
use tokio::time::sleep;
use tracing::info;
use truemirror_domain::access::acls::Operation::All;
use truemirror_domain::access::acls::ResourceType::Topic;
use truemirror_domain::topics::read_only::rule;
use truemirror_domain::types::TopicPartition;

use super::Operator;
use super::POLL_PAUSE;
use crate::chance::below;
use crate::chance::chance;
use crate::journey::statements::{self, Remedy};
use crate::kafka::{APPLICATIONS, Commit, TRUEMIRROR, allow};

/// The ACLs that both mirrors sync at least.
pub(super) const READER_ACLS: &str = "['TOPIC;t.*;*;*;User:reader.*']";

/// A remedy must have helped after this time. It is longer than each `metadata_refresh_interval`.
const HELPING_TIME: Duration = Duration::from_secs(45);

/// A remedy may be rejected this often, because its finding may be gone by then, or the direction
/// of mirroring may be changing.
const MOST_REFUSALS: usize = 2;

const SWITCH_ATTEMPTS: usize = 5;

/// The remedies that the operator has tried, and that `status` has kept advising ever since.
#[derive(Debug, Default)]
pub(super) struct Attempts(RefCell<BTreeMap<Remedy, Attempt>>);

#[derive(Debug)]
struct Attempt {
    first_at: Instant,
    /// The length of the simulation's event log at the first try, to find later faults.
    story_length: usize,
    refusals: Vec<String>,
}

/// The use of a topic, as the operator knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Usage {
    /// Applications use it on this cluster.
    At(usize),
    /// It was created just before a disaster, and its records are needed.
    Stranded,
    /// An administrator has deleted it on purpose.
    Deleted,
}

/// A finding of `status` about one topic.
struct Advice<'a> {
    code: &'a str,
    text: &'a str,
    topic: &'a str,
    /// The index of the source cluster of the mirror that the finding is about.
    site: usize,
    usage: Usage,
}

/// The word after `flag`.
fn word_after<'t>(text: &'t str, flag: &str) -> Option<&'t str> {
    let (_, rest) = text.split_once(flag)?;
    let word = rest.split(' ').next()?;
    Some(word.trim_matches(['\'', '"', ',', ';']))
}

impl Operator<'_> {
    /// Runs `status` and follows each remedy once. Fails unless `status` said that the mirrors are
    /// ready and need no action.
    pub(super) async fn follow_remedies(
        &self,
        attempts: &Attempts,
        usage_of: impl Fn(&str) -> Usage,
    ) -> Result<(), String> {
        let running = self.world.mirrors[below(2)]
            .borrow()
            .command("status --json");
        let outcome = running.await;
        let verdicts =
            statements::verdicts(&outcome).ok_or_else(|| format!("status fails: {outcome:?}"))?;
        self.judge_attempts(attempts, &statements::remedies_in_status(&verdicts));

        let mut findings = Vec::new();
        for (site, verdict) in verdicts.iter().enumerate() {
            for finding in statements::findings(verdict) {
                let text = statements::text_of(finding);
                info!(side = site, text, "status");
                if finding["code"] == "no-longer-mirrored" {
                    continue;
                }

                if finding["severity"] != "note" && text.contains("set on_divergence = ") {
                    self.allow_repairs(site);
                }
                let topics = finding["topics"].as_array().unwrap();
                let advice = topics.iter().filter_map(Value::as_str).map(|topic| Advice {
                    code: finding["code"].as_str().unwrap(),
                    text: &text,
                    topic,
                    site,
                    usage: usage_of(topic),
                });
                let advice: Vec<_> = advice.collect();

                // Two remedies need a decision about which cluster's data to keep. One is `start`,
                // which `choose_original` handles below. The other is a repair, which must not hit
                // a topic that applications use. The topics of a wipe are acknowledged one by one,
                // because some may be needed.
                let is_wipe = finding["code"] == "source-topic-deleted";
                if !is_wipe && !self.keep_topics_in_use(&advice).await {
                    for remedy in statements::remedies_in(&text) {
                        if remedy.verb != "start" {
                            self.try_once(attempts, remedy).await;
                        }
                    }
                }
                for advice in &advice {
                    self.choose_original(attempts, advice).await;
                    self.protect_copy(advice);

                    // Repeating `switch` for a topic that has already moved only syncs its consumer
                    // offsets.
                    if advice.code == "offsets-left-behind" && finding["severity"] != "note" {
                        self.move_topic("switch", advice).await;
                    }
                }
                if let Some(id) = word_after(&text, "cluster_id = ") {
                    self.accept_cluster(id);
                }
                findings.push(text);
            }
        }

        outcome
            .is_done()
            .then_some(())
            .ok_or_else(|| format!("the pair is not ready: {findings:?}"))
    }

    async fn try_once(&self, attempts: &Attempts, remedy: Remedy) {
        let mirror = self.world.mirror_named(&remedy.mirror);
        let running = mirror.borrow().command(&remedy.words("--yes"));
        let outcome = running.await;

        let mut attempts = attempts.0.borrow_mut();
        let attempt = attempts.entry(remedy).or_insert_with(|| Attempt {
            first_at: Instant::now(),
            story_length: self.world.story.len(),
            refusals: Vec::new(),
        });
        attempt.refusals.extend(statements::refusal(&outcome));
    }

    /// Records a failure for each remedy that is still `advised`, although it is rejected or does
    /// not help.
    fn judge_attempts(&self, attempts: &Attempts, advised: &BTreeSet<Remedy>) {
        attempts.0.borrow_mut().retain(|tried, attempt| {
            // The operator runs `start` for one topic at a time, while the advised command may list
            // several.
            let includes_it = |remedy: &Remedy| {
                let has_topic = |topic| remedy.topics.split(',').any(|named| named == topic);
                remedy.verb == tried.verb
                    && remedy.mirror == tried.mirror
                    && tried.topics.split(',').all(has_topic)
            };
            if !advised.iter().any(includes_it) {
                return false;
            }

            let objection = if let Some(refusal) = attempt.refusals.get(MOST_REFUSALS) {
                format!("status advises {tried:?}, and gets: {refusal}")
            } else if attempt.first_at.elapsed() > HELPING_TIME
                && !self.world.is_disturbed_since(attempt.story_length)
            {
                format!("status advises {tried:?}, which does not help")
            } else {
                return true;
            };
            self.world.story.object(objection);
            false
        });
    }

    fn protect_copy(&self, advice: &Advice<'_>) {
        if advice
            .text
            .contains("ACLs that allow only its applications and truemirror")
        {
            let grants =
                [APPLICATIONS, TRUEMIRROR].map(|user| allow(user, All, (Topic, advice.topic)));
            self.world.clusters[1 - advice.site].change(|state| state.acls.extend(grants));
        }
    }

    fn allow_repairs(&self, site: usize) {
        let mut mirror = self.world.mirrors[site].borrow_mut();
        if mirror.settings().on_divergence == "fail" {
            mirror.configure(|settings| settings.on_divergence = "recreate");
        }
    }

    /// Fails over each topic whose repair would remove records from the cluster that its
    /// applications use. True if there are any.
    async fn keep_topics_in_use(&self, advice: &[Advice<'_>]) -> bool {
        let mut has_such_topic = false;
        for advice in advice {
            // The command may belong to the other mirror than the finding.
            let command = "make it active: truemirror failover --mirror ";
            let Some(named) = word_after(advice.text, command) else {
                continue;
            };
            let site = usize::from(*self.world.mirrors[1].borrow().name == *named);

            if advice.usage == Usage::At(1 - site) {
                self.move_topic("failover", &Advice { site, ..*advice })
                    .await;
                has_such_topic = true;
            }
        }
        has_such_topic
    }

    /// Runs `switch` or `failover` for a topic. True if the command has made the topic active on
    /// the destination of its mirror.
    async fn move_topic(&self, verb: &str, advice: &Advice<'_>) -> bool {
        let words = format!("{verb} --yes --timeout 20s --topics {}", advice.topic);
        let running = self.world.mirrors[advice.site].borrow().command(&words);
        running.await.is_done()
    }

    /// Follows the remedies that depend on which cluster has the original of a topic. The operator
    /// decides that from where the applications use it.
    async fn choose_original(&self, attempts: &Attempts, advice: &Advice<'_>) {
        let Advice {
            text,
            topic,
            site,
            usage,
            ..
        } = *advice;
        let named_in = |command: &str| {
            let line = text.split("; ").find(|line| line.contains(command))?;
            let address = word_after(line, "--bootstrap-server ")?;
            Some(usize::from(address.starts_with('b')))
        };

        if let Some(named) = named_in("--remove --force --deny-principal 'User:*'")
            && text.contains(&format!("--topic {topic}"))
        {
            info!(topic, "the operator removes a fence");
            self.world.clusters[named]
                .state()
                .acls
                .remove(&rule(&topic.into()));
        }

        let deletes_at = named_in("--delete");
        let is_wipe = advice.code == "source-topic-deleted";
        let asks_for_intent = text.contains("deleted intentionally");
        let original = match usage {
            Usage::At(side) => Some(side),
            Usage::Stranded => Some(site),
            Usage::Deleted => (deletes_at.is_none() && !asks_for_intent).then_some(site),
        };
        let names_start = |site: &usize| {
            let mirror = &self.world.mirrors[*site].borrow().name;
            text.contains(&format!("truemirror start --mirror {mirror}"))
        };

        if let Some(site) = original.filter(names_start) {
            let start = Remedy {
                verb: "start".to_owned(),
                mirror: self.world.mirrors[site].borrow().name.clone(),
                topics: topic.to_owned(),
            };
            self.try_once(attempts, start).await;
            if usage == Usage::Stranded && text.contains("move the topic there") {
                self.bring_to_applications(advice).await;
            }
        } else if let Some(named) = named_in("--partitions")
            && (deletes_at.is_none() || deletes_at == original || chance(50))
        {
            self.add_partitions(named, advice);
        } else if let Some(side) = deletes_at {
            // The topic's records are not marked as given up here. So if the advice to delete it is
            // wrong, the check for lost records fails.
            info!(side, topic, "the operator runs a printed deletion");
            self.world.clusters[side].change(|state| state.delete_topic(topic));
        } else if asks_for_intent && usage != Usage::Stranded && is_wipe {
            let acknowledgement = Remedy {
                verb: "recover".to_owned(),
                mirror: self.world.mirrors[site].borrow().name.clone(),
                topics: topic.to_owned(),
            };
            self.try_once(attempts, acknowledgement).await;
        } else if asks_for_intent && usage != Usage::Stranded {
            let named = word_after(text, "delete it on ");
            let side = match named.filter(|_| advice.code == "deleted-topic-in-use") {
                Some(address) => usize::from(address.starts_with('b')),
                None => site,
            };
            info!(side, topic, "the operator completes a deletion");
            self.world.delete_topic(&self.world.clusters[side], topic);
        } else if is_wipe && usage == Usage::Stranded {
            // The cluster of the original was rebuilt empty, so only the copy has the records.
            self.move_topic("failover", advice).await;
        }
    }

    /// Switches a topic whose mirroring the operator has just started to the applications' cluster,
    /// as soon as its copy there is complete.
    async fn bring_to_applications(&self, advice: &Advice<'_>) {
        for _ in 0..SWITCH_ATTEMPTS {
            if self.move_topic("switch", advice).await {
                return;
            }
            sleep(POLL_PAUSE * 3).await;
        }
    }

    fn add_partitions(&self, side: usize, advice: &Advice<'_>) {
        let topic = advice.topic;
        let flags = format!("--alter --topic {topic} --partitions ");
        let Some(count) = word_after(advice.text, &flags).and_then(|count| count.parse().ok())
        else {
            return;
        };

        info!(topic, count, "the operator adds partitions");
        self.world.clusters[side].change(|state| {
            state
                .topics
                .contains_key(topic)
                .then(|| state.add_partitions_up_to(topic, count))
        });
    }

    /// Runs the first `kafka-consumer-groups.sh` command in `findings` that rewinds a group on the
    /// standby.
    pub(super) fn run_printed_rewind(&self, findings: &str) {
        let Some((_, command)) = findings.split_once("and rewind it on ") else {
            return;
        };
        let argument = |flag| word_after(command, flag).unwrap();
        let side = usize::from(argument("--bootstrap-server ").starts_with('b'));
        let group = argument("--group ");
        let (topic, index) = argument("--topic ").split_once(':').unwrap();
        let partition = TopicPartition::new(topic, index.parse().unwrap());
        let commit = Commit {
            offset: argument("--to-offset ").parse().unwrap(),
            ..Commit::default()
        };

        info!(side, group, %partition, commit.offset, "the operator rewinds a group");
        let mut state = self.world.clusters[side].state();
        state.group(group).offsets.insert(partition, commit);
    }

    fn accept_cluster(&self, id: &str) {
        let mut mirror = self.world.mirrors[usize::from(id.starts_with('b'))].borrow_mut();
        let keys = format!("source.cluster_id = '{id}'");
        if mirror.keys != keys {
            mirror.keys = keys;
            mirror.configure(|_| {});
        }
    }
}
