//! An in-memory host for simulation tests, local to one thread. It uses pipes instead of sockets
//! and tokio's clock instead of the system clock, and it captures stdout and stderr.

#![allow(clippy::unwrap_used, reason = "only simulations call this code")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// The wall clock at the start of a simulation, in the year 2027.
const START: Duration = Duration::from_secs(1_800_000_000);

/// The bytes that a connection buffers in each direction.
const PIPE_BYTES: usize = 1 << 20;

/// A hook between a client and a port that can delay or drop the connection. It receives the port
/// and the client's end of a new connection, and returns the stream that the client uses instead.
type Network = fn(u16, DuplexStream) -> DuplexStream;

struct Machine {
    started: Instant,
    ports: BTreeMap<u16, mpsc::Sender<DuplexStream>>,
    network: Network,
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

thread_local! {
    static MACHINE: RefCell<Option<Machine>> = const { RefCell::new(None) };
}

/// Gives this thread a new machine. Needs a runtime with a paused clock.
pub fn start() {
    MACHINE.set(Some(Machine {
        started: Instant::now(),
        ports: BTreeMap::new(),
        network: |_, stream| stream,
        stdout: Vec::new(),
        stderr: Vec::new(),
    }));
}

pub fn is_active() -> bool {
    MACHINE.with_borrow(Option::is_some)
}

/// The time since 1970.
pub(crate) fn now() -> Option<Duration> {
    MACHINE.with_borrow(|machine| Some(START + machine.as_ref()?.started.elapsed()))
}

fn with_machine<T>(work: impl FnOnce(&mut Machine) -> T) -> T {
    MACHINE.with_borrow_mut(|machine| work(machine.as_mut().unwrap()))
}

pub fn set_network(network: Network) {
    with_machine(|machine| machine.network = network);
}

/// Connects to a port. Host names do not matter, because all simulated hosts share the ports.
pub fn connect(port: u16) -> io::Result<DuplexStream> {
    let (client_end, server_end) = tokio::io::duplex(PIPE_BYTES);
    let listener = with_machine(|machine| machine.ports.get(&port).cloned());
    let is_accepted = listener.is_some_and(|listener| listener.try_send(server_end).is_ok());
    if !is_accepted {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }

    let network = with_machine(|machine| machine.network);
    Ok(network(port, client_end))
}

/// An open port of the simulated machine.
#[derive(Debug)]
pub struct Listener {
    address: SocketAddr,
    connections: mpsc::Receiver<DuplexStream>,
}

impl Listener {
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let (sender, connections) = mpsc::channel(128);
        with_machine(|machine| {
            let bound = machine.ports.get(&address.port());
            if bound.is_some_and(|bound| !bound.is_closed()) {
                return Err(io::ErrorKind::AddrInUse.into());
            }

            machine.ports.insert(address.port(), sender);
            Ok(Self {
                address,
                connections,
            })
        })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub async fn accept(&mut self) -> DuplexStream {
        self.connections.recv().await.unwrap()
    }
}

/// A standard stream whose text is captured.
#[derive(Clone, Copy)]
pub enum Output {
    Stdout,
    Stderr,
}

impl Output {
    fn buffer(self, machine: &mut Machine) -> &mut Vec<u8> {
        match self {
            Self::Stdout => &mut machine.stdout,
            Self::Stderr => &mut machine.stderr,
        }
    }

    /// The text that was written since the last call.
    pub fn take(self) -> String {
        String::from_utf8(with_machine(|machine| std::mem::take(self.buffer(machine)))).unwrap()
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        with_machine(|machine| self.buffer(machine).write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
