//! Runs a truemirror command line inside the simulation, and returns what an operator would see:
//! the output and the exit code.

use truemirror_cli::call::{call, exit_code_of};
use truemirror_cli::program::{findings_text, plan_text};
use truemirror_cli::{Command, CommandLine, exit};
use truemirror_config::Config;
use truemirror_host::simulated::{Output, Terminal};
use truemirror_preflight::check::{GrantOptions, Sites, check, grants};
use truemirror_preflight::plan::plan;

#[derive(Debug)]
pub(super) struct Printed {
    pub(super) exit_code: u8,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

impl Printed {
    fn report(text: String, has_failed: bool) -> Self {
        Self {
            exit_code: exit::from_success(!has_failed),
            stdout: text + "\n",
            stderr: String::new(),
        }
    }
}

/// Runs a command. `arguments` begins with the name of the subcommand.
pub(super) async fn run(arguments: &[&str]) -> Printed {
    run_on(&Terminal::default(), arguments).await
}

pub(super) async fn run_on(terminal: &Terminal, arguments: &[&str]) -> Printed {
    let line = CommandLine::read(["truemirror"].iter().chain(arguments).copied());
    let line = line.unwrap_or_else(|error| panic!("{arguments:?}: {error}"));
    let site = line.site().map(str::to_owned);

    match line.command {
        Command::Check(args) => {
            let file = &args.config.config;
            let config = Config::load(file, site.as_deref()).unwrap();
            let sites = Sites::load(config, file).unwrap();
            if args.grants.only_grants {
                let options = GrantOptions::resolve(&args.grants, &sites.own, sites.other.as_ref());
                let grants = grants(&sites.own, &options.unwrap()).await;
                return Printed {
                    stderr: grants.notes.join("\n"),
                    ..Printed::report(grants.script, false)
                };
            }

            let findings = check(&sites, &args.grants).await;
            Printed::report(findings_text(&findings, &args), findings.failed())
        }
        Command::Plan(args) => {
            let config = Config::load(&args.config.config, site.as_deref()).unwrap();
            let plan = plan(&config, args.mirror.as_deref()).await.unwrap();
            Printed::report(plan_text(&plan, &config, &args), plan.failed())
        }
        command => {
            let (exit_code, error) = match terminal.run(call(command, arguments[0])).await {
                Ok(exit_code) => (exit_code, String::new()),
                Err(error) => (exit_code_of(&error), format!("{error}\n")),
            };
            Printed {
                exit_code,
                stdout: terminal.text(Output::Stdout),
                stderr: terminal.text(Output::Stderr) + &error,
            }
        }
    }
}
