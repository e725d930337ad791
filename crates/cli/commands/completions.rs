//! `palisade completions`: prints a script with which a shell completes commands and flags.

use std::io::Write;

use clap::{Args, Command};
use clap_complete::Shell;

use crate::exit::Exit;
use crate::exit::failure::Failure;

/// `palisade completions`
#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate the script for
    #[arg(value_enum)]
    pub(crate) shell: Shell,
}

pub(crate) fn run(arguments: &CompletionsArgs, mut program: Command) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut program, "palisade", &mut script);
    std::io::stdout().lock().write_all(&script)?;
    Ok(Exit::OK)
}
