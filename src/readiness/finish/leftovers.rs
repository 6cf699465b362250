//! Lists what truemirror has left on both clusters after a finish, as a shell script that removes it.
//! Must not remove anything.
//!
//! The order is safe: a process without its state topic would begin to mirror again, so the
//! processes go first, and the ACLs that they need go last.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_coordinator::ReadModel;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::gate::Destruction;
use truemirror_domain::seen::Seen;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::topics::drill::is_of_drill;
use truemirror_domain::topics::read_only::is_probe;
use truemirror_domain::topics::rescue::JOURNAL_TOPIC;
use truemirror_domain::topics::size_limit::RETENTION_BYTES;
use truemirror_domain::topics::write_fence::is_denial;
use truemirror_inventory::ClusterInventory;
use truemirror_kafka::cluster::tools::quoted;

use crate::view::MirrorView;
use crate::words::in_words;

/// Every client without authentication has this principal, so its ACLs are not truemirror's.
const ANONYMOUS: &str = "User:ANONYMOUS";

#[derive(Default)]
struct Script {
    paragraphs: Vec<String>,
}

impl Script {
    fn comment(&mut self, text: &str) {
        self.paragraphs.push(commented(text));
    }

    /// Adds nothing without a command.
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

/// The command that deletes those topics that the gate clears. Each comes with the number of its
/// records that applications may still need.
fn delete_topics(
    inventory: &ClusterInventory,
    topics: impl IntoIterator<Item = (Arc<str>, Option<u64>)>,
) -> Option<String> {
    let cleared = topics.into_iter().filter_map(|(name, own_records)| {
        Some((
            name,
            Destruction::AdvisedDeletion { own_records }.clearance()?,
        ))
    });
    let (names, clearances): (Vec<_>, Vec<_>) = cleared.unzip();
    Some(
        inventory
            .cluster
            .tools()
            .delete_topics(&names, *clearances.first()?),
    )
}

/// The command that deletes the listed topics of truemirror itself, which have no record of an
/// application.
fn delete_own_topics(
    inventory: &ClusterInventory,
    is_own: impl Fn(&str) -> bool,
) -> Option<String> {
    let tools = inventory.cluster.tools();
    let names = inventory
        .metadata()?
        .topics
        .keys()
        .map(|name| tools.topic(name));
    delete_topics(
        inventory,
        names.map(|name| (name.into(), is_own(name).then_some(0))),
    )
}

fn acls_of(inventory: &ClusterInventory) -> impl Iterator<Item = &AclRule> {
    inventory
        .access
        .value()
        .into_iter()
        .flat_map(|access| access.acls.iter().flatten())
}

impl MirrorView<'_> {
    #[truemirror_host::boxed]
    pub(super) async fn leftovers(&self, finished: &Finished) -> String {
        let mut script = Script::default();
        for side in Side::BOTH {
            self.add_fences(&mut script, side, finished);
            self.add_rescue_topics(&mut script, side, finished).await;
        }
        self.add_raised_limits(&mut script, finished).await;

        if finished.is_whole_mirror {
            self.add_removal(&mut script).await;
        }
        script.paragraphs.join("\n")
    }

