//! The framing of the Kafka protocol on a connection that a real broker opens to truemirror, while
//! truemirror acts as a broker in a takeover. It reads requests and writes responses, with size
//! limits and timeouts. The callers interpret the requests.

use std::io;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};
use truemirror_host::Stream;
use truemirror_wire::bounded::Reader;
use truemirror_wire::frame::{RequestHeader, encode_response};
use truemirror_wire::schema::Request;

/// The maximum size of a request. A follower's Fetch request only names the partitions that we
/// lead.
const REQUEST_BYTES: usize = 1 << 20;

/// The longest wait for the next request, and for a follower to take its response.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The connection of a real broker.
pub(super) struct Peer {
    frames: FramedRead<Box<dyn Stream>, LengthDelimitedCodec>,
}

impl Peer {
    pub(super) fn new(stream: impl Stream + 'static) -> Self {
        let mut codec = LengthDelimitedCodec::new();
        codec.set_max_frame_length(REQUEST_BYTES);
        Self {
            frames: FramedRead::new(Box::new(stream), codec),
        }
    }

    /// The header of the next request, and the rest of it.
    pub(super) async fn next_request(&mut self) -> io::Result<(RequestHeader, Reader)> {
        let frame = timeout(TIMEOUT, self.frames.next()).await?;
        let mut reader = Reader::new(frame.ok_or(io::ErrorKind::UnexpectedEof)??.freeze());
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
        let stream = self.frames.get_mut();
        timeout(TIMEOUT, stream.write_all_buf(&mut frame)).await??;
        // A TLS stream buffers the bytes until it is flushed.
        timeout(TIMEOUT, stream.flush()).await?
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
