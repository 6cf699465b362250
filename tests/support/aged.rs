//! Gives topics the logs of an old cluster: high offsets, and holes between the records. No
//! producer can write such a log in the time of a test, so the segments are written while the
//! broker is down.

use std::path::Path;

use super::ends::look;
use super::kafka::KafkaCluster;
use crate::eventually;

/// The log of each partition of an old topic. Every record has a key of its own, so a cleaner
/// removes none.
#[derive(Debug, Clone, Copy)]
pub struct OldLog {
    /// The offset of the first record.
    pub start: i64,
    /// The number of records.
    pub records: i64,
    /// The distance between the offsets of two records. The whole log must span less than 2^31
    /// offsets.
    pub stride: i64,
}

impl OldLog {
    /// A log without holes, whose older records have expired.
    pub const fn starting_at(start: i64) -> Self {
        Self {
            start,
            records: 100,
            stride: 1,
        }
    }

    /// A compacted log with one record in 1,000 offsets.
    pub const fn changelog(records: i64) -> Self {
        Self {
            start: 0,
            records,
            stride: 1_000,
        }
    }

    /// The offset of a record, by its number.
    pub const fn offset_of(self, record: i64) -> i64 {
        self.start + record * self.stride
    }

    /// The offset after the last record.
    pub const fn end(self) -> i64 {
        self.offset_of(self.records - 1) + 1
    }
}

/// The timestamp of a record of an old log, by its number.
pub const fn time_of(record: i64) -> i64 {
    1_700_000_000_000 + record * 1_000
}

/// Replaces the logs of these topics, which restarts the cluster's only broker. Even partitions get
/// batches of three records, with the holes inside. Odd partitions get one batch per record.
pub async fn age(cluster: &KafkaCluster, topics: &[(&str, OldLog)]) {
    let data = cluster.broker_log_dir(1);
    let mut logs = Vec::new();
    for (topic, log) in topics {
        for index in cluster.partitions(topic).await.unwrap().into_keys() {
            let batch_records = if index % 2 == 0 { 3 } else { 1 };
            logs.push((data.join(format!("{topic}-{index}")), *log, batch_records));
        }
    }
    cluster.stop(1).await;
    for (directory, log, batch_records) in logs {
        replace_log(&directory, log, batch_records);
    }
    // Without these files the broker builds its indexes from the segments.
    for name in [
        ".kafka_cleanshutdown",
        "recovery-point-offset-checkpoint",
        "replication-offset-checkpoint",
        "cleaner-offset-checkpoint",
    ] {
        let _may_not_exist = std::fs::remove_file(data.join(name));
    }
    cluster.start_again(1);
    cluster.wait_ready().await;
    for (topic, log) in topics {
        eventually!(
            "the broker shows the old log",
            [found = look(&cluster.direct_bootstrap(), topic, "read_committed").await?],
            found.values().all(|ends| *ends == (log.start, log.end()))
        );
    }
}

fn replace_log(directory: &Path, log: OldLog, batch_records: usize) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if !path.ends_with("partition.metadata") {
            std::fs::remove_file(path).unwrap();
        }
    }
    let numbers: Vec<i64> = (0..log.records).collect();
    let batches = numbers.chunks(batch_records);
    let segment: Vec<u8> = batches.flat_map(|some| batch(log, some)).collect();
    std::fs::write(directory.join(format!("{:020}.log", log.start)), segment).unwrap();
}

/// A batch of the records with these numbers: without a codec and a producer id, in leader epoch 0.
fn batch(log: OldLog, numbers: &[i64]) -> Vec<u8> {
    let first = numbers[0];
    let last = numbers[numbers.len() - 1];
    let base_offset = log.offset_of(first);
    // The checksum covers everything from the attributes on.
    let mut checked = vec![0_u8; 2];
    checked.extend(((log.offset_of(last) - base_offset) as i32).to_be_bytes());
    checked.extend(time_of(first).to_be_bytes());
    checked.extend(time_of(last).to_be_bytes());
    // Producer id, producer epoch and base sequence are -1.
    checked.extend([0xff_u8; 14]);
    checked.extend((numbers.len() as i32).to_be_bytes());
    for &number in numbers {
        let mut value = [0_u8; 200];
        rand::fill(&mut value[..]);
        let mut record = vec![0_u8];
        put_varint(&mut record, time_of(number) - time_of(first));
        put_varint(&mut record, log.offset_of(number) - base_offset);
        put_bytes(&mut record, format!("key-{number}").as_bytes());
        put_bytes(&mut record, &value);
        // No headers.
        record.push(0);
        put_bytes(&mut checked, &record);
    }
    let mut bytes = base_offset.to_be_bytes().to_vec();
    bytes.extend((checked.len() as i32 + 9).to_be_bytes());
    // Leader epoch and message format.
    bytes.extend([0_u8, 0, 0, 0, 2]);
    bytes.extend(crc32c::crc32c(&checked).to_be_bytes());
    bytes.extend(checked);
    bytes
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}

/// A number that is not negative, in zigzag encoding.
fn put_varint(out: &mut Vec<u8>, number: i64) {
    let mut rest = number << 1;
    while rest >= 0x80 {
        out.push((rest & 0x7f) as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}
