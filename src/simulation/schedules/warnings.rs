//! Collects the WARN log lines of the simulated processes, so that a fault simulation can check
//! that a problem was reported.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;

use tracing::field::Field;
use tracing::subscriber::DefaultGuard;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::{EnvFilter, Layer};

/// The fields of a line by name. The text is the field `message`.
pub(super) type Line = BTreeMap<&'static str, String>;

thread_local! {
    /// The collected lines. Each simulation runs on a single thread, so parallel ones do not mix.
    static LINES: RefCell<Vec<Line>> = const { RefCell::new(Vec::new()) };
}

struct Collector;

impl<S: Subscriber> Layer<S> for Collector {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut line = Line::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            line.insert(field.name(), format!("{value:?}"));
        });
        LINES.with_borrow_mut(|lines| lines.push(line));
    }
}

/// Collects the lines of this thread while the guard lives. With RUST_LOG, also prints the log.
pub(super) fn collect() -> DefaultGuard {
    let printed = EnvFilter::try_from_default_env().ok().map(|filter| {
        let text = tracing_subscriber::fmt::layer();
        text.without_time().with_ansi(false).with_filter(filter)
    });
    let layers = tracing_subscriber::registry()
        .with(Collector.with_filter(LevelFilter::WARN))
        .with(printed);
    tracing::subscriber::set_default(layers)
}

/// The lines since the last call.
pub(super) fn take() -> Vec<Line> {
    LINES.take()
}
