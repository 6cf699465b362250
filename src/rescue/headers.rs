//! When a record is saved to a rescue topic before a repair removes it, three headers preserve its
//! original partition, offset and timestamp. This file adds them, and removes them again when the
//! record is replayed (sent to the active cluster).

use std::str::FromStr;

use bytes::Bytes;
use truemirror_domain::topics::rescue::{OFFSET_HEADER, PARTITION_HEADER, TIMESTAMP_HEADER};
use truemirror_wire::records::{Header, Record};

/// Returns the record as it is stored in the rescue topic: timestamped `now_ms`, and with three
/// more headers for its original partition, offset and timestamp.
pub(crate) fn with_old_position(record: &Record, partition: i32, now_ms: i64) -> Record {
    let header = |key: &'static str, value: String| Header {
        key: Bytes::from_static(key.as_bytes()),
        value: Some(value.into()),
    };

    let mut headers = record.headers.clone();
    headers.extend([
        header(PARTITION_HEADER, partition.to_string()),
        header(OFFSET_HEADER, record.offset.to_string()),
        header(TIMESTAMP_HEADER, record.timestamp.to_string()),
    ]);
    Record {
        headers,
        timestamp: now_ms,
        ..record.clone()
    }
}

/// Restores a record from this partition of a rescue topic, including its original offset. Returns
/// `None` if the record lacks our headers or they name another partition. The original producer may
/// have used the same header names, so only the last headers are taken as ours.
pub(crate) fn original(mut saved: Record, partition: i32) -> Option<Record> {
    saved.timestamp = pop_number(&mut saved.headers, TIMESTAMP_HEADER)?;
    saved.offset = pop_number(&mut saved.headers, OFFSET_HEADER)?;
    let old_partition: i32 = pop_number(&mut saved.headers, PARTITION_HEADER)?;
    (old_partition == partition).then_some(saved)
}

fn pop_number<T: FromStr>(headers: &mut Vec<Header>, key: &str) -> Option<T> {
    let header = headers.pop_if(|header| header.key == key)?;
    std::str::from_utf8(&header.value?).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_record_has_its_original_partition_offset_and_timestamp_in_headers() {
        let own = Header {
            key: Bytes::from_static(OFFSET_HEADER.as_bytes()),
            value: Some(Bytes::from_static(b"7")),
        };
        let record = Record {
            offset: 41,
            timestamp: 5,
            key: None,
            value: Some(Bytes::from_static(b"v")),
            headers: vec![own.clone()],
        };
        let saved = with_old_position(&record, 3, 1_000);
        assert_eq!((saved.timestamp, &saved.value), (1_000, &record.value));
        assert_eq!(saved.headers[0], own);
        let added: Vec<String> = saved.headers[1..]
            .iter()
            .map(|header| format!("{:?}={:?}", header.key, header.value.as_ref().unwrap()))
            .collect();
        assert_eq!(
            added,
            [
                r#"b"truemirror.partition"=b"3""#,
                r#"b"truemirror.offset"=b"41""#,
                r#"b"truemirror.timestamp"=b"5""#
            ]
        );

        assert_eq!(original(saved.clone(), 3), Some(record.clone()));
        assert_eq!(original(saved, 2), None);
        assert_eq!(original(record, 3), None);
    }
}
