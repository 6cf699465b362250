//! Writes claims and turns to the state topic. Before it starts a turn, a mirror stores a claim in
//! the topic's state record, and then either confirms or withdraws it. `failback::planner` decides
//! whose turn it is.

use std::sync::Arc;

use super::{Draft, Refusal, TopicChange};
use crate::state_topic::commands::{Commands, Scope};
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::{Claim, TopicValue};

impl Draft<'_> {
    /// Stores the name of the reverse mirror, if this mirror has a state record.
    pub fn name_pair(&mut self, mirror: &Arc<str>, pair: Option<Arc<str>>) {
        if let Some(mut value) = self.mirror(mirror).filter(|old| old.pair != pair).cloned() {
            value.pair = pair;
            self.put_mirror(mirror, value);
        }
    }

    /// Claims a topic, without starting to mirror it. Returns its state record. Returns `None` if
    /// the topic is already being mirrored, if it was deleted or dropped from the mirror, or if the
    /// mirror is deleted.
    pub fn claim_topic(&mut self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<TopicValue> {
        let is_active = self.mirror(mirror).is_some_and(|record| !record.deleting);
        if !is_active || self.has_ended(mirror, topic) || self.is_unmirrored(mirror, topic) {
            return None;
        }

        match self.topic(mirror, topic).map(TopicValue::is_unfinished) {
            Some(true) => return None,
            Some(false) => self.update_topic(mirror, topic, |new| {
                new.claim = new.claim.or(Some(Claim::Again));
            }),
            None => {
                let first = TopicValue {
                    desired: DesiredState::Stopped,
                    claim: Some(Claim::First),
                    ..TopicValue::default()
                };
                self.put_topic(mirror, topic, first);
            }
        }
        self.topic(mirror, topic).cloned()
    }

    /// Confirms or withdraws a claim, and returns true if mirroring of the topic has started.
    ///
    /// To confirm, the caller passes the command record of the new `turn`, which says which cluster
    /// is active. The claim is withdrawn if `turn` is `None`, or if the topic's state record no
    /// longer has the version `state_epoch`.
    pub fn settle_claim(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        state_epoch: i32,
        turn: Option<Commands>,
    ) -> bool {
        let record = self.topic(mirror, topic);
        let is_current = record
            .is_some_and(|record| record.claim.is_some() && record.state_epoch == state_epoch);

        if is_current
            && let Some(commands) = turn
            && self.start_turn(mirror, topic, commands.turn).is_ok()
        {
            self.set_commands(Scope::Topic(Arc::clone(topic)).of(mirror), Some(commands));
            return true;
        }

        self.withdraw_claim(mirror, topic);
        false
    }

    /// Withdraws a claim that has not become a turn. The mirror does not touch a topic that it has
    /// only claimed, so a state record that was created just for the claim is removed.
    pub(super) fn withdraw_claim(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        match self.topic(mirror, topic).and_then(|record| record.claim) {
            Some(Claim::First) => self.forget_topic(mirror, topic),
            Some(Claim::Again) => self.update_topic(mirror, topic, |new| new.claim = None),
            None => {}
        }
    }

    /// The topics with a claim, in the log or in this draft.
    pub(super) fn claimed_topics(&self, mirror: &Arc<str>) -> Vec<Arc<str>> {
        let has_claim = |name: &&Arc<str>| {
            let record = self.topic(mirror, name);
            record.is_some_and(|record| record.claim.is_some())
        };
        self.topic_names(mirror)
            .filter(has_claim)
            .cloned()
            .collect()
    }

    /// Copies the topic ids from `theirs`, the reverse mirror's state record, if this mirror has
    /// none. That is the case on the first failback; in later turns it has them already. With the
    /// ids, this mirror's state record is removed when these topics are gone.
    pub fn continue_topics(&mut self, mirror: &Arc<str>, topic: &Arc<str>, theirs: &TopicValue) {
        self.update_topic(mirror, topic, |new| {
            if new.source_topic_id.is_zero() && new.destination_topic_id.is_zero() {
                new.source_topic_id = theirs.destination_topic_id;
                new.destination_topic_id = theirs.source_topic_id;
                new.last_round_made = true;
            }
        });
    }

    /// Starts a topic again without a new turn. That is possible while it is still mirrored, or its
    /// stop is not complete. Otherwise returns false, and the caller must claim the topic.
    pub fn start_within_turn(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        seen_offset: Option<i64>,
        dry_run: bool,
    ) -> Result<bool, Refusal> {
        match self.would_change_topic(mirror, topic, TopicChange::Start, seen_offset) {
            Ok(_) | Err(Refusal::UnknownTopic) => {}
            Err(refusal) => return Err(refusal),
        }

        let unfinished = self.topic(mirror, topic).filter(|old| old.is_unfinished());
        let Some(turn) = unfinished.map(|old| old.turn) else {
            return Ok(false);
        };
        if !dry_run {
            self.start_turn(mirror, topic, turn)?;
        }
        Ok(true)
    }

    fn start_turn(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        turn: i32,
    ) -> Result<(), Refusal> {
        self.change_topic(mirror, topic, TopicChange::Start, None)?;
        self.update_topic(mirror, topic, |new| new.turn = turn);
        Ok(())
    }

    /// Like [`Draft::remember_topic`], but returns false and writes nothing if `seen` has config
    /// overrides and this mirror's turn has ended. The reverse mirror may be mirroring the topic by
    /// now.
    pub fn remember_within_turn(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        seen: TopicValue,
    ) -> bool {
        let has_pair = self
            .mirror(mirror)
            .is_some_and(|record| record.pair.is_some());
        let is_over = self
            .topic(mirror, topic)
            .is_some_and(|old| !old.is_unfinished());
        if has_pair && is_over && !seen.restored_configs.is_empty() {
            return false;
        }
        self.remember_topic(mirror, topic, seen);
        true
    }
}
