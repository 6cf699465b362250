//! An operator who knows the output of `status`, and where the applications run. Must not look at a
//! cluster or a log.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;
use tracing::info;
use truemirror_domain::topics::read_only::rule;

use super::Operator;
use crate::chance::below;
use crate::journey::statements::{self, Remedy};

pub(super) const KEYS: &str =
    "acls.include = ['TOPIC;t.*;*;*;User:reader.*']\npolicy.fence_standby = true";

/// A remedy must have helped after this time. It is longer than each `metadata_refresh_interval`.
const HELPING_TIME: Duration = Duration::from_secs(45);

/// A finding can be gone, or a turn can be ending, by the time of its remedy.
const MOST_REFUSALS: usize = 2;

/// The commands that the operator has run, and that `status` has advised ever since.
#[derive(Debug, Default)]
pub(super) struct Attempts(RefCell<BTreeMap<Remedy, Attempt>>);

#[derive(Debug)]
struct Attempt {
    first_at: Instant,
    story_length: usize,
    refusals: Vec<String>,
}

/// The word behind `flag`.
fn word_after<'t>(text: &'t str, flag: &str) -> Option<&'t str> {
    let (_, rest) = text.split_once(flag)?;
    let word = rest.split(' ').next()?;
    Some(word.trim_matches(['\'', '"', ',', ';']))
}

impl Operator<'_> {
    /// Follows each remedy once. Fails unless the pair is ready and has no task. `site_of` gives
    /// the cluster of a topic in use.
    pub(super) async fn follow_remedies(
        &self,
        attempts: &Attempts,
        site_of: impl Fn(&str) -> Option<usize>,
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

                if finding["severity"] != "note" && text.contains("set on_divergence = ") {
                    self.allow_repairs(site);
                }
                // A start is a choice between the clusters.
                for remedy in statements::remedies_in(&text) {
                    if remedy.verb != "start" {
                        self.try_once(attempts, remedy).await;
                    }
                }
                let topics = finding["topics"].as_array().unwrap();
                for topic in topics.iter().filter_map(Value::as_str) {
                    self.choose_original(attempts, &text, topic, site, site_of(topic))
                        .await;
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

    /// Objects to the remedies that are still `advised`, although they are refused or do not help.
    fn judge_attempts(&self, attempts: &Attempts, advised: &BTreeSet<Remedy>) {
        attempts.0.borrow_mut().retain(|tried, attempt| {
            // The operator starts the topics of a finding one by one.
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

    fn allow_repairs(&self, site: usize) {
        let mut mirror = self.world.mirrors[site].borrow_mut();
        if mirror.settings().on_divergence == "fail" {
            mirror.configure(|settings| settings.on_divergence = "recreate");
        }
    }

    /// A remedy can ask which cluster has the original.
    async fn choose_original(
        &self,
        attempts: &Attempts,
        text: &str,
        topic: &str,
        site: usize,
        used_at: Option<usize>,
    ) {
        let named = word_after(text, "--bootstrap-server ")
            .map(|address| usize::from(address.starts_with('b')));
        if text.contains("--remove --force --deny-principal 'User:*'")
            && text.contains(&format!("--topic {topic}"))
        {
            info!(topic, "the operator removes a fence");
            self.world.clusters[named.unwrap()]
                .state()
                .acls
                .remove(&rule(&topic.into()));
        }

        let deletes_at = if text.contains("--delete") {
            named
        } else {
            None
        };
        let original = used_at.or_else(|| deletes_at.is_none().then_some(site));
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
        } else if let Some(used_at) = used_at
            && deletes_at == Some(used_at)
            && text.contains("add the partitions at")
        {
            let count = self.world.clusters[used_at].state().topics[topic]
                .partitions
                .len();
            info!(topic, count, "the operator adds partitions");
            self.world.clusters[1 - used_at].change(|state| state.widen(topic, count));
        } else if let Some(site) = deletes_at {
            info!(side = site, topic, "the operator deletes a topic");
            self.world.delete_topic(&self.world.clusters[site], topic);
        }
    }

    fn accept_cluster(&self, id: &str) {
        let mut mirror = self.world.mirrors[usize::from(id.starts_with('b'))].borrow_mut();
        let keys = format!("{KEYS}\nsource.cluster_id = '{id}'");
        if mirror.keys != keys {
            mirror.keys = keys;
            mirror.configure(|_| {});
        }
    }
}
