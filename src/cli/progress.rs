//! Shows the progress of a long-running command on standard error: a progress bar in a terminal,
//! and periodic lines otherwise. The caller supplies the figures.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::{MissedTickBehavior, interval};

/// Refresh interval of the progress bar.
const BAR_INTERVAL: Duration = Duration::from_millis(200);

/// Interval of progress lines without a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// How far the work is, in numbers and in words.
pub(crate) struct ProgressText {
    pub(crate) done: u64,
    pub(crate) total: u64,
    /// The text after the bar.
    pub(crate) bar_text: String,
    /// The line to print if there is no terminal.
    pub(crate) line: String,
}

/// Runs `work`, and meanwhile shows the progress that `current_progress` returns. `title` precedes the bar.
pub(crate) async fn with_progress<T>(
    title: &str,
    current_progress: impl Fn() -> ProgressText,
    work: impl Future<Output = T>,
) -> T {
    let is_terminal = io::stderr().is_terminal();
    let mut ticks = interval(if is_terminal {
        BAR_INTERVAL
    } else {
        LINE_INTERVAL
    });
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    // The first tick comes at once, before there is any progress.
    ticks.tick().await;

    let bar = is_terminal.then(|| bar(title));
    let mut work = Box::pin(work);
    loop {
        tokio::select! {
            biased;
            done = &mut work => {
                if let Some(bar) = bar {
                    bar.finish_and_clear();
                }
                return done;
            }
            _ = ticks.tick() => {
                let text = current_progress();
                if let Some(bar) = &bar {
                    bar.set_length(text.total);
                    bar.set_position(text.done);
                    bar.set_message(text.bar_text);
                } else {
                    // Continue if standard error is closed.
                    writeln!(io::stderr(), "{}", text.line).ok();
                }
            }
        }
    }
}

fn bar(title: &str) -> ProgressBar {
    let bar = ProgressBar::new(0).with_prefix(title.to_owned());
    let style = ProgressStyle::with_template("{prefix} [{bar:30}] {percent}% {msg}, {eta} left");
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    bar
}
