//! Decompresses many small batches with one reusable buffer and context. For a batch of a few
//! kilobytes, setting up a streaming decoder costs more than decoding. A payload that Kafka
//! considers corrupt must not be accepted here, so lz4 and zstd use the same C libraries as Kafka's
//! Java client.

use bytes::{Buf, Bytes};
use truemirror_domain::types::Codec;
use zstd::zstd_safe::DCtx;

use super::decompress::decompress;
use super::encode::{LZ4_BLOCK_BYTES, LZ4_END, LZ4_HEADER};

/// The buffer takes any single lz4 block of Kafka's clients.
const BUFFER_BYTES: usize = LZ4_BLOCK_BYTES;

/// Allocates nothing until a batch needs it.
#[derive(Default)]
pub(super) struct Inflater {
    buffer: Vec<u8>,
    zstd: Option<DCtx<'static>>,
    /// The records of the last batch that did not go through the buffer.
    unbuffered: Bytes,
}

impl Inflater {
    /// The records of a payload. `None` if it is damaged, or decompresses to more than `max_bytes`.
    pub(super) fn inflate(
        &mut self,
        payload: Bytes,
        codec: Codec,
        max_bytes: usize,
    ) -> Option<&[u8]> {
        if let Some(size_bytes) = self.fill_buffer(&payload, codec) {
            if size_bytes > max_bytes {
                return None;
            }
            return self.buffer.get(..size_bytes);
        }

        self.unbuffered = decompress(payload, codec, max_bytes).ok()?;
        Some(self.unbuffered.as_ref())
    }

    /// Decompresses into the buffer, and returns the size of the records. `None` unless the payload
    /// is zstd or a single lz4 block, is valid, and fits.
    fn fill_buffer(&mut self, payload: &[u8], codec: Codec) -> Option<usize> {
        match codec {
            Codec::Lz4 => {
                let mut block = payload.strip_prefix(&LZ4_HEADER)?.strip_suffix(&LZ4_END)?;
                // The length of an uncompressed block has its highest bit set, so it never matches.
                let length = usize::try_from(block.try_get_u32_le().ok()?).ok()?;
                if length != block.len() || length > BUFFER_BYTES {
                    return None;
                }

                self.buffer.resize(BUFFER_BYTES, 0);
                let room = i32::try_from(BUFFER_BYTES).ok()?;
                lz4::block::decompress_to_buffer(block, Some(room), &mut self.buffer).ok()
            }
            Codec::Zstd => {
                self.buffer.resize(BUFFER_BYTES, 0);
                let context = self.zstd.get_or_insert_with(DCtx::create);
                context.decompress(self.buffer.as_mut_slice(), payload).ok()
            }
            Codec::None | Codec::Gzip | Codec::Snappy => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encode::compress;

    fn text(bytes: usize) -> Vec<u8> {
        b"some text ".iter().copied().cycle().take(bytes).collect()
    }

    #[test]
    fn small_lz4_and_zstd_batches_use_the_buffer_and_others_still_decompress() {
        let mut inflater = Inflater::default();
        for codec in [Codec::Lz4, Codec::Zstd, Codec::Gzip, Codec::Snappy] {
            for bytes in [4_000, BUFFER_BYTES + 1, 500, BUFFER_BYTES] {
                let plain = text(bytes);
                let payload = Bytes::from(compress(&plain, codec).unwrap());
                let fits = matches!(codec, Codec::Lz4 | Codec::Zstd) && bytes <= BUFFER_BYTES;
                let filled = inflater.fill_buffer(&payload, codec);
                assert_eq!(filled, fits.then_some(bytes), "{codec:?}, {bytes}");
                let found = inflater.inflate(payload.clone(), codec, bytes);
                assert_eq!(found, Some(plain.as_slice()), "{codec:?}, {bytes}");
                assert_eq!(inflater.inflate(payload, codec, bytes - 1), None);
            }
        }
    }

    #[test]
    fn concatenated_frames_decompress_but_a_truncated_frame_does_not() {
        let mut inflater = Inflater::default();
        for codec in [Codec::Lz4, Codec::Zstd] {
            let frame = compress(&text(1_000), codec).unwrap();
            let half = Bytes::copy_from_slice(&frame[..frame.len() / 2]);
            assert_eq!(inflater.inflate(half, codec, 2_000), None);
            let found = inflater.inflate(frame.repeat(2).into(), codec, 2_000);
            assert_eq!(found, Some(text(2_000).as_slice()));
        }
    }
}
