//! Asks the user before a dangerous step.

use std::io::{IsTerminal, Write};

use anyhow::anyhow;

use crate::exit::Exit;
use crate::exit::failure::Failure;

/// Prints `what`, a sentence about the consequences, and asks whether to continue. Fails if the user declines, or if stdin
/// isn't a terminal.
pub(crate) fn confirm(what: &str) -> Result<(), Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::new(
            Exit::USAGE,
            anyhow!("{what} There is no terminal on which you could confirm this. Use --yes"),
        ));
    }
    let mut stderr = std::io::stderr();
    write!(stderr, "{what} Continue? [y/N] ")?;
    stderr.flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    match answer.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(Failure::new(Exit::USAGE, anyhow!("canceled"))),
    }
}
