//! `mtactl`, the command-line client that administers a Convoy node over gRPC. It depends only on
//! the protocol, not on the node's code. Under the name `pmta`, it follows PowerMTA's conventions
//! for output.
//!
//! Each layer imports only from those after it:
//!
//! 1. `effect`, `unmatched` and `dispatch` run a command line.
//! 2. `cli` joins the commands into one command line, and parses it.
//! 3. `commands` has the options, requests and output of each command.
//! 4. The other modules serve any command: the connection, errors, output, files and times.
//!
//! Exit codes: 0 success; 1 rejected or failed; 2 usage error; 3 the node cannot be reached; 4 a
//! check was inconclusive.

mod cli;
mod client;
mod commands;
mod csv_file;
mod deadline;
mod dispatch;
mod effect;
mod error;
mod findings;
mod format;
mod missing;
mod moment;
mod new_file;
mod output;
mod progress;
mod table;
mod text_codec;
mod unmatched;

use std::process::ExitCode;

use self::cli::Cli;
use self::error::Error;
use self::output::Output;

fn main() -> ExitCode {
    let cli = match Cli::read(std::env::args_os()) {
        Ok(cli) => cli,
        Err(message) => {
            // Help and version output goes to standard output and is not a failure.
            let _closed = message.print();
            return if message.use_stderr() { ExitCode::from(2) } else { ExitCode::SUCCESS };
        }
    };
    let program = std::env::args_os().next().unwrap_or_default();
    let mut output = Output::new(cli.form()).for_program(&program);
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return report(&mut output, &Error::Local(error.to_string())),
    };
    match runtime.block_on(effect::run(cli, &mut output)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report(&mut output, &error),
    }
}

fn report(output: &mut Output, error: &Error) -> ExitCode {
    output.failure(error);
    error.exit_code()
}
