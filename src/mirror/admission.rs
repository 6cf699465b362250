//! Decides whether a CPU-heavy job, such as recompressing batches, may start on a worker thread. It
//! needs a free worker and room in the mirror's memory budget.

use truemirror_host::workers;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobAdmission {
    Granted,
    NoWorker,
    NoMemory,
}

/// Decides whether one more job may start. `running` counts the running jobs of the same kind. With
/// `may_exceed_memory`, a job starts even without free memory. Callers allow that if no other work
/// would ever free memory for it.
pub(crate) fn admit(running: usize, may_exceed_memory: bool, has_room: bool) -> JobAdmission {
    if running >= workers::count() {
        JobAdmission::NoWorker
    } else if may_exceed_memory || has_room {
        JobAdmission::Granted
    } else {
        JobAdmission::NoMemory
    }
}
