//! Writes the man pages and the shell completions from the definition of the command line.
//!
//!   cargo run --example manual -- DIRECTORY

#![expect(
    clippy::print_stderr,
    reason = "a tool for the terminal of a developer"
)]

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::CommandFactory;
use clap_complete::Shell;
use truemirror_cli::CommandLine;

fn main() -> ExitCode {
    let Some(directory) = std::env::args_os().nth(1).map(PathBuf::from) else {
        eprintln!("usage: manual DIRECTORY");
        return ExitCode::from(2);
    };
    match write(&directory) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("manual: cannot write to {}: {error}", directory.display());
            ExitCode::FAILURE
        }
    }
}

fn write(directory: &PathBuf) -> io::Result<()> {
    std::fs::create_dir_all(directory)?;
    let program = CommandLine::command().disable_help_subcommand(true);
    clap_mangen::generate_to(program.clone(), directory)?;
    for shell in [Shell::Bash, Shell::Fish, Shell::Zsh] {
        clap_complete::generate_to(shell, &mut program.clone(), "truemirror", directory)?;
    }
    Ok(())
}
