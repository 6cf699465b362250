//! The `--config` argument, which several commands share. It gives the path of the configuration
//! file.

use std::path::PathBuf;

use clap::Args;

/// The configuration file that is used without `--config`.
pub const DEFAULT_CONFIG: &str = "/etc/truemirror/truemirror.toml";

/// The configuration of a command.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    /// The configuration file (TOML)
    #[arg(
        long,
        short,
        value_name = "FILE",
        env = "TRUEMIRROR_CONFIG",
        default_value = DEFAULT_CONFIG
    )]
    pub config: PathBuf,
}
