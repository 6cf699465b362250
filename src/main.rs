//! The `truemirror` binary. It sets up the allocator and connects the command line
//! (`truemirror_cli`) to the daemon (`truemirror_app`), which have all the logic.

use std::process::ExitCode;

use futures::{FutureExt, TryFutureExt};
use truemirror_cli::program::{
    DaemonError, {self},
};
use truemirror_domain::error_chain::chain;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // With transparent huge pages, every partly used 2 MiB region of the allocator counts in full.
    // If disabling them fails, the only cost is memory.
    #[cfg(target_os = "linux")]
    rustix::thread::disable_transparent_huge_pages(true).ok();
    truemirror_kafka::network::endpoint_guard::allow_real_endpoints();
    program::main(|config, path| {
        let running = truemirror_app::run(config, path).map_err(|error| DaemonError {
            message: chain(&error).to_string(),
            is_bad_config: error.is_bad_config(),
        });
        running.boxed_local()
    })
}
