//! Describes Kafka records in messages, and compares two records field by field.
//!
//! [`describe`] shows no key or value, so its text may go anywhere. That of [`quote`] has record
//! data, and goes only to the terminal of a caller who can read the topic, or to [`log_records`].

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use tracing::warn;
use truemirror_domain::types::TopicPartition;
use truemirror_wire::records::Record;

/// The number of characters to show of a key or value that is text.
const SHOWN_CHARS: usize = 40;

/// The number of bytes to show of a key or value that is not text.
const SHOWN_BYTES: usize = 8;

/// The setting `log.hide_records`. Like the log itself, it belongs to the whole process.
static HIDE_RECORDS: AtomicBool = AtomicBool::new(true);

pub fn hide_records(hide: bool) {
    HIDE_RECORDS.store(hide, Ordering::Relaxed);
}

/// Logs what both clusters have at an offset at which they differ, if `log.hide_records` is false.
pub fn log_records(
    name: &TopicPartition,
    offset: i64,
    source: Option<&str>,
    destination: Option<&str>,
) {
    if !HIDE_RECORDS.load(Ordering::Relaxed) {
        let TopicPartition { topic, partition } = name;
        warn!(%topic, partition, offset, source, destination, "records that differ");
    }
}

/// The sizes of the key and the value, the timestamp in milliseconds, and the number of headers.
pub fn describe(record: &Record) -> String {
    in_words(record, hidden)
}

/// Like [`describe`], but with the beginnings of the key and the value.
pub fn quote(record: &Record) -> String {
    in_words(record, quote_part)
}

fn in_words(record: &Record, part: fn(Option<&Bytes>) -> String) -> String {
    format!(
        "key {}, value {}, timestamp {}, {} header{}",
        part(record.key.as_ref()),
        part(record.value.as_ref()),
        record.timestamp,
        record.headers.len(),
        if record.headers.len() == 1 { "" } else { "s" },
    )
}

/// Shows only the length. A checksum would let a reader confirm a guessed key.
fn hidden(bytes: Option<&Bytes>) -> String {
    bytes.map_or_else(
        || "null".to_owned(),
        |bytes| format!("hidden ({} bytes)", bytes.len()),
    )
}

/// Shows printable text in quotes, and the first bytes of anything else. Adds the length and the
/// CRC-32C, except to a text that is shown whole.
pub fn quote_part(bytes: Option<&Bytes>) -> String {
    let Some(bytes) = bytes else {
        return "null".to_owned();
    };

    let printable = std::str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.chars().any(char::is_control));
    let shown = match printable {
        Some(text) => match text.char_indices().nth(SHOWN_CHARS) {
            None => return format!("{text:?}"),
            Some((cut, _)) => format!("{:?}...", text.get(..cut).unwrap_or_default()),
        },
        None => {
            let first = bytes.iter().take(SHOWN_BYTES);
            let hex: String = first.map(|byte| format!("{byte:02x}")).collect();
            let more = if bytes.len() > SHOWN_BYTES { "..." } else { "" };
            format!("0x{hex}{more}")
        }
    };

    let length = bytes.len();
    let crc = crc32c::crc32c(bytes);
    format!("{shown} ({length} bytes, CRC {crc:08x})")
}

/// Shortens a text of another program to `most_chars`, and removes control characters.
pub(crate) fn printable(message: &str, most_chars: usize) -> String {
    message
        .chars()
        .filter(|c| !c.is_control())
        .take(most_chars)
        .collect()
}

/// True if a consumer cannot tell the records apart: equal offset, timestamp, key, value, and
/// headers in their order.
pub fn same(a: &Record, b: &Record) -> bool {
    a == b
}

/// Like [`same`], but the offsets may differ.
pub fn same_content(a: &Record, b: &Record) -> bool {
    a.key == b.key && a.value == b.value && a.headers == b.headers && a.timestamp == b.timestamp
}

/// Names the parts in which two records differ; `None` if they are the same.
pub fn differing_parts(a: &Record, b: &Record) -> Option<String> {
    let parts = [
        (a.offset == b.offset, "offset"),
        (a.key == b.key, "key"),
        (a.value == b.value, "value"),
        (a.timestamp == b.timestamp, "timestamp"),
        (a.headers == b.headers, "headers"),
    ];
    let names: Vec<_> = parts
        .into_iter()
        .filter(|(equal, _)| !equal)
        .map(|(_, name)| name)
        .collect();
    (!names.is_empty()).then(|| names.join(", "))
}

#[cfg(test)]
mod tests {
    use truemirror_wire::records::Header;

    use super::*;

    fn record(key: Option<&'static [u8]>, value: Option<&'static [u8]>) -> Record {
        Record {
            offset: 5,
            timestamp: 1_000,
            key: key.map(Bytes::from_static),
            value: value.map(Bytes::from_static),
            headers: Vec::new(),
        }
    }

    #[test]
    fn records_are_described_briefly() {
        for (key, value, message) in [
            (None, None, "key null, value null"),
            (
                Some(&b""[..]),
                Some(&b"a \"b\""[..]),
                r#"key "", value "a \"b\"""#,
            ),
            (
                Some("schlüssel".as_bytes()),
                Some(&[0, 255, 16][..]),
                r#"key "schlüssel", value 0x00ff10 (3 bytes, CRC "#,
            ),
            (
                Some(&b"two\nlines"[..]),
                Some(&b"0123456789012345678901234567890123456789x"[..]),
                "key 0x74776f0a6c696e65... (9 bytes, CRC ",
            ),
            (
                None,
                Some("üüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüü".as_bytes()),
                r#"value "üüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüüü"... (82 bytes, CRC "#,
            ),
        ] {
            let found = quote(&record(key, value));
            assert!(found.contains(message), "{found}");
            assert!(found.ends_with(", timestamp 1000, 0 headers"), "{found}");
        }
    }

    #[test]
    fn header_order_and_null_values_count_as_differences() {
        let header = |key: &'static str, value: Option<&'static str>| Header {
            key: Bytes::from_static(key.as_bytes()),
            value: value.map(|value| Bytes::from_static(value.as_bytes())),
        };
        let with = |headers: Vec<Header>| Record {
            headers,
            ..record(Some(b"k"), Some(b"v"))
        };
        let base = with(vec![header("a", None), header("b", Some(""))]);
        let cases = [
            (base.clone(), None),
            (
                with(vec![header("b", Some("")), header("a", None)]),
                Some("headers"),
            ),
            (
                with(vec![header("a", Some("")), header("b", Some(""))]),
                Some("headers"),
            ),
            (
                Record {
                    timestamp: 1,
                    value: None,
                    ..base.clone()
                },
                Some("value, timestamp"),
            ),
            (
                Record {
                    offset: 6,
                    ..base.clone()
                },
                Some("offset"),
            ),
        ];
        for (other, parts) in cases {
            assert_eq!(differing_parts(&base, &other).as_deref(), parts);
            assert_eq!(same(&base, &other), parts.is_none());
        }
    }
}
