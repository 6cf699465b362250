//! Records the claims and turns of a mirror that has a pair. Must not decide whose turn it is: `domain::failback::turns` does.

use std::sync::Arc;

use super::{Draft, Refusal, TopicChange};
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::{Claim, TopicValue};

impl Draft<'_> {
    /// Records the pair of a recorded mirror.
    #[doc(hidden)]
    pub fn name_pair(&mut self, mirror: &Arc<str>, pair: Option<Arc<str>>) {
        if let Some(mut value) = self.mirror(mirror).filter(|old| old.pair != pair).cloned() {
            value.pair = pair;
            self.put_mirror(mirror, value);
        }
    }

    /// Claims a topic, which stays stopped. Returns its record; `None` if the mirror has the topic, forgets it, or is deleted.
    #[doc(hidden)]
    pub fn claim_topic(&mut self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<TopicValue> {
        self.mirror(mirror)
            .filter(|one| !one.deleting && !self.has_ended(mirror, topic))?;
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

    /// Starts a claimed topic with this `turn`. Withdraws the claim without a turn, or if the record is not at `state_epoch` any more.
    /// True if the topic is started.
    #[doc(hidden)]
    pub fn settle_claim(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        state_epoch: i32,
        turn: Option<i32>,
    ) -> bool {
        let found = self.topic(mirror, topic);
        let Some((claim, epoch)) = found.and_then(|old| Some((old.claim?, old.state_epoch))) else {
            return false;
        };
        let turn = turn.filter(|_| epoch == state_epoch);
        if turn.is_some_and(|turn| self.start_turn(mirror, topic, turn).is_ok()) {
            return true;
        }
        match claim {
            Claim::First => self.forget_topic(mirror, topic),
            Claim::Again => self.update_topic(mirror, topic, |new| new.claim = None),
        }
        false
    }

    /// Gives a first way back the ids that its pair has stopped, as each later turn has them. So its record ends with these topics.
    #[doc(hidden)]
    pub fn continue_topics(&mut self, mirror: &Arc<str>, topic: &Arc<str>, theirs: &TopicValue) {
        self.update_topic(mirror, topic, |new| {
            if new.source_topic_id.is_zero() && new.destination_topic_id.is_zero() {
                new.source_topic_id = theirs.destination_topic_id;
                new.destination_topic_id = theirs.source_topic_id;
                new.last_round_made = true;
            }
        });
    }

    /// Starts a topic that the mirror still has, within the same turn. False if the topic needs a claim.
    #[doc(hidden)]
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
        let own = self.topic(mirror, topic).filter(|old| old.is_unfinished());
        let Some(turn) = own.map(|old| old.turn) else {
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

    /// Like [`Draft::remember_topic`]. Refuses a hold that comes after the end of a turn: the pair may have the topic by now.
    #[doc(hidden)]
    pub fn remember_within_turn(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        seen: TopicValue,
    ) -> bool {
        let has_pair = self.mirror(mirror).is_some_and(|one| one.pair.is_some());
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failback::turns::{Link, Listed, Records, Turn};
    use crate::shard::Shard;
    use crate::types::TopicId;

    /// One mirror of the model.
    #[derive(Default)]
    struct Half {
        shard: Shard,
        /// The pair's record, as last read.
        view: Option<TopicValue>,
        /// A take in progress: the claimed record, by hand or not, and whether the pair's state topic was read since the claim.
        take: Option<(TopicValue, bool, bool)>,
    }

    impl Half {
        fn decide<T>(&mut self, act: impl FnOnce(&mut Draft<'_>, &Arc<str>, &Arc<str>) -> T) -> T {
            let mut draft = Draft::new(&self.shard);
            let outcome = act(&mut draft, &"m".into(), &"t".into());
            for record in draft.into_records() {
                self.shard.apply(0, record);
            }
            outcome
        }

        fn record(&mut self) -> Option<TopicValue> {
            self.decide(|draft, m, t| draft.topic(m, t).cloned())
        }

        fn records(&self, ours: Option<TopicValue>) -> Records {
            Records {
                link: Link::Mutual,
                ours,
                theirs: self.view.clone(),
                rounds: (0, 0),
                was_deleted: false,
            }
        }

        fn has_topic(&mut self) -> bool {
            self.record().is_some_and(|one| one.is_unfinished())
        }

        /// Does the next step of a take.
        fn advance(&mut self, theirs: Option<TopicValue>, by_hand: bool) {
            let both = Listed {
                written: None,
                active_source: None,
                source: TopicId::default(),
                destination: Some(TopicId::default()),
            };
            match self.take.take() {
                None => {
                    let ours = self.record();
                    let has_claim = ours.as_ref().is_some_and(|one| one.claim.is_some());
                    if by_hand || has_claim || self.records(ours).turn(both) == Turn::Take {
                        let claimed = self.decide(|draft, m, t| draft.claim_topic(m, t));
                        self.take = claimed.map(|claimed| (claimed, by_hand, false));
                    }
                }
                Some((claimed, by_hand, false)) => {
                    self.view = theirs;
                    self.take = Some((claimed, by_hand, true));
                }
                Some((claimed, by_hand, true)) => {
                    let epoch = claimed.state_epoch;
                    let records = self.records(Some(claimed));
                    let wins = match by_hand {
                        true => !records.is_theirs(),
                        false => records.turn(both) == Turn::Take,
                    };
                    let turn = wins.then(|| records.next_turn());
                    self.decide(|draft, m, t| draft.settle_claim(m, t, epoch, turn));
                }
            }
        }

        /// A step of the hold, or of the restore.
        fn remember(&mut self, is_held: bool) {
            let seen = TopicValue {
                restored_configs: is_held.then(|| ("k".into(), None)).into_iter().collect(),
                ..TopicValue::default()
            };
            if self
                .record()
                .is_some_and(|one| is_held || one.is_to_be_given_back())
            {
                self.decide(|draft, m, t| draft.remember_within_turn(m, t, seen));
            }
        }
    }

    /// Old views, kills, late holds, and commands of operators, in any order.
    #[test]
    fn both_mirrors_never_have_a_topic_and_one_has_it_in_the_end() {
        let mut turns = 0;
        for seed in 0..300_u64 {
            let mut state = seed;
            let mut below = |end: u64| {
                state = state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) % end
            };
            let (mut one, mut other) = (Half::default(), Half::default());
            for half in [&mut one, &mut other] {
                half.decide(|draft, m, _| {
                    draft.remember_mirror(m, &"id".into(), false, 1);
                    draft.name_pair(m, Some("p".into()));
                });
            }
            for _ in 0..3 {
                one.advance(None, true);
            }
            for _ in 0..150 {
                if below(2) == 0 {
                    std::mem::swap(&mut one, &mut other);
                }
                match below(12) {
                    0 => one.view = other.record(),
                    1 => one.take = None,
                    2 | 3 => {
                        one.decide(|draft, m, t| {
                            draft.change_topic(m, t, TopicChange::Stop, None).is_ok()
                        });
                    }
                    4 => {
                        one.decide(|draft, m, t| {
                            draft.start_within_turn(m, t, None, false).is_ok()
                        });
                    }
                    5 => one.remember(true),
                    6 => one.remember(false),
                    step => one.advance(other.record(), step == 7),
                }
                assert!(!(one.has_topic() && other.has_topic()), "seed {seed}");
            }
            for _ in 0..6 {
                std::mem::swap(&mut one, &mut other);
                one.remember(false);
                one.view = other.record();
                one.advance(other.record(), false);
                while one.take.is_some() {
                    one.advance(other.record(), false);
                }
            }
            assert_ne!(one.has_topic(), other.has_topic(), "seed {seed}");
            turns += one.record().map_or(0, |record| record.turn);
        }
        assert!(turns > 300, "{turns}");
    }
}
