//! Keeps the log readable when the same INFO message is logged for many topics in a burst. The
//! first lines are written, and the rest are replaced by a periodic count. Lines at other levels
//! are never suppressed.

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::callsite::Identifier;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber, info};
use tracing_subscriber::layer::{Context, Layer};

/// How many lines are written at the start of a burst.
const KEPT: usize = 20;

/// How often the counts are logged. A burst ends after an interval in which at most [`KEPT`] lines
/// were suppressed.
const INTERVAL: Duration = Duration::from_secs(10);

/// The lines that one call site has logged during a burst.
#[derive(Default)]
struct Burst {
    kept: usize,
    left_out: usize,
    message: String,
}

#[derive(Clone, Default)]
pub(super) struct Bursts(Arc<Mutex<HashMap<Identifier, Burst>>>);

impl Bursts {
    /// Logs the counts after each interval. Never returns.
    pub(super) fn report(&self) {
        loop {
            std::thread::sleep(INTERVAL);
            for (line, count) in self.take_counts() {
                info!(
                    line,
                    count,
                    "this message was repeated for more topics or partitions; use the debug level \
                     to see all of them"
                );
            }
        }
    }

    /// Returns the message of each burst, with the number of lines suppressed since the last call.
    /// Forgets the bursts that have ended.
    fn take_counts(&self) -> Vec<(String, usize)> {
        let mut counts = Vec::new();
        let mut bursts = self.0.lock();
        bursts.retain(|_, burst| {
            let count = std::mem::take(&mut burst.left_out);
            if count > 0 {
                counts.push((burst.message.clone(), count));
            }
            count > KEPT
        });
        counts
    }

    /// False if the line is counted instead of written.
    fn admits(&self, event: &Event<'_>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() != Level::INFO || metadata.fields().field("topic").is_none() {
            return true;
        }

        let mut bursts = self.0.lock();
        let burst = bursts.entry(metadata.callsite()).or_default();
        if burst.kept < KEPT {
            burst.kept += 1;
            return true;
        }

        burst.left_out += 1;
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if field.name() == "message" {
                burst.message = format!("{value:?}");
            }
        });
        false
    }
}

impl<S: Subscriber> Layer<S> for Bursts {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        self.admits(event)
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn only_bursts_of_info_lines_about_topics_are_replaced_by_a_count() {
        let bursts = Bursts::default();
        let _guard =
            tracing::subscriber::set_default(tracing_subscriber::registry().with(bursts.clone()));
        for (lines, counted) in [(100, 80), (100, 100), (1, 1), (1, 0)] {
            for topic in 0..lines {
                info!(topic, "created");
                info!("called");
                tracing::warn!(topic, "refused");
            }
            assert_eq!(
                bursts.take_counts(),
                Vec::from_iter((counted > 0).then(|| ("created".to_owned(), counted)))
            );
        }
    }
}
