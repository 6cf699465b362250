//! The form in which a report states a moment.

use std::time::{Duration, UNIX_EPOCH};

/// The end of the year 9999. RFC 3339 has no later time.
const LATEST_TIME: Duration = Duration::from_secs(253_402_300_799);

/// Milliseconds since 1970 in the form 2026-12-31T00:55:44Z.
pub(crate) fn utc_time(time_ms: i64) -> String {
    let since_1970 = Duration::from_millis(time_ms.unsigned_abs()).min(LATEST_TIME);
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since_1970).to_string()
}
