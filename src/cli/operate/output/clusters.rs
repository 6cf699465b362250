//! Builds the parts of a command's output that mention the two clusters of its mirror: their names,
//! the bootstrap address for clients, and suggested `switch` or `failover` command lines. The facts
//! come from the mirror's verdict. This file sends no requests.

use truemirror_domain::side::BySide;
use truemirror_kafka::cluster::tools::quoted;
use truemirror_readiness::Verdict;
use truemirror_terminal::output::counted;

use crate::operate::topics::TopicArgs;

#[derive(Debug)]
pub(crate) struct Clusters {
    /// The verdict from before the command ran. If no process provided one, it has only the
    /// mirror's name.
    verdict: Verdict,
}

impl Clusters {
    pub(crate) const fn of(verdict: Verdict) -> Self {
        Self { verdict }
    }

    pub(crate) fn unnamed(mirror: &str) -> Self {
        Self::of(Verdict {
            mirror: mirror.to_owned(),
            ..Verdict::default()
        })
    }

    pub(crate) fn names(&self) -> BySide<&str> {
        self.verdict.cluster_words()
    }

    /// Whether `cluster`, a name from a report, refers to the destination.
    pub(crate) fn is_destination(&self, cluster: Option<&str>) -> bool {
        cluster == Some(&self.verdict.destination.name)
    }

    pub(crate) const fn is_pair(&self) -> bool {
        self.verdict.pair.is_some()
    }

    pub(crate) const fn has_shared_address(&self) -> bool {
        self.verdict.has_shared_address
    }

    /// Whether a move raises the leader epochs, given the value of `--raise-epochs`.
    pub(crate) fn raises_epochs(&self, flag: Option<bool>) -> bool {
        flag.unwrap_or(self.verdict.topic_prefix.is_empty())
    }

    /// Whether the mirror belongs to a pair with named clusters, so that `--to` identifies it.
    pub(crate) fn is_named_pair(&self) -> bool {
        self.is_pair() && self.verdict.destination.given_name().is_some()
    }

    /// Whether the mirror belongs to a pair whose other cluster is unreachable. That site may have
    /// had a failover that this site does not know about, so repeating a failover here still has an
    /// effect.
    pub(crate) fn is_other_site_unreachable(&self) -> bool {
        self.is_pair() && self.verdict.source.answers == Some(false)
    }

    /// The prefix of a result line: the mirror's name, unless the cluster names identify it.
    pub(crate) fn prefix(&self) -> String {
        if self.is_named_pair() {
            String::new()
        } else {
            format!("mirror {}: ", self.verdict.mirror)
        }
    }

    /// The `switch` or `failover` command line that moves these topics to the destination.
    pub(crate) fn command(&self, verb: &str, topics: &TopicArgs) -> String {
        if topics.all {
            return format!("truemirror {verb} {}", self.verdict.flags_for_all());
        }

        let direction = if self.is_named_pair() {
            format!("--to {}", self.verdict.destination.name)
        } else {
            format!("--mirror {}", self.verdict.mirror)
        };
        format!(
            "truemirror {verb} {direction} --topics {}",
            quoted(&topics.topics.join(","))
        )
    }

    /// The output of a `switch` or `failover` whose topics are already active on the destination.
    pub(crate) fn nothing_to_do(&self, topic_count: usize) -> String {
        let BySide {
            source,
            destination,
        } = self.names();
        let effect = if self.is_other_site_unreachable() {
            "no topic will move"
        } else {
            "there is nothing to do"
        };
        let mut text = format!(
            "{}{destination} is already active for {}, so {effect}.\n",
            self.prefix(),
            counted(topic_count, "topic")
        );

        let verdict = &self.verdict;
        if let Some(pair) = &verdict.pair
            && verdict.stands_by()
            && verdict.source.answers == Some(true)
        {
            let reverse_mirror = Verdict {
                mirror: pair.clone(),
                pair: Some(verdict.mirror.clone()),
                destination: verdict.source.clone(),
                ..Verdict::default()
            };
            text.push_str(&format!(
                "To make {source} active instead, run: truemirror switch {}\n",
                reverse_mirror.flags_for_all()
            ));
        }
        text
    }

    /// The output of a `switch` whose topics have already moved, while some of their consumer
    /// groups have not.
    pub(crate) fn only_offsets_move(&self, topic_count: usize) -> String {
        let BySide {
            source,
            destination,
        } = self.names();
        format!(
            "{}{destination} is already active for {}. This switch only syncs the offsets that \
             groups have committed on {source} since then.\n",
            self.prefix(),
            counted(topic_count, "topic")
        )
    }

    /// The line with the destination's bootstrap servers. Empty if the process does not report
    /// them, or if clients use one shared address that points to whichever cluster is active.
    /// Clients may need a different listener, so the line says that this is the address that
    /// truemirror uses.
    pub(crate) fn address(&self) -> String {
        let servers = &self.verdict.destination.bootstrap_servers;
        if servers.is_empty() || self.has_shared_address() {
            return String::new();
        }
        format!(
            "truemirror connects to {} with bootstrap.servers={}\n",
            self.names().destination,
            servers.join(",")
        )
    }

    /// The advice about clients that keep running.
    pub(crate) const fn restart_advice(&self) -> &'static str {
        if self.has_shared_address() {
            "Restart the clients that fail, and the exceptions in docs/guide/one-address.md#clients"
        } else {
            "A client that is not restarted may lose writes or skip records."
        }
    }

    /// Tells the operator to move the clients, for a mirror without a shared address.
    pub(crate) fn start_clients(&self) -> String {
        let destination = self.names().destination;
        let advice = self.restart_advice();
        format!(
            "Start the clients that use these topics on {destination}. {advice}\n{}",
            self.address()
        )
    }

    /// The mirror `eu-to-us` of a pair.
    #[cfg(test)]
    pub(crate) fn example() -> Self {
        let mut clusters = Self::unnamed("eu-to-us");
        clusters.verdict.pair = Some("us-to-eu".to_owned());
        clusters.verdict.source.name = "eu".to_owned();
        clusters.verdict.destination.name = "us".to_owned();
        clusters
    }
}
