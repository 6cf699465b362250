//! An in-memory host for simulation tests, local to one thread. It uses pipes instead of sockets
//! and tokio's clock instead of the system clock, and it gives each command a terminal.

#![allow(clippy::unwrap_used, reason = "only simulations call this code")]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, Write};
use std::mem::replace;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::io::DuplexStream;
use tokio::sync::{mpsc, watch};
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
    /// The terminal of the command that is being polled.
    terminal: Terminal,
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
        terminal: Terminal::default(),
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

/// The standard streams of one command. Clones share them.
#[derive(Clone, Default)]
pub struct Terminal(Arc<Streams>);

#[derive(Default)]
struct Streams {
    stdout: Mutex<Vec<u8>>,
    stderr: Mutex<Vec<u8>>,
    /// `None` if stdin is not a terminal.
    keyboard: Option<watch::Sender<Keyboard>>,
}

enum Keyboard {
    Idle,
    /// The command waits for a line.
    Prompting,
    Typed(String),
}

impl Terminal {
    pub fn with_keyboard() -> Self {
        Self(Arc::new(Streams {
            keyboard: Some(watch::Sender::new(Keyboard::Idle)),
            ..Streams::default()
        }))
    }

    /// Runs a command on this terminal. Other commands can run on theirs at the same time.
    pub async fn run<T>(&self, command: impl Future<Output = T>) -> T {
        let mut command = Box::pin(command);
        let swap = |terminal| with_machine(|machine| replace(&mut machine.terminal, terminal));
        poll_fn(|context| {
            let outer = swap(self.clone());
            let polled = command.as_mut().poll(context);
            swap(outer);
            polled
        })
        .await
    }

    /// Returns when the command waits for a line.
    pub async fn until_prompt(&self) {
        let mut keyboard = self.keyboard().subscribe();
        let prompting = keyboard.wait_for(|keyboard| matches!(keyboard, Keyboard::Prompting));
        prompting.await.unwrap();
    }

    pub fn type_line(&self, line: &str) {
        self.keyboard()
            .send_replace(Keyboard::Typed(line.to_owned()));
    }

    /// What the command has written to a stream.
    pub fn text(&self, output: Output) -> String {
        String::from_utf8(self.buffer(output).clone()).unwrap()
    }

    fn keyboard(&self) -> &watch::Sender<Keyboard> {
        self.0.keyboard.as_ref().unwrap()
    }

    fn buffer(&self, output: Output) -> MutexGuard<'_, Vec<u8>> {
        match output {
            Output::Stdout => self.0.stdout.lock().unwrap(),
            Output::Stderr => self.0.stderr.lock().unwrap(),
        }
    }
}

pub(crate) fn has_keyboard() -> bool {
    with_machine(|machine| machine.terminal.0.keyboard.is_some())
}

pub(crate) async fn read_line() -> String {
    let terminal = with_machine(|machine| machine.terminal.clone());
    let keyboard = terminal.keyboard();
    let mut changes = keyboard.subscribe();
    loop {
        if let Keyboard::Typed(line) = keyboard.send_replace(Keyboard::Prompting) {
            keyboard.send_replace(Keyboard::Idle);
            return line;
        }
        changes.mark_unchanged();
        changes.changed().await.unwrap();
    }
}

/// A standard stream whose text is captured.
#[derive(Clone, Copy)]
pub enum Output {
    Stdout,
    Stderr,
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        with_machine(|machine| machine.terminal.buffer(*self).write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
