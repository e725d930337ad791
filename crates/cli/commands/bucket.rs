//! `palisade bucket`: finds the current run of `--publish`, and removes earlier ones. It needs no cluster.

use std::time::{Duration, Instant};

use anyhow::anyhow;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::args::Globals;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, table};
use crate::running::bucket::{Address, Cleaning, Destination, Pointer, RUNS_LISTED_MAX, Store};

/// Time between two lines that show the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct BucketArgs {
    #[command(subcommand)]
    command: BucketCommand,
}

#[derive(Debug, Subcommand)]
enum BucketCommand {
    /// Print the path of the last published run
    #[command(
        after_help = "Exit codes: 0 printed, 5 nothing has been published or the bucket doesn't exist."
    )]
    Current {
        /// Location that you pass to --publish
        #[arg(value_name = "s3://BUCKET/PREFIX", value_parser = Address::parse)]
        address: Address,
    },
    /// Remove abandoned runs and, with --keep, older published runs
    Clean(CleanArgs),
}

#[derive(Debug, Args)]
struct CleanArgs {
    /// Location that you pass to --publish
    #[arg(value_name = "s3://BUCKET/PREFIX", value_parser = Address::parse)]
    address: Address,
    /// Keep only this many published runs, including the current one [default: all]
    #[arg(long, value_name = "RUNS", value_parser = crate::args::values::count_in::<usize>(1..=RUNS_LISTED_MAX as u64))]
    keep: Option<usize>,
    /// Show what would be removed without removing it
    #[arg(long)]
    dry_run: bool,
}

const HELP: &str = "\
`palisade lock --publish` writes each run to PREFIX/runs/TOKEN. The pointer, PREFIX/current, identifies the last published \
run.

palisade connects the same way as the AWS CLI, using AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID, AWS_PROFILE and so on. \
If a policy requires encryption, set AWS_SERVER_SIDE_ENCRYPTION to AES256 or aws:kms and, if needed, AWS_SSE_KMS_KEY_ID.

To repair a pointer or reassign it to another lock or cluster, first stop all jobs that publish there. Then write a new \
pointer to the last complete run, as shown below. Failed runs are named the same way, so check the run's files first. If you \
omit runs/TOKEN, the next job starts from scratch.

  printf 'palisade-object 1 {\"writes\":1,\"marks\":[]}\\nruns/TOKEN\\n' |
    aws s3 cp - s3://BUCKET/PREFIX/current";

pub(crate) async fn run(globals: &Globals, arguments: &BucketArgs) -> Result<Exit, Failure> {
    match &arguments.command {
        BucketCommand::Current { address } => current(globals, address).await?,
        BucketCommand::Clean(arguments) => clean(globals, arguments).await?,
    }
    Ok(Exit::OK)
}

/// Returns the store and the pointer, or fails if there is none.
async fn open(address: &Address) -> Result<(Store, Pointer), Failure> {
    let (store, pointer) = Store::open(&Destination::new(address)?).await?;
    let missing = || Failure::new(Exit::NOT_FOUND, anyhow!("there is no pointer {address}/current"));
    Ok((store, pointer.ok_or_else(missing)?))
}

async fn current(globals: &Globals, address: &Address) -> Result<(), Failure> {
    let (_, pointer) = open(address).await?;
    let nothing = || Failure::new(Exit::NOT_FOUND, anyhow!("no run is published at {address} yet"));
    let token = pointer.current.ok_or_else(nothing)?;
    let path = address.url_of_run(token);
    let json = || json!({ "path": path, "token": token });
    Ok(Output::new(globals).report("palisade.bucket-current/1", |_| path.clone(), json)?)
}

async fn clean(globals: &Globals, arguments: &CleanArgs) -> Result<(), Failure> {
    let address = &arguments.address;
    let (store, pointer) = open(address).await?;
    let mut cleaning = Cleaning::new(&store, &pointer, arguments.keep).await?;
    let verb = if arguments.dry_run { "would remove" } else { "removed" };
    let mut shown = Instant::now();
    while cleaning.select_more().await? {
        if !arguments.dry_run {
            cleaning.remove_selected().await?;
        }
        if shown.elapsed() >= PROGRESS_INTERVAL && !globals.quiet {
            say!("palisade: listed {} objects so far, and {verb} {}", cleaning.listed, cleaning.objects());
            shown = Instant::now();
        }
    }
    let json = || {
        let runs = cleaning.runs.iter().map(|(token, run)| {
            json!({ "path": address.url_of_run(*token), "abandoned": run.abandoned, "objects": run.objects, "bytes": run.bytes })
        });
        json!({ "dry_run": arguments.dry_run, "runs": runs.collect::<Vec<_>>() })
    };
    Ok(Output::new(globals).report("palisade.bucket-clean/1", |_| lines(&cleaning, arguments, verb), json)?)
}

fn lines(cleaning: &Cleaning<'_>, arguments: &CleanArgs, verb: &str) -> String {
    let advice = if arguments.keep.is_none() { "; published runs stay unless you add --keep" } else { "" };
    let summary = format!("{verb} {} of {} objects{advice}", cleaning.objects(), cleaning.listed);
    if cleaning.runs.is_empty() {
        return summary;
    }
    let rows = cleaning.runs.iter().map(|(token, run)| {
        let state = if run.abandoned { "abandoned" } else { "old" };
        [
            arguments.address.url_of_run(*token),
            state.to_owned(),
            run.objects.to_string(),
            run.bytes.to_string(),
        ]
    });
    format!("{}\n{summary}", table(&["RUN", "STATE", "OBJECTS", "BYTES"], rows))
}
