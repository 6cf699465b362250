//! Moves the states to the successor of the default state topic, once the brokers reserve its name.
//!
//! A move works like the restore of a deleted topic: the process reads the old topic into its model,
//! and each coordinator appends these states when it takes over a partition of the new one. The old
//! topic stays as it is, so any process can complete an interrupted move.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::release::reads_successor;
use truemirror_domain::state_topic::name::{DEFAULT, SUCCESSOR};
use truemirror_kafka::cluster::state_topic::{exists, is_reserved};
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_kafka::membership::described::describe_members;

use super::tail::StateTopicReader;
use super::upstream::reach_end;
use super::{Coordinators, ReadModel, StateTopicError};

/// The pause between two checks whether a blocked move can begin.
const CHECK_PAUSE: Duration = Duration::from_secs(5);

impl Coordinators {
    /// Changes to the successor if it exists, or if the move is due.
    #[truemirror_host::boxed]
    pub(super) async fn choose_topic(&self) -> Result<(), StateTopicError> {
        if &*self.model.topic_name() != DEFAULT {
            return Ok(());
        }

        let metadata = self.list_both().await?;
        match self.is_move_due(&metadata).await {
            Ok(true) => self.inherit_states(&metadata).await?,
            Ok(false) => return Ok(()),
            // The old topic can still be read, so mirroring goes on while the move waits.
            Err(_) if exists(&metadata.topics, DEFAULT) => return Ok(()),
            Err(blocked) => return Err(blocked),
        }

        self.model.set_topic_name(SUCCESSOR);
        self.parts.name_in_group.set_moved();
        info!(
            topic = SUCCESSOR,
            "using this state topic in place of {DEFAULT}"
        );
        Ok(())
    }

    pub(super) async fn until_move_is_due(&self) {
        let mut leaders = self.parts.cluster.watch();
        let mut logged = String::new();
        while &*self.model.topic_name() == DEFAULT
            && leaders
                .wait_for(|known| is_reserved(&known.topics))
                .await
                .is_ok()
        {
            match async { self.is_move_due(&*self.list_both().await?).await }.await {
                Ok(true) => return,
                Ok(false) => {}
                Err(blocked) => {
                    let error = chain(&blocked).to_string();
                    if error != logged {
                        warn!(error, "cannot move the states, so commands fail; retrying");
                        logged = error;
                    }
                }
            }
            sleep(CHECK_PAUSE).await;
        }
        std::future::pending().await
    }

    async fn list_both(&self) -> Result<Arc<Metadata>, StateTopicError> {
        let both = Topics::Named(vec![DEFAULT.into(), SUCCESSOR.into()]);
        Ok(self.parts.cluster.refresh(both).await?)
    }

    /// Fails if the name is reserved, but the states must stay where they are for now.
    async fn is_move_due(&self, metadata: &Metadata) -> Result<bool, StateTopicError> {
        let has_successor = exists(&metadata.topics, SUCCESSOR);
        if has_successor || !is_reserved(&metadata.topics) {
            return Ok(has_successor);
        }

        let blocked = |cause| Err(StateTopicError::MoveBlocked(cause));
        if metadata.id_of(SUCCESSOR).is_some() {
            return blocked("truemirror does not have Describe on it".to_owned());
        }
        // Once no broker accepts writes to the old topic, every process reads the same states there.
        for broker in metadata.brokers.keys() {
            if self.parts.cluster.reserves_default(*broker).await != Some(true) {
                return blocked(format!("broker {broker} is not known to be upgraded"));
            }
        }
        match self.older_reader(exists(&metadata.topics, DEFAULT)).await {
            Some(cause) => blocked(cause),
            None => Ok(true),
        }
    }

    /// Names a process that would go on reading the old topic, and so miss every later move. If that
    /// topic `has_states`, a site whose version is unknown counts too.
    async fn older_reader(&self, has_states: bool) -> Option<String> {
        let group = &self.parts.group_id;
        let own = describe_members(&self.parts.cluster, group).await;
        let mut sites = vec![(self.parts.cluster.name().to_owned(), own)];

        let pairings = Vec::from_iter(self.pairings.all().values().cloned());
        for pairing in pairings {
            if matches!(pairing.link(), Link::Mutual | Link::Unreadable) {
                let members = pairing.processes_there(group).await;
                sites.push((pairing.names.source.clone(), members));
            }
        }

        sites.into_iter().find_map(|(site, members)| {
            let members = members.unwrap_or_default();
            if members.is_empty() && has_states {
                return Some(format!(
                    "the version of truemirror at {site} is unknown; it must be running, and this \
                     process needs Describe on the group {group} there"
                ));
            }

            let mut identities = members.into_iter().map(|member| member.identity);
            let older = identities.find(|process| !reads_successor(&process.version))?;
            Some(format!(
                "process {} at {site} runs truemirror {}; upgrade it",
                older.sidecar_id, older.version
            ))
        })
    }

    /// Puts the states of the old topic into the model, unless the move is complete.
    async fn inherit_states(&self, metadata: &Metadata) -> Result<(), StateTopicError> {
        if !exists(&metadata.topics, DEFAULT) {
            return Ok(());
        }

        let own_mirror = |states: &ReadModel| {
            let mut own = self.parts.mirrors.iter();
            own.find(|mirror| states.mirror(mirror).is_some()).cloned()
        };
        let new = self.read_whole(metadata, SUCCESSOR).await?;
        let is_taken_over = |index| new.coordinator(index).is_some();
        let is_complete = new.is_loaded() && (0..new.partitions()).all(is_taken_over);
        if is_complete && own_mirror(&new).is_some() {
            return Ok(());
        }

        let old = self.read_whole(metadata, DEFAULT).await?;
        if is_complete {
            let mirror = own_mirror(&old);
            return mirror.map_or(Ok(()), |name| Err(StateTopicError::SuccessorOfOthers(name)));
        }
        if old.mirrors().is_empty() {
            return Ok(());
        }

        // A record's partition depends on the number of partitions.
        let wanted = self.parts.topic.partitions;
        if old.partitions() != wanted {
            return Err(StateTopicError::Partitions {
                name: DEFAULT.into(),
                found: old.partitions().try_into().unwrap_or(0),
                wanted,
            });
        }
        self.model.copy_from(&old);
        Ok(())
    }

    /// The states in the topic `name`. The model has no partitions if there is no such topic.
    async fn read_whole(
        &self,
        listed: &Metadata,
        name: &str,
    ) -> Result<ReadModel, StateTopicError> {
        let model = ReadModel::default();
        let Some(topic) = listed
            .topics
            .get(name)
            .filter(|_| exists(&listed.topics, name))
        else {
            return Ok(model);
        };
        model.set_topic_name(name);
        model.begin(topic.partitions.len().try_into().unwrap_or(i32::MAX));

        let cluster = &self.parts.cluster;
        let limit = self.parts.request_timeout;
        let reader = StateTopicReader {
            cluster: cluster.clone(),
            topic_id: Some(topic.topic_id),
            request_timeout: limit,
            model: model.clone(),
        };
        let is_read = tokio::select! {
            is_read = reach_end(cluster, &model, limit) => is_read,
            () = reader.run(CancellationToken::new()) => false,
        };
        is_read
            .then_some(model)
            .ok_or_else(|| StateTopicError::Unread(name.into()))
    }
}
