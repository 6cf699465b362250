//! Opens a TCP connection to a host. It resolves the name again on every attempt, and tries its
//! addresses side by side. The `Connect` trait lets TLS and tests supply other kinds of streams.
//! The Kafka protocol, pooling and retries are handled by the layers above.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpSocket;
use tokio::time::timeout;
pub use truemirror_domain::address::{Address, BadAddress};

pub use crate::network::errors::ConnectError;

/// How long each address of a name is tried before the next one is tried too, as in RFC 8305.
const HEAD_START: Duration = Duration::from_millis(250);

/// A stream of bytes in both directions: TCP, TLS over TCP, or a pipe in memory.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> ByteStream for T {}

/// A stream whose concrete type only its connector knows.
pub type BoxStream = Box<dyn ByteStream>;

/// The handling of unsent bytes when a stream is closed, or its process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closing {
    /// The system keeps sending them, for minutes if necessary.
    Graceful,
    /// The system drops them.
    Reset,
}

/// Opens streams to addresses. TLS and tests have their own connectors.
pub trait Connect: Send + Sync + 'static {
    /// Opens a new stream to `address`, applying the connector's own timeouts. Only connectors over
    /// TCP use the choice of `closing`.
    fn connect<'a>(
        &'a self,
        address: &'a Address,
        closing: Closing,
    ) -> BoxFuture<'a, Result<BoxStream, ConnectError>>;
}

/// Resolves a host name and a port to addresses.
pub type Resolve =
    Arc<dyn Fn(Arc<str>, u16) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> + Send + Sync>;

/// Opens plain TCP connections.
#[derive(Clone)]
pub struct TcpConnector {
    /// The time limit for each address of a name, and for the resolver.
    pub connect_timeout: Duration,
    /// The send and receive buffers of the socket in bytes; `None` leaves both to the system, which
    /// adapts them to the traffic.
    pub socket_buffer_bytes: Option<u32>,
    /// Turns names into addresses.
    pub resolve: Resolve,
}

impl TcpConnector {
    /// A connector that resolves names with the system's resolver.
    pub fn new(connect_timeout: Duration, socket_buffer_bytes: Option<u32>) -> Self {
        Self {
            connect_timeout,
            socket_buffer_bytes,
            resolve: Arc::new(|host, port| {
                Box::pin(async move {
                    let addresses = tokio::net::lookup_host((&*host, port)).await?;
                    Ok(addresses.collect())
                })
            }),
        }
    }

    async fn tcp(&self, to: SocketAddr, closing: Closing) -> io::Result<tokio::net::TcpStream> {
        let socket = if to.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        };
        if let Some(bytes) = self.socket_buffer_bytes {
            socket.set_send_buffer_size(bytes)?;
            socket.set_recv_buffer_size(bytes)?;
        }
        if closing == Closing::Reset {
            socket.set_zero_linger()?;
        }

        let stream = socket.connect(to).await?;
        // Requests are written as whole frames, so Nagle's algorithm gains nothing.
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

impl Connect for TcpConnector {
    fn connect<'a>(
        &'a self,
        address: &'a Address,
        closing: Closing,
    ) -> BoxFuture<'a, Result<BoxStream, ConnectError>> {
        Box::pin(async move {
            #[cfg(any(test, feature = "testing"))]
            if truemirror_host::simulated::is_active() {
                return simulated(address);
            }

            let after = self.connect_timeout;
            let host = &address.host;
            let resolving = (self.resolve)(Arc::clone(host), address.port);
            let socket_addresses = timeout(after, resolving)
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
                .map_err(|source| ConnectError::Resolve {
                    host: Arc::clone(host),
                    source: Arc::new(source),
                })?;

            let attempt = async |to| {
                let address = format!("{host} ({to})");
                match timeout(after, self.tcp(to, closing)).await {
                    Ok(Ok(stream)) => Ok(stream),
                    Ok(Err(source)) => Err(ConnectError::Tcp {
                        address,
                        source: Arc::new(source),
                    }),
                    Err(_) => Err(ConnectError::TimedOut { address, after }),
                }
            };

            let mut last_error = ConnectError::NoAddress {
                host: Arc::clone(host),
            };
            let mut untried = socket_addresses.into_iter();
            let mut attempts = FuturesUnordered::new();
            loop {
                attempts.extend(untried.next().map(&attempt));
                match timeout(HEAD_START, attempts.next()).await {
                    Ok(Some(Ok(stream))) => return Ok::<BoxStream, _>(Box::new(stream)),
                    Ok(Some(Err(error))) => last_error = error,
                    Ok(None) => return Err(last_error),
                    Err(_) => {}
                }
            }
        })
    }
}

#[cfg(any(test, feature = "testing"))]
fn simulated(address: &Address) -> Result<BoxStream, ConnectError> {
    match truemirror_host::simulated::connect(address.port) {
        Ok(stream) => Ok(Box::new(stream)),
        Err(source) => Err(ConnectError::Tcp {
            address: address.to_string(),
            source: Arc::new(source),
        }),
    }
}
