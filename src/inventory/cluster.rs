//! Reads facts about one cluster: its topics, configs and authorizer settings, and the truemirror
//! processes that run there. Every step has a time limit. A read that fails returns `Unread` with
//! the cause, so that callers can tell an unknown fact from an absent one.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use tokio::time::{Instant, timeout};
use truemirror_config::Scope;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::authorizer::{Acls, Decision, Settings};
use truemirror_domain::access::privacy::{AccessControl, AccessFacts};
use truemirror_domain::error_chain::chain;
use truemirror_domain::seen::{Readings, Seen, Unread};
use truemirror_domain::topics::rescue::rescue_topic;
use truemirror_domain::types::TopicPartition;
use truemirror_host::wall_clock_ms;
use truemirror_kafka::admin::broker_settings::broker_settings;
use truemirror_kafka::admin::default_access::{AccessProbe, DefaultAccess};
use truemirror_kafka::admin::permissions::{READ, Visibility, WRITE, allowed, missing, visibility};
use truemirror_kafka::admin::{Configs, describe_some_configs};
use truemirror_kafka::cluster::{Cluster, Lane, Metadata, Topics};
use truemirror_kafka::consumer_groups::listing::hidden_scopes;
use truemirror_kafka::membership::described::describe_members;
use truemirror_kafka::offsets::transactions::{producers, recent_producers};
use truemirror_wire::error_code::ErrorCode;

use super::access::{read_access, read_acls};
use super::facts::ClusterFacts;

/// A topic, and the name of one of its configs.
pub type TopicConfig = (Arc<str>, &'static str);

#[derive(Clone, Copy)]
pub struct ClusterReader<'c> {
    pub cluster: &'c Cluster,
    /// The time limit for each step that queries the cluster.
    pub time_limit: Duration,
}

