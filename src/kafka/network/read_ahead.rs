//! A read buffer between the socket and rustls, which turns rustls's small reads into large reads
//! of the socket. The buffer is freed while waiting for data, so idle connections use no memory for
//! it.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// The maximum size of one read from the socket. Without this buffer, rustls reads 4 KiB at a time,
/// and at most one TLS record.
const READ_BYTES: usize = 256 * 1024;

/// A stream with a read buffer. Unlike tokio's `BufReader`, it does not zero the buffer, and frees
/// it whenever the socket is empty. So the buffer can be large, and the connections of a thread
/// reuse the same memory.
pub(crate) struct ReadAhead<S> {
    stream: S,
    buffer: BytesMut,
}

impl<S> ReadAhead<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self {
            stream,
            buffer: BytesMut::new(),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, buffer } = self.get_mut();
        if buffer.is_empty() {
            buffer.reserve(READ_BYTES);
            let read = pin!(stream.read_buf(&mut *buffer)).poll(cx);
            if buffer.is_empty() {
                *buffer = BytesMut::new();
                return read.map_ok(drop);
            }
        }

        let count = buffer.len().min(into.remaining());
        into.put_slice(buffer.get(..count).unwrap_or_default());
        buffer.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn small_reads_return_all_buffered_bytes_and_then_eof() {
        let sent: Vec<u8> = (0..251).cycle().take(2 * READ_BYTES + 7).collect();
        let (near, mut far) = duplex(sent.len());
        far.write_all(&sent).await.unwrap();
        drop(far);
        let mut stream = ReadAhead::new(near);
        let mut piece = [0; 4093];
        stream.read_exact(&mut piece).await.unwrap();
        assert_eq!(stream.buffer.len(), READ_BYTES - piece.len());
        let mut received = piece.to_vec();
        while let count @ 1.. = stream.read(&mut piece).await.unwrap() {
            received.extend_from_slice(&piece[..count]);
        }
        assert_eq!(received, sent);
    }

    #[tokio::test]
    async fn the_buffer_is_freed_while_the_stream_waits_for_data() {
        let (near, mut far) = duplex(100);
        let mut stream = ReadAhead::new(near);
        for byte in [1, 2] {
            far.write_u8(byte).await.unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), byte);
            assert!(stream.read_u8().now_or_never().is_none());
            assert!(!stream.buffer.try_reclaim(1));
        }
    }
}
