//! A digest of the requests that the brokers of a simulation receive. If a change of the code
//! leaves the digest of each seed as it was, the program sends the same bytes at the same times.

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hash, Hasher};

thread_local! {
    /// A simulation has its thread to itself, so all requests on this thread are its own.
    static REQUESTS: RefCell<DefaultHasher> = RefCell::default();
}

/// Forgets the requests of the previous simulation on this thread.
pub(crate) fn reset() {
    REQUESTS.take();
}

/// Adds a request that the broker with this port receives now.
pub(crate) fn add_request(port: u16, frame: &[u8]) {
    let request = (truemirror_host::wall_clock_ms(), port, frame);
    REQUESTS.with_borrow_mut(|digest| request.hash(digest));
}

/// The digest of all requests since the last [`reset`].
pub(crate) fn of_requests() -> u64 {
    REQUESTS.with_borrow(Hasher::finish)
}
