//! Splits a byte stream into the length-prefixed frames of the Kafka protocol, without decoding
//! them. The buffer grows only as bytes arrive, so a peer cannot make the listener allocate memory
//! by announcing a large frame.

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::Instant;
use truemirror_wire::frame::{LENGTH_BYTES, checked_length};

use super::connection_error::ConnectionError;

/// The minimum number of bytes to reserve before a read, so that one read can take several small
/// requests.
const MIN_RESERVED_BYTES: usize = 4 * 1024;

/// The maximum number of bytes to reserve beyond those that have arrived, whatever the length field
/// says.
const MAX_RESERVED_BYTES: usize = 16 * 1024;

/// Why there is no further frame.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadEnd {
    /// The stream ended or broke.
    #[error("the peer has disconnected")]
    Gone,
    /// The bytes are not a valid frame.
    #[error(transparent)]
    Rejected(#[from] ConnectionError),
}

/// Reads the frames of one peer.
#[derive(Debug)]
pub(super) struct FrameReader<R> {
    read: R,
    buffer: BytesMut,
    max_frame_bytes: usize,
    begun: Option<Instant>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(super) fn new(read: R, max_frame_bytes: usize) -> Self {
        Self {
            read,
            buffer: BytesMut::new(),
            max_frame_bytes,
            begun: None,
        }
    }

    /// Sets the largest size of the frames that follow.
    pub(super) const fn allow(&mut self, max_frame_bytes: usize) {
        self.max_frame_bytes = max_frame_bytes;
    }

    /// When the current, incomplete frame began to arrive.
    pub(super) const fn begun(&self) -> Option<Instant> {
        self.begun
    }

    /// Bytes of this frame that have arrived.
    pub(super) fn got(&self) -> usize {
        self.buffer.len()
    }

    /// Restarts the timeout of an incomplete frame. Call it when reading resumes after we paused
    /// it, since the delay was not the peer's fault.
    pub(super) fn restart_clock(&mut self) {
        self.begun = self.begun.map(|_| Instant::now());
    }

    /// The next frame without its length.
    ///
    /// # Cancel safety
    /// Nothing is lost if this is dropped: what has come stays in the buffer.
    pub(super) async fn next(&mut self) -> Result<Bytes, ReadEnd> {
        loop {
            let length = self.announced_length()?;
            let needed = length.saturating_add(LENGTH_BYTES);
            let missing = needed.saturating_sub(self.buffer.len());
            if missing == 0 {
                self.buffer.advance(LENGTH_BYTES);
                let frame = self.buffer.split_to(length).freeze();
                self.begun = (!self.buffer.is_empty()).then(Instant::now);
                return Ok(frame);
            }

            self.buffer
                .reserve(missing.clamp(MIN_RESERVED_BYTES, MAX_RESERVED_BYTES));
            let Ok(1..) = self.read.read_buf(&mut self.buffer).await else {
                return Err(ReadEnd::Gone);
            };
            self.begun = self.begun.or_else(|| Some(Instant::now()));
        }
    }

    /// The length of the next frame. It is 0 until the length field has arrived.
    fn announced_length(&self) -> Result<usize, ConnectionError> {
        let Some(prefix) = self.buffer.first_chunk::<LENGTH_BYTES>() else {
            return Ok(0);
        };
        checked_length(*prefix, self.max_frame_bytes)
            .map_err(|error| ConnectionError::from_length_error(*prefix, error))
    }

    /// The rest of the stream.
    pub(super) fn into_inner(self) -> R {
        self.read
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::io;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use tokio::io::ReadBuf;

    use super::*;

    /// The frames in `bytes` when they come in pieces of `step`, and how it ends.
    async fn read(bytes: &[u8], step: usize) -> (Vec<Vec<u8>>, String) {
        let mut reader = FrameReader::new(pieces(bytes, step), 10);
        let mut frames = Vec::new();
        loop {
            match reader.next().await {
                Ok(frame) => frames.push(frame.to_vec()),
                Err(end) => return (frames, end.to_string()),
            }
        }
    }

    fn pieces(bytes: &[u8], step: usize) -> PiecedStream {
        let pieces = bytes.chunks(step).map(Bytes::copy_from_slice);
        PiecedStream(pieces.collect())
    }

    struct PiecedStream(VecDeque<Bytes>);

    impl AsyncRead for PiecedStream {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            if let Some(mut piece) = self.0.pop_front() {
                buffer.put_slice(&piece.split_to(piece.len().min(buffer.remaining())));
                if !piece.is_empty() {
                    self.0.push_front(piece);
                }
            }
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn frames_are_reassembled_from_reads_of_any_size() {
        let bytes = b"\0\0\0\x03abc\0\0\0\0\0\0\0\x0a0123456789\0\0\0\x02x";
        for step in 1..=bytes.len() {
            let (frames, end) = read(bytes, step).await;
            assert_eq!(
                frames,
                [&b"abc"[..], b"", b"0123456789"],
                "pieces of {step}"
            );
            assert_eq!(end, "the peer has disconnected");
        }
    }

    #[tokio::test]
    async fn an_invalid_frame_length_is_rejected_immediately() {
        for (bytes, end) in [
            (
                &b"\0\0\0\x01a\0\0\0\x0b"[..],
                "the peer announced a frame of 11 bytes, at most 10 are accepted",
            ),
            (b"\0\0\0\x01a\xff\xff\xff\xfe", "invalid frame length -2"),
        ] {
            assert_eq!(read(bytes, 3).await, (vec![b"a".to_vec()], end.to_owned()));
        }
    }

    #[tokio::test]
    async fn a_large_announced_length_reserves_little_memory() {
        let mut reader = FrameReader::new(&b"\0\x0f\xff\xff"[..], 1 << 20);
        assert!(reader.next().await.is_err());
        assert!(reader.buffer.capacity() < 4 * MAX_RESERVED_BYTES);
        assert!(reader.begun().is_some());
    }
}
