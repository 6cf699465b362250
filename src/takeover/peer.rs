//! The framing of the Kafka protocol on a connection that a real broker opens to truemirror, while
//! truemirror acts as a broker in a takeover. It reads requests and writes responses, with size
//! limits and timeouts. The callers interpret the requests.

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use truemirror_host::Stream;
use truemirror_wire::bounded::Reader;
use truemirror_wire::frame::{LENGTH_BYTES, RequestHeader, checked_length, encode_response};
use truemirror_wire::schema::Request;

/// The maximum size of a request. A follower's Fetch request only names the partitions that we
/// lead.
const REQUEST_BYTES: usize = 1 << 20;

/// The maximum amount of memory to reserve before the bytes arrive.
const RESERVED_BYTES: usize = 16 * 1024;

/// The longest wait for the next request, and for a follower to take its response.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The connection of a real broker.
pub(super) struct Peer {
    stream: Box<dyn Stream>,
    buffer: BytesMut,
}

impl Peer {
    pub(super) fn new(stream: impl Stream + 'static) -> Self {
        Self {
            stream: Box::new(stream),
            buffer: BytesMut::new(),
        }
    }

    /// The header of the next request, and the rest of it.
    pub(super) async fn next_request(&mut self) -> io::Result<(RequestHeader, Reader)> {
        let frame = timeout(TIMEOUT, read_frame(&mut self.stream, &mut self.buffer)).await??;
        let mut reader = Reader::new(frame.ok_or(io::ErrorKind::UnexpectedEof)?);
        let header = RequestHeader::decode(&mut reader).map_err(io::Error::other)?;
        Ok((header, reader))
    }

    /// The next request. A request of another API is an error.
    pub(super) async fn request<R: Request>(&mut self) -> io::Result<(RequestHeader, R)> {
        let (header, reader) = self.next_request().await?;
        let request = decode(&header, reader)?;
        Ok((header, request))
    }

    /// Responds to the request with this header.
    pub(super) async fn respond<R: Request>(
        &mut self,
        header: &RequestHeader,
        response: R::Response,
    ) -> io::Result<()> {
        let frame = encode_response::<R>(&response, header.version, header.correlation_id);
        let mut frame = frame.map_err(io::Error::other)?;
        timeout(TIMEOUT, self.stream.write_all_buf(&mut frame)).await??;
        // A TLS stream buffers the bytes until it is flushed.
        timeout(TIMEOUT, self.stream.flush()).await?
    }
}

/// Reads the rest of a request. A request of another API is an error.
pub(super) fn decode<R: Request>(header: &RequestHeader, mut reader: Reader) -> io::Result<R> {
    if header.api_key != R::API_KEY {
        let message = format!("API {} came instead of {}", header.api_key, R::NAME);
        return Err(io::Error::other(message));
    }
    header.decode_body(&mut reader).map_err(io::Error::other)
}

/// The next frame without its length; `None` if the peer has left.
pub(super) async fn read_frame(
    stream: &mut impl Stream,
    buffer: &mut BytesMut,
) -> io::Result<Option<Bytes>> {
    loop {
        let mut missing = LENGTH_BYTES;
        if let Some(prefix) = buffer.first_chunk::<LENGTH_BYTES>() {
            let length = checked_length(*prefix, REQUEST_BYTES).map_err(io::Error::other)?;
            let whole = length.saturating_add(LENGTH_BYTES);
            if buffer.len() >= whole {
                buffer.advance(LENGTH_BYTES);
                return Ok(Some(buffer.split_to(length).freeze()));
            }
            missing = whole.saturating_sub(buffer.len());
        }

        buffer.reserve(missing.min(RESERVED_BYTES));
        if stream.read_buf(buffer).await? == 0 {
            return Ok(None);
        }
    }
}
