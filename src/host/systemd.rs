//! Tells systemd that the process has started, as sd_notify(3) describes. This does not wait for
//! any cluster, because the process has to run while one is down.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tracing::warn;

/// The queue of the socket can be full while the host boots.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Does nothing outside a unit with `Type=notify`.
pub fn notify_ready() {
    if let Some(socket) = std::env::var_os("NOTIFY_SOCKET")
        && let Err(error) = send_ready(&socket)
    {
        warn!(?socket, %error, "cannot report the start to systemd; check NOTIFY_SOCKET");
    }
}

fn send_ready(socket: &OsStr) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };

    let sender = UnixDatagram::unbound()?;
    sender.set_write_timeout(Some(SEND_TIMEOUT))?;
    sender.send_to_addr(b"READY=1", &address).map(drop)
}
