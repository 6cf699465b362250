//! A microbenchmark for the CPU cost of joining small record batches into larger ones, by codec and
//! batch size. It needs no broker.
//!
//! `cargo run --release --features bench --bin joins`

#![expect(
    clippy::print_stdout,
    clippy::indexing_slicing,
    reason = "a tool of the benchmark: a broken assumption ends it"
)]

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rustix::time::{ClockId, clock_gettime};
use truemirror_domain::types::Codec;
use truemirror_wire::batch::RawBatch;
use truemirror_wire::encode::{BatchOptions, encode_raw_batch};
use truemirror_wire::join::join;
use truemirror_wire::records::Record;

const LINE_BYTES: usize = 200;
const TOTAL_BYTES: usize = 30_000_000;
const JOINED_BYTES: usize = 1 << 20;
const RUNS: usize = 3;

fn main() -> Result<(), Box<dyn Error>> {
    let mut dice = StdRng::seed_from_u64(1);
    let words: Vec<String> = (0..2000)
        .map(|_| {
            let letters = dice.random_range(3..10);
            (0..letters)
                .map(|_| char::from(dice.random_range(b'a'..=b'z')))
                .collect()
        })
        .collect();
    println!("codec    bytes a batch   CPU us a batch   CPU s/GB   size after / before");
    for codec in [
        Codec::None,
        Codec::Lz4,
        Codec::Snappy,
        Codec::Zstd,
        Codec::Gzip,
    ] {
        for records in [20, 100, 500] {
            let batches = batches(codec, records, &words, &mut dice)?;
            let before: usize = batches.iter().map(|batch| batch.bytes.len()).sum();
            let mut best = Duration::MAX;
            let mut after = 0;
            for _ in 0..RUNS {
                let begin = cpu_time()?;
                after = join_all(&batches);
                best = best.min(cpu_time()?.saturating_sub(begin));
            }
            let count = u32::try_from(batches.len())?;
            let bytes = u32::try_from(before)?;
            println!(
                "{:<8} {:>13} {:>16.1} {:>10.2} {:>21.2}",
                format!("{codec:?}"),
                bytes / count,
                best.as_secs_f64() * 1e6 / f64::from(count),
                best.as_secs_f64() * 1e9 / f64::from(bytes),
                f64::from(u32::try_from(after)?) / f64::from(bytes),
            );
        }
    }
    Ok(())
}

/// Batches of lines that compress like business data.
fn batches(
    codec: Codec,
    records: usize,
    words: &[String],
    dice: &mut StdRng,
) -> Result<Vec<RawBatch>, Box<dyn Error>> {
    let mut batches = Vec::new();
    let mut bytes = 0;
    let mut offset = 0;
    while bytes < TOTAL_BYTES {
        let base_offset = offset;
        let mut lines = Vec::new();
        for _ in 0..records {
            let mut line = String::new();
            while line.len() < LINE_BYTES {
                let mut word = || &words[dice.random_range(0..words.len())];
                line += &format!("\"{}\":\"{} ", word(), word());
                line += &format!("{}\",", dice.random_range(0..1_000_000));
            }
            line.truncate(LINE_BYTES);
            lines.push(Record {
                offset,
                timestamp: 1_700_000_000_000 + offset / 5,
                key: None,
                value: Some(Bytes::from(line)),
                headers: Vec::new(),
            });
            offset += 1;
        }
        let batch = encode_raw_batch(&lines, base_offset, &BatchOptions::plain(codec))?;
        bytes += batch.bytes.len();
        batches.push(batch);
    }
    Ok(batches)
}

/// Joins as many batches as it can, and returns the bytes of all.
fn join_all(batches: &[RawBatch]) -> usize {
    let mut bytes = 0;
    let mut at = 0;
    while let Some(first) = batches.get(at) {
        match join(batches[at..].iter(), JOINED_BYTES) {
            Some((joined, count)) => {
                bytes += joined.bytes.len();
                at += count;
            }
            None => {
                bytes += first.bytes.len();
                at += 1;
            }
        }
    }
    bytes
}

/// The CPU time of this thread.
fn cpu_time() -> Result<Duration, Box<dyn Error>> {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Ok(Duration::new(
        time.tv_sec.try_into()?,
        time.tv_nsec.try_into()?,
    ))
}
