//! The rule that admits a job to the workers. Must not know the job.

use truemirror_host::workers;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Granted,
    NoWorker,
    NoMemory,
}

/// `running` counts the jobs of the same kind. A job that `may_exceed_memory` needs no room. The
/// callers allow that if no other work would free memory for the job.
pub(crate) fn admit(running: usize, may_exceed_memory: bool, has_room: bool) -> Admission {
    if running >= workers::count() {
        Admission::NoWorker
    } else if may_exceed_memory || has_room {
        Admission::Granted
    } else {
        Admission::NoMemory
    }
}
