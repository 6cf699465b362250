//! Counts the time for which a cluster's quotas throttle a mirror, and remembers which brokers have
//! done so recently.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::side::Side;
use truemirror_domain::types::BrokerId;

use crate::context::Context;

/// A broker measures a quota over about this time, and lets some requests pass between two pauses.
const QUOTA_WINDOW: Duration = Duration::from_secs(11);

#[derive(Debug)]
pub(crate) struct Throttles {
    side: Side,
    until: BTreeMap<BrokerId, Instant>,
}

impl Throttles {
    pub(crate) const fn new(side: Side) -> Self {
        Self {
            side,
            until: BTreeMap::new(),
        }
    }

    /// Takes the throttle time of a response, which is usually zero.
    pub(crate) fn count(&mut self, broker: BrokerId, pause: Duration, cx: &Context) {
        if pause.is_zero() {
            return;
        }

        let metric = &cx.parts.metrics.throttle_seconds;
        let seconds = metric.with_label_values(&[&*cx.name, &self.side.to_string()]);
        seconds.inc_by(pause.as_secs_f64());

        let until = Instant::now() + pause + QUOTA_WINDOW;
        let known = self.until.entry(broker).or_insert(until);
        *known = until.max(*known);
    }

    /// The brokers whose quota currently limits the mirror.
    pub(crate) fn brokers(&self) -> BTreeSet<BrokerId> {
        let now = Instant::now();
        let throttling = self.until.iter().filter(|(_, until)| now < **until);
        throttling.map(|(broker, _)| *broker).collect()
    }
}
