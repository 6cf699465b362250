//! An operator who knows the output of `status`, and where the applications run. Must not look at a
//! cluster or a log.

use serde_json::Value;
use tracing::info;
use truemirror_domain::topics::read_only::rule;

use super::Operator;
use crate::chance::below;

pub(super) const KEYS: &str =
    "acls.include = ['TOPIC;t.*;*;*;User:reader.*']\npolicy.fence_standby = true";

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
        site_of: impl Fn(&str) -> Option<usize>,
    ) -> Result<(), String> {
        let running = self.world.mirrors[below(2)]
            .borrow()
            .command("status --json");
        let outcome = running.await;
        let status: Value = serde_json::from_str(&outcome.output)
            .map_err(|_| format!("status fails: {outcome:?}"))?;

        let mut findings = Vec::new();
        for (site, verdict) in status["mirrors"].as_array().unwrap().iter().enumerate() {
            for finding in verdict["findings"].as_array().unwrap() {
                let text = format!(
                    "{}; {}",
                    finding["text"].as_str().unwrap(),
                    finding["remedy"].as_str().unwrap()
                );
                info!(side = site, text, "status");

                let mirror = verdict["mirror"].as_str().unwrap();
                let recover = format!("truemirror recover --mirror {mirror} --topics ");
                if let Some(topics) = word_after(&text, &recover) {
                    self.try_once(site, &format!("recover --yes --topics {topics}"))
                        .await;
                }
                let topics = finding["topics"].as_array().unwrap();
                for topic in topics.iter().filter_map(Value::as_str) {
                    self.choose_original(&text, topic, site, site_of(topic))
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

    async fn try_once(&self, site: usize, words: &str) {
        let running = self.world.mirrors[site].borrow().command(words);
        running.await;
    }

    /// A remedy can ask which cluster has the original.
    async fn choose_original(&self, text: &str, topic: &str, site: usize, used_at: Option<usize>) {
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
            self.try_once(site, &format!("start --yes --topics {topic}"))
                .await;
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