    fn add_fences(&self, script: &mut Script, side: Side, finished: &Finished) {
        let inventory = self.cluster(side);
        let name = inventory.name();
        if let Seen::Unknown(cause) = &inventory.listing {
            return script.comment(&format!(
                "{name} is unreachable, so it is not covered by this list: {cause}"
            ));
        }
        if let Seen::Unknown(cause) = &inventory.access {
            return script.comment(&format!(
                "This list does not cover the ACLs on {name}: {cause}"
            ));
        }

        let is_retired = |topic: &Arc<str>| finished.topics.get(topic) == Some(&side.other());
        let denials = acls_of(inventory).filter(|rule| is_denial(rule));
        let (fences, mut of_deleted): (Vec<_>, Vec<_>) =
            denials.partition(|rule| is_retired(&rule.resource_name));
        let tools = inventory.cluster.tools();

        let fenced: BTreeSet<_> = fences.iter().map(|rule| &rule.resource_name).collect();
        let open = finished
            .active_on(side.other())
            .filter(|topic| !fenced.contains(topic) && !inventory.lacks_topic(topic));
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
            let is_ours = self.inspector.selector.filter().matches(topic) && &**topic != "*";
            finished.has(topic) && is_ours && inventory.lacks_topic(topic)
        });
        let text = format!(
            "Remove the write fences of deleted topics on {name}, unless you created them."
        );
        script.step(&text, tools.remove_acls(of_deleted));
    }

    async fn add_rescue_topics(&self, script: &mut Script, side: Side, finished: &Finished) {
        let inventory = self.cluster(side);
        let name = inventory.name();
        let is_ours =
            |topic: &str| finished.has(topic) && self.inspector.selector.filter().matches(topic);
        let rescue = self.rescue_topics_on(side, is_ours).await;
        let waiting = rescue.waiting();

        let text = format!(
            "Delete the rescue topics on {name}. Their records were replayed or dismissed."
        );
        script.step(
            &text,
            Vec::from_iter(delete_topics(inventory, rescue.needed_records)),
        );
        if !waiting.is_empty() {
            script.comment(&format!(
                "Keep these rescue topics on {name}, because they may not have been replayed: {}",
                waiting.join(", ")
            ));
        }
    }

    /// Only the owner of the topic can tell when the limit may go back, because no process watches
    /// it any more.
    async fn add_raised_limits(&self, script: &mut Script, finished: &Finished) {
        let raised_by = |states: &ReadModel, mirror| {
            states.note_values(NoteKind::LimitRaised, mirror, Note::raised_limit)
        };
        let mut limits = raised_by(self.states, self.mirror);
        if let Some((pairing, states)) = self.pairing.zip(self.pair_states) {
            limits.extend(raised_by(states, &pairing.names.pair));
        }

        for side in Side::BOTH {
            let active = self.cluster(side);
            let topics = Vec::from_iter(
                finished
                    .active_on(side)
                    .filter(|topic| limits.contains_key(*topic))
                    .cloned(),
            );
            for (topic, in_force) in active.config_numbers(&topics, RETENTION_BYTES).await {
                if let Some(limit) = limits.get(&topic).filter(|limit| limit.raised == in_force) {
                    script.comment(&format!(
                        "Once retention has removed the mirrored records of {topic}, restore its \
                         original size limit:\n\
                         {} --add-config {RETENTION_BYTES}={}",
                        active.cluster.tools().topic_configs("--alter", &topic),
                        limit.original
                    ));
                }
            }
        }
    }

    /// The steps that remove truemirror itself from each cluster that no other mirror needs.
    async fn add_removal(&self, script: &mut Script) {
        let needed_by = BySide::from_fn(|side| self.mirrors_that_need(side));
        if let Some(others) = &needed_by.destination {
            return script.comment(&format!(
                "truemirror is still needed for {others}, so do not remove it yet."
            ));
        }

        let mut clusters = vec![self.destination];
        match &needed_by.source {
            Some(others) => script.comment(&format!(
                "{} still needs truemirror for {others}.",
                self.source.name()
            )),
            None if self.source.listing.is_known() => clusters.insert(0, self.source),
            None => {}
        }

        let state_topic = self.inspector.state_topic.as_str();
        let mut sites = clusters.clone();
        sites.retain(|cluster| !cluster.lacks_topic(&self.inspector.state_topic));
        script.comment(&format!(
            "Before you run the following commands, stop truemirror on all hosts at {}, disable \
             its service,\n\
             and remove its configuration and credential files.",
            Vec::from_iter(sites.iter().map(|site| site.name())).join(" and ")
        ));

        let mut commands = Vec::new();
        for cluster in &clusters {
            commands.extend(self.topic_and_group_removals(cluster).await);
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
                .filter_map(|site| delete_own_topics(site, |name| name == state_topic))
                .collect(),
        );
        for cluster in clusters {
            self.add_own_acls(script, cluster);
        }
    }

    /// The unfinished mirrors that need truemirror's state or ACLs on a cluster, in words.
    fn mirrors_that_need(&self, side: Side) -> Option<String> {
        let cluster_id = self.cluster(side).cluster.cluster_id().unwrap_or_default();
        let has_state_topic = self
            .cluster(side)
            .topic_id(&self.inspector.state_topic)
            .is_some();
        if has_state_topic
            && self
                .states_on(side)
                .is_none_or(|states| !states.is_loaded())
        {
            return Some("the mirrors in a state topic that it cannot read".to_owned());
        }

        let mut needing = Vec::new();
        for recorded_on in Side::BOTH {
            let Some(states) = self.states_on(recorded_on) else {
                continue;
            };
            needing.extend(states.mirrors().into_keys().filter(|mirror| {
                (recorded_on == side || states.is_of(mirror, &cluster_id))
                    && !states.finished(mirror).is_whole_mirror
            }));
        }
        (!needing.is_empty()).then(|| format!("mirror {}", needing.join(", ")))
    }

    async fn topic_and_group_removals(&self, inventory: &ClusterInventory) -> Vec<String> {
        let tools = inventory.cluster.tools();
        let is_own = |name: &str| name == JOURNAL_TOPIC || is_of_drill(name);
        let mut commands = Vec::from_iter(delete_own_topics(inventory, is_own));

        let mut groups = Vec::new();
        match inventory.groups(&is_of_drill).await {
            Ok(of_drills) => groups.extend(of_drills.offsets.into_iter().map(|(group, _)| group)),
            Err(_) => commands.push(format!(
                "# {} did not list its groups, so groups from drills may remain.",
                inventory.name()
            )),
        }
        if !inventory.lacks_topic(&self.inspector.state_topic) {
            groups.push(Arc::clone(&self.inspector.group));
        }

        let tool = tools.command("kafka-consumer-groups.sh");
        commands.extend(
            groups
                .iter()
                .map(|group| format!("{tool} --delete --group {}", quoted(group))),
        );
        commands
    }

    fn add_own_acls(&self, script: &mut Script, inventory: &ClusterInventory) {
        let name = inventory.name();
        let principal_on = |cluster: &ClusterInventory| {
            cluster
                .cluster
                .tools()
                .own_principal()
                .filter(|principal| principal != ANONYMOUS)
        };
        let own = principal_on(inventory);
        let on_either = [self.source, self.destination].map(principal_on);

        // A mirror that copies all ACLs also copies those of its principal on the other cluster.
        let copied = self.copied_acls();
        let rules: Vec<_> = acls_of(inventory)
            .filter(|rule| {
                let principal = Some(rule.principal.to_string());
                is_probe(rule)
                    || principal == own
                    || (on_either.contains(&principal) && copied.contains(rule))
            })
            .collect();

        if rules.is_empty() && acls_of(inventory).next().is_some() {
            script.comment(&format!(
                "truemirror could not identify its own ACLs on {name}. Revoke its access there \
                 manually."
            ));
        }
        let text = format!(
            "Remove truemirror's ACLs on {name}, unless an application shares the principal. Then \
             delete its user."
        );
        script.step(&text, inventory.cluster.tools().remove_acls(rules));
    }
}
