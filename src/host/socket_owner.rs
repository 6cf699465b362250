//! Finds the local user at the other end of a loopback connection, in the kernel's table of TCP
//! sockets.

use std::net::SocketAddr;

use procfs::process::Process;
use tokio::task::spawn_blocking;

/// The kernel can skip a row if another socket closes while the table is being read.
const READS: usize = 3;

/// The effective user ID of this process.
pub fn own_user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// The user ID that owns the socket from `client` to `server`. `None` if the socket is on another
/// host, or if its owner has closed it.
pub async fn socket_owner(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    #[cfg(any(test, feature = "testing"))]
    if crate::simulated::is_active() {
        return Some(own_user());
    }

    let search = move || (0..READS).find_map(|_| find_owner(client, server));
    spawn_blocking(search).await.ok()?
}

fn find_owner(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    // A Java client reaches an IPv4 address through an IPv6 socket.
    let is_same = |one: SocketAddr, other: SocketAddr| {
        one.port() == other.port() && one.ip().to_canonical() == other.ip().to_canonical()
    };

    let process = Process::myself().ok()?;
    let tables = [Process::tcp, Process::tcp6].into_iter();
    let mut sockets = tables.flat_map(|table| table(&process).unwrap_or_default());
    let socket = sockets.find(|socket| {
        is_same(socket.local_address, client) && is_same(socket.remote_address, server)
    })?;

    // A closed socket has no inode, and the kernel shows root as its owner.
    (socket.inode != 0).then_some(socket.uid)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_socket_has_an_owner_until_it_is_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let client = TcpStream::connect(server).unwrap();
        let (_accepted, peer) = listener.accept().unwrap();
        let owner = || (0..READS).find_map(|_| find_owner(peer, server));
        assert_eq!(owner(), Some(own_user()));

        drop(client);
        assert_eq!(owner(), None);
    }
}
