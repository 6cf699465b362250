//! Tracks rejected SASL authentication attempts (*refusals*) and computes the backoff before the
//! next one, so that no broker locks the account.
//!
//! A rejection has one of two causes. The secret may be wrong, or this one broker may be at fault:
//! it cannot reach its user directory, or it offers a different mechanism. If other brokers accept
//! the secret, only attempts on this broker are paused. If no broker accepts it, attempts on all
//! brokers are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_security::Secret;

use crate::network::errors::LoginError;
use truemirror_domain::backoff::Backoff;

/// The backoff after rejections. An account that is tried more often may be locked.
pub(super) const PAUSES: Backoff = Backoff {
    first: Duration::from_secs(2),
    cap: Duration::from_secs(60),
};

/// A broker's rejections are forgotten this long after its pause has ended.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);

#[derive(Debug)]
struct Refused {
    secret: Secret,
    failures: u32,
    not_before: Instant,
    last: Arc<LoginError>,
}

impl Refused {
    /// The remaining pause for this secret. A different secret has none, because it may be correct.
    fn pause(&self, secret: &Secret, now: Instant) -> Option<Duration> {
        let left = self.not_before.checked_duration_since(now)?;
        (self.secret == *secret && !left.is_zero()).then_some(left)
    }
}

/// A secret, and the brokers that have accepted it.
#[derive(Debug)]
struct Accepted {
    secret: Secret,
    brokers: BTreeSet<Arc<str>>,
}

/// The rejections by the brokers of one cluster.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    last_accepted: Option<Accepted>,
    /// The rejection that applies to all brokers.
    for_all_brokers: Option<Refused>,
    by_broker: BTreeMap<Arc<str>, Refused>,
}

impl Refusals {
    /// How long to wait before this secret is tried again on this broker, and the rejection that
    /// caused the wait.
    pub(super) fn pause(
        &self,
        broker: &str,
        secret: &Secret,
        now: Instant,
    ) -> Option<(Duration, Arc<LoginError>)> {
        let refusals = self
            .for_all_brokers
            .iter()
            .chain(self.by_broker.get(broker));
        let pauses =
            refusals.filter_map(|refused| Some((refused.pause(secret, now)?, &refused.last)));
        let (pause, last) = pauses.max_by_key(|(pause, _)| *pause)?;
        Some((pause, Arc::clone(last)))
    }

    /// True if a broker has accepted this secret, and no such broker has rejected it since.
    pub(super) fn is_accepted(&self, secret: &Secret) -> bool {
        matches!(&self.last_accepted, Some(accepted) if accepted.secret == *secret)
    }

    /// Notes that a broker has accepted the secret.
    pub(super) fn note_accepted(&mut self, broker: &str, secret: &Secret) {
        self.for_all_brokers = None;
        self.by_broker.remove(broker);

        match &mut self.last_accepted {
            Some(accepted) if accepted.secret == *secret => {
                if !accepted.brokers.contains(broker) {
                    accepted.brokers.insert(broker.into());
                }
            }
            other => {
                *other = Some(Accepted {
                    secret: secret.clone(),
                    brokers: BTreeSet::from([broker.into()]),
                });
            }
        }
    }

    /// Records that a broker has rejected the secret. `jitter` is a random number from 0 to 1 that
    /// spreads the pauses.
    pub(super) fn note_refused(
        &mut self,
        broker: &str,
        secret: &Secret,
        error: &LoginError,
        now: Instant,
        jitter: f64,
    ) {
        self.by_broker
            .retain(|_, refused| now < refused.not_before + FORGOTTEN_AFTER);

        let last = Arc::new(error.clone());
        let next_refusal = |known: Option<&Refused>, extra_failures: u32| {
            let failures = known
                .filter(|known| known.secret == *secret)
                .map_or(1, |known| known.failures.saturating_add(1));
            Refused {
                secret: secret.clone(),
                failures,
                not_before: now + PAUSES.pause(failures.saturating_add(extra_failures), jitter),
                last: Arc::clone(&last),
            }
        };

        let is_accepted_elsewhere = self.last_accepted.as_ref().is_some_and(|accepted| {
            accepted.secret == *secret && !accepted.brokers.contains(broker)
        });
        let counts_for_all = error.blames_secret() && !is_accepted_elsewhere;

        // This broker pauses longer than the others, so that they are tried first: one of them may
        // accept the secret.
        let of_broker = next_refusal(self.by_broker.get(broker), u32::from(counts_for_all));
        self.by_broker.insert(broker.into(), of_broker);

        if counts_for_all {
            self.last_accepted = None;
            self.for_all_brokers = Some(next_refusal(self.for_all_brokers.as_ref(), 0));
        }
    }
}

#[cfg(test)]
mod tests {
    use truemirror_wire::sasl::Mechanism;

    use super::*;

    fn refusal() -> LoginError {
        LoginError::Refused {
            mechanism: Mechanism::Plain,
            user: "mirror".to_owned(),
            words: String::new(),
            stray_space: "",
        }
    }

    fn secret(text: &str) -> Secret {
        text.to_owned().into()
    }

    #[test]
    fn a_wrong_secret_is_paused_on_all_brokers_but_a_new_secret_is_not() {
        let now = Instant::now();
        let wrong = secret("wrong");
        let mut refusals = Refusals::default();
        refusals.note_refused("a:1", &wrong, &refusal(), now, 0.0);
        let first = refusals.pause("b:1", &wrong, now).unwrap().0;
        assert!(refusals.pause("a:1", &wrong, now).unwrap().0 > first);
        assert!(refusals.pause("b:1", &secret("right"), now).is_none());
        let later = now + first;
        assert!(refusals.pause("b:1", &wrong, later).is_none());
        refusals.note_refused("b:1", &wrong, &refusal(), later, 0.0);
        let second = refusals.pause("c:1", &wrong, later).unwrap().0;
        assert!(second > first, "{second:?} after {first:?}");
    }

    #[test]
    fn only_the_broker_that_rejects_a_secret_accepted_elsewhere_is_paused() {
        let now = Instant::now();
        let right = secret("right");
        let mut refusals = Refusals::default();
        refusals.note_accepted("a:1", &right);
        refusals.note_refused("b:1", &right, &refusal(), now, 0.0);
        assert!(refusals.is_accepted(&right));
        assert!(refusals.pause("b:1", &right, now).is_some());
        assert!(refusals.pause("a:1", &right, now).is_none());
        assert!(refusals.pause("c:1", &right, now).is_none());
        // A broker that accepted the secret now rejects it, so the password may have been changed
        // on all brokers.
        refusals.note_refused("a:1", &right, &refusal(), now, 0.0);
        assert!(!refusals.is_accepted(&right));
        assert!(refusals.pause("c:1", &right, now).is_some());
    }

    #[test]
    fn a_broker_without_sasl_does_not_pause_authentication_to_other_brokers() {
        let now = Instant::now();
        let untried = secret("untried");
        let mut refusals = Refusals::default();
        refusals.note_refused("a:1", &untried, &LoginError::NotAsked, now, 0.0);
        assert!(refusals.pause("a:1", &untried, now).is_some());
        assert!(refusals.pause("b:1", &untried, now).is_none());
    }
}
