//! The *story* of one end-to-end simulation: its events and the logs of all its processes, as one
//! text. Checks search it for warnings, and it is printed when a single seed is run. It also
//! collects the objections of `judge`.

use std::fmt;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use tokio::time::Instant;
use tracing::subscriber::{DefaultGuard, set_default};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

#[derive(Clone, Debug, Default)]
pub(super) struct Story {
    text: Arc<Mutex<Vec<u8>>>,
    objections: Arc<Mutex<Vec<String>>>,
}

impl Story {
    /// Records the log of this thread until the guard is dropped. RUST_LOG sets the level.
    pub(super) fn record(&self) -> DefaultGuard {
        let story = self.clone();
        let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| "info".into());
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_ansi(false)
            .with_timer(Since(Instant::now()))
            .with_writer(move || story.clone());
        set_default(subscriber.finish())
    }

    /// Records a false statement of a command. The simulation continues, and fails at its end.
    pub(super) fn object(&self, objection: String) {
        tracing::error!(objection, "a statement is false");
        self.objections.lock().unwrap().push(objection);
    }

    pub(super) fn objections(&self) -> Vec<String> {
        self.objections.lock().unwrap().clone()
    }

    pub(super) fn len(&self) -> usize {
        self.text.lock().unwrap().len()
    }

    /// Returns the text that was recorded after the story had this length.
    pub(super) fn since(&self, length: usize) -> String {
        String::from_utf8_lossy(&self.text.lock().unwrap()[length..]).into_owned()
    }
}

impl Write for Story {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.text.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Since(Instant);

impl FormatTime for Since {
    fn format_time(&self, to: &mut Writer<'_>) -> fmt::Result {
        write!(to, "{:8.3}", self.0.elapsed().as_secs_f64())
    }
}
