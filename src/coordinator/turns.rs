//! Takes the turns of a mirror that has a pair: claims topics, reads the pair's state topic, and starts them. Must not decide whose turn it
//! is: `domain::failback::turns` does.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::failback::turns::Link;
use truemirror_domain::failback::turns::Records;

use super::handle::{Handle, Unavailable};
use super::pairing::Pairing;

/// Why no turn was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TurnError {
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    #[error(
        "truemirror cannot read the state topic of the source to its end, so it does not know if the pair copies the topics; it needs a \
         source that answers, and Read and Describe on this topic"
    )]
    Unread,
}

impl Handle {
    /// Sets or removes the pair of a mirror of this process.
    #[doc(hidden)]
    pub fn set_pairing(&self, mirror: &str, pairing: Option<Pairing>) {
        let mut all = self.pairings.all();
        all.remove(mirror);
        all.extend(pairing.map(|pairing| (Arc::from(mirror), Arc::new(pairing))));
    }

    #[doc(hidden)]
    pub fn pairing(&self, mirror: &str) -> Option<Arc<Pairing>> {
        self.pairings.all().get(mirror).cloned()
    }

    /// Like [`Handle::remember_mirror`], with the mirror's pair.
    #[doc(hidden)]
    pub async fn remember_with_pair(
        &self,
        mirror: Arc<str>,
        (source_cluster_id, confirmed): (Arc<str>, bool),
        fingerprint: i64,
        pair: Option<Arc<str>>,
    ) -> Result<(), Unavailable> {
        let may_end = confirmed && pair.is_some() && self.all_know_notes();
        self.decide(&mirror, move |draft, mirror| {
            let old = draft.mirror(mirror).map(|old| &old.source_cluster_id);
            if may_end && old.is_some_and(|old| !old.is_empty() && *old != source_cluster_id) {
                draft.end_stopped_topics(mirror);
            }
            draft.remember_mirror(mirror, &source_cluster_id, confirmed, fingerprint);
            draft.name_pair(mirror, pair);
        })
        .await
    }

    /// Claims topics, and starts each that the pair leaves free and that `is_due` by the records after the claim. Returns the topics that
    /// the mirror has started. A claim that stays after an error is settled by the next call for its topic.
    #[doc(hidden)]
    pub async fn take_turns(
        &self,
        pairing: &Pairing,
        topics: Vec<Arc<str>>,
        is_due: impl Fn(&Arc<str>, &Records) -> bool + Send,
    ) -> Result<BTreeSet<Arc<str>>, TurnError> {
        let mirror = &pairing.names.mirror;
        let _alone = pairing.takes.acquire().await;
        let claiming = self.decide(mirror, move |draft, mirror| {
            let claims = topics.into_iter().filter_map(|topic| {
                let record = draft.claim_topic(mirror, &topic)?;
                Some((topic, record))
            });
            claims.collect::<Vec<_>>()
        });
        let claims = claiming.await?;
        if claims.is_empty() {
            return Ok(BTreeSet::new());
        }
        let is_read = pairing.read_to_end().await;
        let mut turns = Vec::with_capacity(claims.len());
        for (topic, record) in claims {
            let state_epoch = record.state_epoch;
            let records = Records {
                ours: Some(record)
                    .filter(|record| !pairing.is_left(pairing.states(), mirror, &topic, record)),
                ..pairing.records(&topic)
            };
            let wins = is_read && !records.is_theirs() && is_due(&topic, &records);
            let turn = wins.then(|| records.next_turn());
            turns.push((
                topic,
                state_epoch,
                turn,
                records.theirs.filter(|_| records.link == Link::Mutual),
            ));
        }
        let settling = self.decide(mirror, move |draft, mirror| {
            let mut started = BTreeSet::new();
            for (topic, state_epoch, turn, theirs) in turns {
                if draft.settle_claim(mirror, &topic, state_epoch, turn) {
                    if let Some(theirs) = theirs {
                        draft.continue_topics(mirror, &topic, &theirs);
                    }
                    started.insert(topic);
                }
            }
            started
        });
        let started = settling.await?;
        is_read.then_some(started).ok_or(TurnError::Unread)
    }
}