impl ClusterReader<'_> {
    /// Returns the facts that are known without a request. All others are marked as not asked.
    pub fn unasked(self, name: &str) -> ClusterFacts {
        let cluster = self.cluster;
        ClusterFacts {
            name: name.to_owned(),
            bootstrap_servers: cluster.options().bootstrap_servers.clone(),
            tools: cluster.tools(),
            cluster_id: cluster.cluster_id(),
            is_replaced: cluster.is_replaced(),
            is_up: false,
            contact: Seen::NOT_ASKED,
            listing: Seen::NOT_ASKED,
            last_listing: cluster.leaders(),
            members: Seen::NOT_ASKED,
            access: Seen::NOT_ASKED,
        }
    }

    /// Requests the metadata of `topics`, and the members of `group`, the Kafka group of the
    /// truemirror processes. Only a request for all topics fills in `ClusterFacts::listing`, and
    /// also reads the ACLs.
    #[truemirror_host::boxed]
    pub async fn facts(
        &self,
        name: &str,
        topics: Topics,
        group: Option<&Arc<str>>,
    ) -> ClusterFacts {
        let is_for_all_topics = topics == Topics::All;
        let contact = self.request_metadata(topics).await.into();
        let mut facts = ClusterFacts {
            contact,
            ..self.unasked(name)
        };
        if is_for_all_topics {
            facts.listing = facts.contact.clone();
        }
        if facts.contact.is_unknown() {
            return facts;
        }

        let members = async {
            let group = group.ok_or(Unread::NotAsked)?;
            let members = self.in_time(describe_members(self.cluster, group)).await?;
            members
                .ok_or_else(|| Unread::Incomplete(format!("{name} did not describe group {group}")))
        };
        let access = async {
            if !is_for_all_topics {
                return Err(Unread::NotAsked);
            }
            self.in_time(read_access(self.cluster)).await?
        };
        let (members, access) = join(members, access).await;
        ClusterFacts {
            members: members.into(),
            access: access.into(),
            ..facts
        }
    }

    async fn request_metadata(&self, topics: Topics) -> Result<Arc<Metadata>, Unread> {
        let asked_at = Instant::now();
        match self.in_time(self.cluster.refresh(topics)).await {
            Ok(Ok(metadata)) => Ok(metadata),
            Ok(Err(error)) if error.is_access_failure() => {
                Err(Unread::Blocked(chain(&error).to_string()))
            }
            Ok(Err(error)) => Err(Unread::Unreachable(chain(&error).to_string())),
            Err(timed_out) => {
                let access_blocker = self.cluster.access_blocker(asked_at);
                Err(access_blocker.map_or(timed_out, |access_blocker| {
                    Unread::Blocked(access_blocker.to_string())
                }))
            }
        }
    }

    async fn in_time<T>(&self, reading: impl Future<Output = T>) -> Result<T, Unread> {
        timeout(self.time_limit, reading)
            .await
            .map_err(|_| Unread::Unreachable(format!("no response within {:?}", self.time_limit)))
    }

    /// Runs a read within the time limit. `subject` names what is read, for an error message of the
    /// form "CLUSTER did not report SUBJECT".
    pub async fn read<T, E: Error + 'static>(
        &self,
        subject: &str,
        reading: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Unread> {
        match self.in_time(reading).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(error)) => Err(self.unread(subject, chain(&error))),
            Err(timed_out) => Err(self.unread(subject, timed_out)),
        }
    }

    pub(crate) fn unread(&self, subject: &str, cause: impl Display) -> Unread {
        Unread::Incomplete(format!(
            "{} did not report {subject}: {cause}",
            self.cluster.name()
        ))
    }

    /// Converts a broker's error code into an `Unread`. An authorization failure becomes
    /// `Unread::Blocked`, because it is not transient.
    pub(crate) fn rejected(&self, subject: &str, code: ErrorCode) -> Unread {
        let cause = self.unread(subject, code);
        match code {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::GROUP_AUTHORIZATION_FAILED => {
                Unread::Blocked(cause.to_string())
            }
            _ => cause,
        }
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.cluster.options().request_timeout
    }

    /// Whether truemirror may describe topics of these names.
    #[truemirror_host::boxed]
    pub async fn visibility(&self, names: Vec<Arc<str>>) -> Readings<Arc<str>, Visibility> {
        const SUBJECT: &str = "whether it has these topics";
        if names.is_empty() {
            return Readings::NOT_ASKED;
        }

        let asking = async {
            let connection = self.read(SUBJECT, self.cluster.any(Lane::Control)).await?;
            self.read(
                SUBJECT,
                visibility(&connection, &names, self.request_timeout()),
            )
            .await
        };
        let answers = asking.await;

        let answer_for = |name: &Arc<str>| {
            let answer = answers.as_ref().map_err(Unread::clone)?.get(name).copied();
            answer.ok_or_else(|| self.unread(SUBJECT, "its response is incomplete"))
        };
        names
            .iter()
            .map(|name| (Arc::clone(name), answer_for(name)))
            .collect()
    }

    /// Returns those `scopes` (sets of group names) whose groups truemirror is not authorized to
    /// describe.
    pub async fn hidden_groups(&self, scopes: Vec<Scope>) -> Result<Vec<Scope>, Unread> {
        let probing = hidden_scopes(self.cluster, scopes, self.request_timeout());
        self.read("which groups truemirror may describe", probing)
            .await
    }

    /// The values of numeric topic configs.
    #[truemirror_host::boxed]
    pub async fn config_numbers(&self, wanted: Vec<TopicConfig>) -> Readings<TopicConfig, i64> {
        const SUBJECT: &str = "topic configs";
        if wanted.is_empty() {
            return Readings::NOT_ASKED;
        }

        let (topics, keys): (BTreeSet<_>, BTreeSet<_>) = wanted.iter().cloned().unzip();
        let topics = Vec::from_iter(topics);
        let keys = Vec::from_iter(keys);
        let reading = async {
            let connection = self.read(SUBJECT, self.cluster.any(Lane::Control)).await?;
            self.read(
                SUBJECT,
                describe_some_configs(&connection, &topics, &keys, self.request_timeout()),
            )
            .await
        };
        let described = reading.await.map(BTreeMap::from_iter);

        let number_of = |(topic, key): &TopicConfig| {
            let subject = || format!("{key} of {topic}");
            let number = match described.as_ref().map_err(Unread::clone)?.get(topic) {
                Some(Ok(configs)) => configs
                    .get(*key)
                    .and_then(|entry| entry.value.as_deref()?.parse().ok()),
                Some(Err(refusal)) => return Err(self.rejected(&subject(), refusal.code)),
                None => None,
            };
            number.ok_or_else(|| self.unread(&subject(), "its response has no such number"))
        };
        wanted
            .iter()
            .map(|config| (config.clone(), number_of(config)))
            .collect()
    }

    /// All ACLs; `None` without an authorizer. `Unread::Blocked` if truemirror may not list them.
    pub async fn acls(&self) -> Result<Option<BTreeSet<AclRule>>, Unread> {
        self.in_time(read_acls(self.cluster)).await?
    }

    /// Completes the result of [`Self::acls`] with the cluster's default for a topic without ACLs.
    pub async fn access_control(
        &self,
        acls: Result<Option<&BTreeSet<AclRule>>, &Unread>,
        state_topic: &str,
    ) -> Result<AccessControl, Unread> {
        let mut is_closed = false;
        if let Ok(Some(rules)) = acls {
            is_closed = self.default_access(&Acls::new(rules)).await? == DefaultAccess::Closed;
        }

        let tools = self.cluster.tools();
        AccessControl::new(AccessFacts {
            acls,
            has_iam: tools.has_iam(),
            is_closed,
            state_topic,
            principal: tools.own_principal().as_deref(),
        })
    }

    /// Whether truemirror may write to and read a new rescue topic.
    pub async fn may_rescue(&self) -> Result<bool, Unread> {
        const SUBJECT: &str = "truemirror's permissions on rescue topics";

        let example = [rescue_topic("example", 0)];
        let connection = self.read(SUBJECT, self.cluster.any(Lane::Control)).await?;
        let reading = allowed(&connection, &example, self.request_timeout());
        let mut operations = self.read(SUBJECT, reading).await?.into_values();
        Ok(operations.all(|bits| missing(bits, &[WRITE, READ]).is_empty()))
    }

    /// Returns, for each producer that has written to these partitions within the last hour, its
    /// topics among them. Only idempotent and transactional producers have an ID that shows this.
    pub async fn topics_of_producers(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Result<Vec<BTreeSet<Arc<str>>>, Unread> {
        const RECENT_MS: i64 = 3_600_000;

        let reading = producers(self.cluster, &partitions, self.request_timeout());
        let states = self.read("its producers", reading).await?;

        let since_ms = wall_clock_ms().saturating_sub(RECENT_MS);
        let recent = recent_producers(states, since_ms).into_values();
        Ok(recent.map(|producer| producer.topics).collect())
    }

    /// The settings of one broker.
    pub async fn broker_configs(&self) -> Result<Configs, Unread> {
        let configs = self.in_time(broker_settings(self.cluster)).await?;
        configs.ok_or_else(|| self.unread("its broker configs", "no broker describes them"))
    }

    /// Returns the settings of the cluster's authorizer. If the broker configs do not show whether
    /// a resource without ACLs is open to all, a probe finds that out. `rules` are all ACLs of the
    /// cluster.
    #[truemirror_host::boxed]
    pub async fn authorizer_settings(&self, rules: &BTreeSet<AclRule>) -> Result<Settings, Unread> {
        let shown = self.shown_settings().await;
        let is_known = |settings: &Settings| settings.without_acl != Decision::Unknown;
        if shown.as_ref().is_ok_and(is_known) {
            return shown;
        }

        let without_acl = match self.probe_default_access(&Acls::new(rules)).await {
            Ok(DefaultAccess::Closed) => Decision::Denied,
            Ok(DefaultAccess::Open) => Decision::Allowed,
            Ok(DefaultAccess::OpenUnlessSuperuser | DefaultAccess::Unknown) | Err(_) => {
                return shown;
            }
        };
        Ok(Settings {
            without_acl,
            ..shown.unwrap_or_default()
        })
    }

    /// Whether the cluster allows access to a resource that none of its `acls` covers.
    #[truemirror_host::boxed]
    pub async fn default_access(&self, acls: &Acls) -> Result<DefaultAccess, Unread> {
        match self.shown_settings().await.map(|shown| shown.without_acl) {
            Ok(Decision::Denied) => Ok(DefaultAccess::Closed),
            Ok(Decision::Allowed) => Ok(DefaultAccess::Open),
            Ok(Decision::Unknown) | Err(_) => self.probe_default_access(acls).await,
        }
    }

    async fn shown_settings(&self) -> Result<Settings, Unread> {
        let configs = self.broker_configs().await?;

        // A managed service may filter the settings that it shows. If even the authorizer class is
        // missing, other missing settings need not have their default values, so report them as
        // unknown.
        if !configs.contains_key("authorizer.class.name") {
            return Ok(Settings::default());
        }

        let values = configs
            .iter()
            .map(|(key, entry)| (&**key, entry.value.as_deref()));
        Ok(Settings::from_broker_configs(&values.collect()))
    }

    async fn probe_default_access(&self, acls: &Acls) -> Result<DefaultAccess, Unread> {
        const SUBJECT: &str = "whether it allows resources without ACLs";

        let connection = self.read(SUBJECT, self.cluster.any(Lane::Control)).await?;
        let probe = AccessProbe {
            cluster: self.cluster,
            connection: &connection,
            timeout: self.request_timeout(),
        };
        self.read(SUBJECT, probe.default_access(acls)).await
    }
}
