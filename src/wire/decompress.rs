//! Decompresses the records of a batch. Sizes in the data are never trusted: the caller's limit
//! bounds the result.
//!
//! Reads the framings of Kafka's `Compression*` classes, and those that other clients write.

use std::io::{self, Read};

use bytes::{Buf, Bytes};
use truemirror_domain::types::Codec;

/// First bytes of the Java client's snappy framing.
pub(super) const XERIAL_MAGIC: [u8; 8] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
/// No snappy element expands more than from 3 to 64 bytes, so a block that declares more is
/// damaged.
const SNAPPY_MAX_RATIO: usize = 22;

/// Why bytes cannot be decompressed.
#[derive(Debug)]
pub(super) enum DecompressError {
    TooLarge,
    Io(io::Error),
}

impl From<io::Error> for DecompressError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Decompresses the records of a batch into at most `max_bytes`.
pub(super) fn decompress(
    payload: Bytes,
    codec: Codec,
    max_bytes: usize,
) -> Result<Bytes, DecompressError> {
    let mut out = Vec::new();

    match codec {
        // The caller holds these bytes already, so the limit does not apply.
        Codec::None => return Ok(payload),
        // All members of a gzip file, not only the first: some producers flush by starting a new
        // one.
        Codec::Gzip => {
            let decoder = flate2::bufread::MultiGzDecoder::new(payload.as_ref());
            drain(decoder, &mut out, max_bytes)?;
        }
        Codec::Snappy => decompress_snappy(&payload, &mut out, max_bytes)?,
        Codec::Lz4 => {
            let mut rest = payload.as_ref();
            while !rest.is_empty() {
                // The decoder stops at the end of a frame, so each frame needs its own.
                let decoder = lz4_flex::frame::FrameDecoder::new(&mut rest);
                drain(decoder, &mut out, max_bytes)?;
            }
        }
        // The decoder continues with the next frame automatically.
        Codec::Zstd => {
            let decoder = zstd::stream::read::Decoder::with_buffer(payload.as_ref())?;
            drain(decoder, &mut out, max_bytes)?;
        }
    }

    Ok(Bytes::from(out))
}

/// Reads all of `from`, as long as `out` stays within `max_bytes`.
fn drain(from: impl Read, out: &mut Vec<u8>, max_bytes: usize) -> Result<(), DecompressError> {
    let room = max_bytes.saturating_sub(out.len());
    // One byte beyond the limit shows that the records are too large.
    let one_more = u64::try_from(room).unwrap_or(u64::MAX).saturating_add(1);
    from.take(one_more).read_to_end(out)?;

    if out.len() > max_bytes {
        Err(DecompressError::TooLarge)
    } else {
        Ok(())
    }
}

/// One raw block (librdkafka and others), or the Java client's framing: magic, version, oldest
/// compatible version, then blocks with their lengths; streams may follow each other, each with its
/// own magic and versions.
fn decompress_snappy(
    payload: &[u8],
    out: &mut Vec<u8>,
    max_bytes: usize,
) -> Result<(), DecompressError> {
    if !payload.starts_with(&XERIAL_MAGIC) {
        return snappy_block(payload, out, max_bytes);
    }

    let cut_off = || io::Error::new(io::ErrorKind::UnexpectedEof, "snappy framing cut off");
    let mut rest = payload;
    while !rest.is_empty() {
        if let Some(mut versions) = rest.strip_prefix(&XERIAL_MAGIC) {
            // `SnappyInputStream` reads any version from 1 on.
            let version = versions.try_get_i32().map_err(|_| cut_off())?;
            let _compatible = versions.try_get_i32().map_err(|_| cut_off())?;
            if version < 1 {
                let message = format!("unknown version {version} of the snappy framing");
                return Err(io::Error::other(message).into());
            }
            rest = versions;
            continue;
        }

        let length = rest.try_get_i32().map_err(|_| cut_off())?;
        let length = usize::try_from(length)
            .map_err(|_| io::Error::other("negative length of a snappy block"))?;
        let (block, behind) = rest.split_at_checked(length).ok_or_else(cut_off)?;
        snappy_block(block, out, max_bytes)?;
        rest = behind;
    }
    Ok(())
}

fn snappy_block(block: &[u8], out: &mut Vec<u8>, max_bytes: usize) -> Result<(), DecompressError> {
    let claimed = snap::raw::decompress_len(block).map_err(io::Error::from)?;
    if claimed > block.len().saturating_mul(SNAPPY_MAX_RATIO) {
        return Err(io::Error::other(format!(
            "snappy block claims {claimed} bytes for its {}",
            block.len()
        ))
        .into());
    }

    let start = out.len();
    let end = start.saturating_add(claimed);
    if end > max_bytes {
        return Err(DecompressError::TooLarge);
    }

    out.resize(end, 0);
    let written = snap::raw::Decoder::new()
        .decompress(block, out.get_mut(start..).unwrap_or_default())
        .map_err(io::Error::from)?;
    out.truncate(start.saturating_add(written));
    Ok(())
}
