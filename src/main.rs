//! The program: joins the commands and the daemon. Must not have logic of its own.

use std::process::ExitCode;

use futures::{FutureExt, TryFutureExt};
use truemirror_cli::program::{
    DaemonError, {self},
};
use truemirror_domain::error_chain::chain;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // With transparent huge pages, each partly used 2 MiB of the allocator counts in full. A
    // refusal costs only memory.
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
