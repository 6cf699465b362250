//! `--watch`: reprints a command's output every two seconds until Ctrl-C.

use std::io::{self, IsTerminal};
use std::time::Duration;

use tokio::time::sleep;

use super::console::print;
use crate::operate::connection::server::OperateError;

const INTERVAL: Duration = Duration::from_secs(2);

/// Runs until interrupted.
pub(crate) async fn watch(
    output: impl AsyncFn() -> Result<String, OperateError>,
) -> Result<(), OperateError> {
    // ECMA-48: move the cursor home and erase the screen.
    let clear = io::stdout().is_terminal().then_some("\x1b[H\x1b[2J");
    let clear = clear.unwrap_or_default();
    // Created once, so that an interrupt between two refreshes is not lost.
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        let text = tokio::select! {
            // After an error the server may respond again at the next refresh.
            text = output() => text.unwrap_or_else(|error| format!("{error}\n")),
            _ = &mut interrupted => return Ok(()),
        };
        print(&format!("{clear}{text}\n"))?;
        tokio::select! {
            () = sleep(INTERVAL) => {}
            _ = &mut interrupted => return Ok(()),
        }
    }
}
