//! Limits how many tests are active at once. Tests mostly wait for a cluster or a mirror, so many
//! threads run them, but too many active ones slow each other down. A test takes a *slot* with its
//! first cluster, and keeps it until it ends. This file also tracks each test's topic names, so
//! that they can be deleted afterwards.

use std::cell::RefCell;
use std::fs::File;
use std::io::Write;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{LazyLock, Mutex};

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::status::scaled;

/// Fewer slots at full test scale, where a test is mostly CPU-bound.
static FREE: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(scaled(8, 4)));

thread_local! {
    /// The slot of the test that runs on this thread.
    static MINE: RefCell<Option<Slot>> = const { RefCell::new(None) };
    /// The same test's unique names. They are separate from the slot, which it may release early.
    static NAMES: Names = const { Names(RefCell::new(Vec::new())) };
}

/// Names that ended tests made with `unique`.
static ENDED: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Names(RefCell<Vec<String>>);

impl Drop for Names {
    fn drop(&mut self) {
        ENDED.lock().unwrap().append(self.0.get_mut());
    }
}

struct Slot {
    since: Instant,
    _permit: SemaphorePermit<'static>,
}

impl Drop for Slot {
    /// Adds a line to the file that `TRUEMIRROR_TEST_TIMES` names: milliseconds and the test's
    /// name.
    fn drop(&mut self) {
        let Some(path) = std::env::var_os("TRUEMIRROR_TEST_TIMES") else {
            return;
        };
        let worked = self.since.elapsed().as_millis();
        // The slot was released immediately, before a longer wait.
        if worked < 500 {
            return;
        }
        let name = std::thread::current().name().unwrap_or("?").to_owned();
        let line = format!("{worked} {name}\n");
        let file = File::options().create(true).append(true).open(path);
        let _only_a_statistic = file.and_then(|mut file| file.write_all(line.as_bytes()));
    }
}

/// Waits for a slot, unless this test has one.
pub async fn take() {
    // Only the first test of this queue waits at the semaphore.
    static QUEUE: Semaphore = Semaphore::const_new(1);
    if MINE.with_borrow(Option::is_none) {
        let _first = QUEUE.acquire().await.unwrap();
        take_next().await;
    }
}

/// The same, but skips the queue, for a test that holds clusters that other tests are waiting for.
pub async fn take_next() {
    if MINE.with_borrow(Option::is_some) {
        return;
    }
    let slot = Slot {
        _permit: FREE.acquire().await.unwrap(),
        since: Instant::now(),
    };
    MINE.replace(Some(slot));
}

/// Releases this test's slot, before a long wait for something that other tests hold.
pub fn give_back() {
    drop(MINE.take());
}

/// Identifies the test that runs on this thread.
pub fn test_number() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0xa000);
    thread_local! {
        static NUMBER: u16 = NEXT.fetch_add(1, Ordering::Relaxed);
    }
    NUMBER.with(|number| *number)
}

/// Notes a name that belongs to this test.
pub fn note(name: &str) {
    NAMES.with(|names| names.0.borrow_mut().push(name.to_owned()));
}

/// The unique names of the tests that have ended since the last call. Their topics do no harm, but
/// enlarge every metadata listing.
pub fn take_ended() -> Vec<String> {
    std::mem::take(&mut *ENDED.lock().unwrap())
}
