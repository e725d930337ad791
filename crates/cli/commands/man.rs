//! `palisade man`: writes man pages for the program and each command, with the text of `--help`.

use std::io::Write;
use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Command};

use crate::exit::Exit;
use crate::exit::failure::Failure;

/// `palisade man`
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Write the pages for all commands to this directory [default: print only the main page]
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
}

pub(crate) fn run(arguments: &ManArgs, program: Command) -> Result<Exit, Failure> {
    match &arguments.dir {
        Some(folder) => {
            std::fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
            clap_mangen::generate_to(program, folder).with_context(|| folder.display().to_string())?;
        }
        None => {
            let mut page = Vec::new();
            clap_mangen::Man::new(program).render(&mut page)?;
            std::io::stdout().lock().write_all(&page)?;
        }
    }
    Ok(Exit::OK)
}
