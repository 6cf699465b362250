//! Support for integration tests: real Kafka clusters, a proxy that injects network faults,
//! producers, an independent checker, and the daemon as a process. The checks use other Kafka
//! clients than truemirror's own, so that a bug in it cannot hide itself.

#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::as_conversions,
    clippy::print_stderr,
    clippy::future_not_send,
    reason = "test code, of which each test binary uses a part: a broken assumption is a failed test"
)]

pub mod aged;
pub mod browser;
pub mod checker;
pub mod client;
pub mod daemon;
pub mod ends;
pub mod fake_broker;
pub mod groups;
pub mod kafka;
pub mod namespace;
pub mod nodes;
pub mod operate;
pub mod pairs;
pub mod policy;
pub mod process;
pub mod producer;
pub mod producer_ids;
pub mod prometheus;
pub mod proxy;
pub mod raw;
pub mod released;
pub mod security;
pub mod segments;
pub mod settings;
pub mod shell;
pub mod slots;
pub mod status;
pub mod steps;
pub mod stillness;
pub mod streams;
pub mod tiered;
pub mod transactions;

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;

/// Returns the value that a program's tests share in `place`. The first call starts it on a
/// separate runtime, because a test's runtime ends with that test.
pub async fn started_once<T, F>(
    place: &'static OnceLock<T>,
    start: impl FnOnce() -> F + Send + 'static,
) -> &'static T
where
    T: Send + Sync + 'static,
    F: Future<Output = T>,
{
    let on_its_own = move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(start())
    };
    tokio::task::spawn_blocking(move || place.get_or_init(on_its_own))
        .await
        .expect("what is shared starts")
}

/// The timeout of a wait for a condition. It only ends a hang, so it is long enough for a busy
/// machine.
pub const HANG: Duration = Duration::from_secs(300);

/// Repeats `question` until it returns `Ok`. Panics with `what` and the last error after [`HANG`],
/// or three times that at full test scale. Only for external processes, which cannot notify us when
/// they are ready.
pub async fn poll_until<T, F>(what: &str, mut question: F) -> T
where
    F: AsyncFnMut() -> Result<T, String>,
{
    let deadline = status::scaled(HANG, 3 * HANG);
    let begin = Instant::now();
    loop {
        let refusal = match question().await {
            Ok(answer) => return answer,
            Err(refusal) => refusal,
        };
        let waited = begin.elapsed();
        assert!(
            waited < deadline,
            "{what}: not within {deadline:?}; last: {refusal}"
        );
        // Every poll puts load on the process that is polled, so the interval grows with the time
        // already waited.
        let pause = (waited / 10).clamp(Duration::from_millis(20), Duration::from_millis(500));
        tokio::time::sleep(pause).await;
    }
}

/// A polling assertion: evaluates the named values until the condition holds. If it never does, the
/// panic shows the condition and the last values.
///
/// ```ignore
/// eventually!("the copy grows", [end = end_of(copy, &topic).await], end > 200);
/// ```
#[macro_export]
macro_rules! eventually {
    ($what:expr, [$($name:ident = $value:expr),+ $(,)?], $condition:expr $(,)?) => {
        $crate::support::poll_until($what, async || {
            $(let $name = $value;)+
            if $condition {
                return Ok(());
            }
            let values = [$(format!("{} = {:?}", stringify!($name), $name)),+];
            Err(format!("`{}` is false for {}", stringify!($condition), values.join(", ")))
        })
        .await
    };
}
