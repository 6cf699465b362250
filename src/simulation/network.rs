//! The simulated network between hosts, in which a test can *cut* individual paths so that
//! connections hang or are rejected. A task runs on the host of the task that spawned it.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};

use tokio::io::{DuplexStream, copy_bidirectional, duplex};
use tokio::sync::watch;
use tokio::task::{self, Id};
use truemirror_host::simulated;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// Connections hang.
    Silent,
    /// Connections are closed at once.
    Refused,
}

#[derive(Default)]
struct Network {
    /// The host on which each task runs.
    hosts: HashMap<Id, u16>,
    /// The paths that are cut, by calling host and called port.
    cuts: watch::Sender<BTreeMap<(u16, u16), Cut>>,
}

thread_local! { static NETWORK: RefCell<Network> = RefCell::default(); }

/// Forgets the hosts and the cuts of the last simulation on this thread.
pub(crate) fn reset() {
    NETWORK.take();
}

pub(crate) fn start() {
    simulated::set_network(connect);
}

fn host() -> Option<u16> {
    NETWORK.with_borrow(|network| network.hosts.get(&task::try_id()?).copied())
}

pub(crate) fn place(task: Id, host: u16) {
    NETWORK.with_borrow_mut(|network| network.hosts.insert(task, host));
}

pub(crate) fn spawned(task: Id) {
    if let Some(host) = host() {
        place(task, host);
    }
}

pub(crate) fn change(change: impl FnOnce(&mut BTreeMap<(u16, u16), Cut>)) {
    NETWORK.with_borrow(|network| network.cuts.send_modify(change));
}

pub(crate) fn is_cut(host: u16, port: u16) -> bool {
    NETWORK.with_borrow(|network| network.cuts.borrow().contains_key(&(host, port)))
}

fn connect(port: u16, mut server: DuplexStream) -> DuplexStream {
    let Some(host) = host() else { return server };
    let (callers_end, mut client) = duplex(1 << 20);
    let mut cuts = NETWORK.with_borrow(|network| network.cuts.subscribe());

    #[expect(
        clippy::disallowed_methods,
        reason = "the task ends with its connection"
    )]
    task::spawn(async move {
        let mut copying = std::pin::pin!(copy_bidirectional(&mut client, &mut server));
        loop {
            let cut = cuts.borrow_and_update().get(&(host, port)).copied();
            tokio::select! {
                biased;
                Ok(()) = cuts.changed(), if cut != Some(Cut::Refused) => {}
                _ = &mut copying, if cut.is_none() => return,
                else => return,
            }
        }
    });
    callers_end
}
