//! The rule that admits a job to the workers. Must not know the job.

use truemirror_host::workers;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Granted,
    NoWorker,
    NoMemory,
}

/// `running` counts the jobs of the same kind. A job needs no room if it `is_first`: no other work
/// would free memory for it.
pub(crate) fn admit(running: usize, is_first: bool, has_room: bool) -> Admission {
    if running >= workers::count() {
        Admission::NoWorker
    } else if is_first || has_room {
        Admission::Granted
    } else {
        Admission::NoMemory
    }
}
