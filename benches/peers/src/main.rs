//! Runs the same workloads on Palisade and on other lock services. The README of this folder explains the workloads.
//! Each run measures one service, and the script `compare` runs this program for all of them.
//!
//! Read `suite` first, which runs the measurements. The workloads are in `work`, and reach the services through the traits in
//! `backend`. `cluster` starts the processes of a service, and `measure` records their resource usage.

mod backend;
mod bare_log;
mod cluster;
mod etcd;
mod http;
mod machine;
mod measure;
mod palisade;
mod redis;
mod suite;
mod work;
mod zookeeper;

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Parser, Subcommand};
use serde_json::Value;

use crate::cluster::Programs;
use crate::suite::SuiteArgs;

/// Run the same workloads on several lock services
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Start one service and measure workloads
    Suite(SuiteArgs),
    /// Add a line that describes the machine and the program versions to the results
    Machine {
        #[command(flatten)]
        paths: Paths,
        #[command(flatten)]
        programs: ProgramArgs,
        /// The command line of the comparison, to be shown in the report
        #[arg(long)]
        command: String,
    },
    /// Run one node of the bare log, a minimal replicated log that serves as a baseline
    #[command(hide = true)]
    BareLogNode {
        node: usize,
        folder: PathBuf,
        #[arg(value_delimiter = ',', required = true)]
        ports: Vec<u16>,
    },
}

/// The folders and files of a run.
#[derive(Args)]
struct Paths {
    /// Folder for the data of the services, on a real disk
    #[arg(long, default_value = "data")]
    data: PathBuf,
    /// Append the results to this file [default: print them]
    #[arg(long)]
    out: Option<PathBuf>,
}

#[derive(Args)]
struct ProgramArgs {
    /// Path of etcd
    #[arg(long, default_value = "etcd")]
    etcd: String,
    /// Path of palisade
    #[arg(long, default_value = "../../target/release/palisade")]
    palisade: PathBuf,
    /// Milliseconds that a round trip between two nodes takes longer; only for etcd and Palisade
    #[arg(long, default_value_t = 0)]
    round_trip_ms: u64,
}

impl ProgramArgs {
    fn programs(&self) -> Programs {
        let round_trip = Duration::from_millis(self.round_trip_ms);
        Programs { etcd: self.etcd.clone(), palisade: self.palisade.clone(), round_trip }
    }
}

impl Paths {
    /// Adds one line to the results.
    fn write_result(&self, line: &Value) -> Result<()> {
        match &self.out {
            None => println!("{line}"),
            Some(out) => {
                let mut file = File::options().create(true).append(true).open(out)?;
                writeln!(file, "{line}").with_context(|| out.display().to_string())?;
            }
        }
        Ok(())
    }
}

fn main() -> Result<()> {
    match Arguments::parse().command {
        Command::Suite(arguments) => suite::run(&arguments),
        Command::Machine { paths, programs, command } => {
            fs::create_dir_all(&paths.data)?;
            paths.write_result(&machine::line(&programs.programs(), &paths.data, &command)?)
        }
        Command::BareLogNode { node, folder, ports } => {
            let ports = ports.first_chunk().context("there must be three ports, one for each node")?;
            bare_log::run_node(node, folder, *ports)
        }
    }
}
