//! The interface to the host machine: listening ports, clocks, random numbers, worker threads and
//! standard streams. The other crates go through this one, so that a deterministic simulation can
//! replace all of these on its own thread. It also finds programs, and notifies systemd.

pub mod programs;
pub mod random;
#[cfg(any(test, feature = "testing"))]
pub mod simulated;
pub mod socket_owner;
pub mod systemd;
pub mod workers;

use std::io::{self, Write};
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

/// Makes an `async fn` return a boxed future. Each crate that awaits a plain `async fn` compiles
/// its whole body again, so large functions that other crates call have this attribute. It costs an
/// allocation for each call.
pub use async_recursion::async_recursion as boxed;
use rustix::time::{ClockId, clock_gettime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tracing::warn;

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// An open port. Dropping it closes the port.
#[derive(Debug)]
pub enum Listener {
    Tcp(TcpListener),
    #[cfg(any(test, feature = "testing"))]
    Simulated(simulated::Listener),
}

impl Listener {
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        #[cfg(any(test, feature = "testing"))]
        if simulated::is_active() {
            return simulated::Listener::bind(address).map(Self::Simulated);
        }
        TcpListener::bind(address).await.map(Self::Tcp)
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(listener) => listener.local_addr(),
            #[cfg(any(test, feature = "testing"))]
            Self::Simulated(listener) => Ok(listener.address()),
        }
    }

    /// The next connection and its peer. Cancel safe.
    pub async fn accept(&mut self) -> (Box<dyn Stream>, SocketAddr) {
        match self {
            Self::Tcp(listener) => {
                let (stream, peer) = accept_tcp(listener).await;
                // Responses are written as whole frames, so Nagle's algorithm gains nothing. If the
                // peer has disconnected, the first read reports it.
                stream.set_nodelay(true).ok();
                (Box::new(stream), peer)
            }
            #[cfg(any(test, feature = "testing"))]
            Self::Simulated(listener) => (Box::new(listener.accept().await), listener.address()),
        }
    }
}

/// The next connection and its peer. Cancel safe. An error usually means that the process is out of
/// file descriptors, so this waits for other connections to close.
pub async fn accept_tcp(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    const PAUSE: Duration = Duration::from_millis(100);

    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                warn!(%error, port = ?listener.local_addr(), "cannot accept a connection")
            }
        }
        sleep(PAUSE).await;
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the one place where the wall clock is read"
)]
pub fn wall_clock() -> SystemTime {
    #[cfg(any(test, feature = "testing"))]
    if let Some(now) = simulated::now() {
        return SystemTime::UNIX_EPOCH + now;
    }
    SystemTime::now()
}

/// The wall clock in milliseconds since 1970.
pub fn wall_clock_ms() -> i64 {
    let since = wall_clock()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// The time since the machine booted. Unlike `Instant`, it also counts while the machine is
/// suspended.
pub fn boot_time() -> Duration {
    #[cfg(any(test, feature = "testing"))]
    if let Some(now) = simulated::now() {
        return now;
    }
    // The system never returns a negative time.
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

pub fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

pub fn is_stdin_terminal() -> bool {
    #[cfg(any(test, feature = "testing"))]
    if simulated::is_active() {
        return simulated::has_keyboard();
    }
    io::IsTerminal::is_terminal(&io::stdin())
}

/// Reads a line from stdin. On a real host this blocks the thread: a command has nothing else to do
/// while it waits for its operator.
pub async fn read_line() -> io::Result<String> {
    #[cfg(any(test, feature = "testing"))]
    if simulated::is_active() {
        return Ok(simulated::read_line().await);
    }
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(line)
}

pub fn stdout() -> Box<dyn Write + Send> {
    #[cfg(any(test, feature = "testing"))]
    if simulated::is_active() {
        return Box::new(simulated::Output::Stdout);
    }
    Box::new(io::stdout())
}

/// Returns true if stdout is a terminal. Always false in a simulation, even if its test runs in a
/// terminal.
pub fn is_stdout_terminal() -> bool {
    #[cfg(any(test, feature = "testing"))]
    if simulated::is_active() {
        return false;
    }
    io::IsTerminal::is_terminal(&io::stdout())
}

pub fn stderr() -> Box<dyn Write + Send> {
    #[cfg(any(test, feature = "testing"))]
    if simulated::is_active() {
        return Box::new(simulated::Output::Stderr);
    }
    Box::new(io::stderr())
}
