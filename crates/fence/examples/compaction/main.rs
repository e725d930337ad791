//! An example of fencing in an object store: a compaction job that merges all segments of a shard into one, while it holds the
//! lock of the shard. Each segment is an object with lines of text. A small object, the manifest, lists the current segments.
//!
//! Start `palisade dev` first. These commands create a bucket in a directory, add two segments, merge them and print the result:
//!
//! ```text
//! cargo run -p palisade-fence --features examples --example compaction -- new /tmp/bucket
//! cargo run -p palisade-fence --features examples --example compaction -- add /tmp/bucket --lock orders/shard-7 "an order"
//! cargo run -p palisade-fence --features examples --example compaction -- add /tmp/bucket --lock orders/shard-7 "another"
//! cargo run -p palisade-fence --features examples --example compaction -- merge /tmp/bucket --lock orders/shard-7
//! cargo run -p palisade-fence --features examples --example compaction -- read /tmp/bucket
//! ```
//!
//! With `--stop`, the job pauses itself after the upload and right before it updates the manifest. To see what the fence does:
//!
//! 1. Start `merge` with `--stop`.
//! 2. After its lease has expired, run `add` with another order.
//! 3. Continue the first job with `kill -CONT`. Its write is rejected (exit code 4), and all orders are still there.
//!
//! Then do the same in a new bucket, with `--unconditional` for all commands. In step 2, `add` deletes the segment that the
//! paused job has uploaded, because the manifest doesn't list it. In step 3, the late write succeeds, and the manifest lists only
//! this deleted segment. So all orders are lost.

mod bucket;
#[path = "../held/mod.rs"]
mod held;
mod manifest;
#[path = "../held/pause.rs"]
mod pause;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Context;
use clap::{Args, Parser, Subcommand};
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode};
use palisade_fence::HeldLock;

use self::bucket::Bucket;
use self::held::{Held, LockArguments};
use self::manifest::Manifest;
use self::pause::Pause;

/// Merge segments in an object store as the holder of a lock
#[derive(Debug, Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Write the manifest without a fence, to see what happens then
    #[arg(long, global = true)]
    unconditional: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create an empty bucket
    New { bucket: PathBuf },
    /// Print all lines, each with the token of its writer
    Read { bucket: PathBuf },
    /// Add a segment
    Add(JobArguments),
    /// Replace all segments by one, which also contains the given lines
    Merge(JobArguments),
}

#[derive(Debug, Args)]
struct JobArguments {
    /// Directory of the bucket
    bucket: PathBuf,
    /// Lines to add
    lines: Vec<String>,
    #[command(flatten)]
    lock: LockArguments,
    /// Pause the process with SIGSTOP right before it writes the manifest; in a drill, only the first run is paused
    #[arg(long)]
    stop: bool,
}

/// One run of the job.
struct Job<'a> {
    store: Arc<dyn ObjectStore>,
    manifest: Manifest,
    held: &'a dyn HeldLock,
    pause: Pause,
}

impl Job<'_> {
    async fn run(&self, lines: &[String], merge: bool) -> anyhow::Result<()> {
        // Claim first. Afterwards, no earlier holder can change the manifest.
        let current = self.manifest.claim(self.held).await?;
        let mut segment = String::new();
        if merge {
            segment = self.read_segments(&current).await?;
        }
        for line in lines {
            segment += &format!("{} {line}\n", self.held.token());
        }
        let at = self.upload(&segment).await?;
        let names = if merge { format!("{at}\n") } else { format!("{current}{at}\n") };
        self.manifest.replace(self.held, &names, &self.pause).await?;
        self.delete_unused(&names).await
    }

    /// A newer holder deletes the segments that it has merged. So if one is missing, another claim tells whether this job is stale.
    async fn read_segments(&self, names: &str) -> anyhow::Result<String> {
        let text = read(&*self.store, names).await;
        if text.is_err() {
            self.manifest.claim(self.held).await?;
        }
        text
    }

    /// Uploads a segment under the first unused number, and returns its path. The path contains the token, so a number can only
    /// be in use if an earlier run had the same token.
    async fn upload(&self, segment: &str) -> anyhow::Result<Path> {
        let mut number = 1;
        loop {
            let at = self.manifest.segment(self.held, number);
            match self.store.put_opts(&at, segment.to_owned().into(), PutMode::Create.into()).await {
                Err(Error::AlreadyExists { .. }) => number += 1,
                uploaded => return Ok(uploaded.map(|_| at)?),
            }
        }
    }

    /// Deletes segments that aren't in the manifest: merged ones, and those that paused holders have left.
    ///
    /// Only segments with a lower token than ours are deleted. Their holders can no longer add them to the manifest. A segment
    /// with a higher token belongs to a newer holder, which may be about to add it.
    async fn delete_unused(&self, names: &str) -> anyhow::Result<()> {
        // Paths contain the token with leading zeros, so the segments of lower tokens sort before this path.
        let own = self.manifest.segment(self.held, 0);
        let objects: Vec<_> = self.store.list(Some(&manifest::segments())).try_collect().await?;
        let unused = objects.into_iter().map(|object| object.location);
        for object in
            unused.filter(|object| *object < own && !names.lines().any(|name| name == object.as_ref()))
        {
            self.store.delete(&object).await?;
        }
        Ok(())
    }
}

/// Returns the content of all segments in `names`.
async fn read(store: &dyn ObjectStore, names: &str) -> anyhow::Result<String> {
    let mut text = String::new();
    for name in names.lines() {
        let segment =
            store.get(&Path::from(name)).await.context("could not read a segment of the manifest")?;
        text += std::str::from_utf8(&segment.bytes().await?)?;
    }
    Ok(text)
}

async fn run_job(arguments: &JobArguments, merge: bool, unconditional: bool) -> anyhow::Result<()> {
    let store = Bucket::at(&arguments.bucket)?;
    let held = Held::take(&arguments.lock).await?;
    let manifest = Manifest::open(&store, (!unconditional).then(|| held.scope())).await?;
    let job = Job { store, manifest, held: held.lock(), pause: Pause::new(arguments.stop) };
    job.run(&arguments.lines, merge).await?;
    println!("done, token {}", held.lock().token());
    held.release().await
}

async fn execute(Arguments { command, unconditional }: &Arguments) -> anyhow::Result<()> {
    match command {
        Command::New { bucket } => Manifest::create(&Bucket::at(bucket)?, *unconditional).await,
        Command::Read { bucket } => {
            let store = Bucket::at(bucket)?;
            let names = manifest::read(&store, *unconditional).await?;
            print!("{}", read(&*store, &names).await?);
            Ok(())
        }
        Command::Add(arguments) => run_job(arguments, false, *unconditional).await,
        Command::Merge(arguments) => run_job(arguments, true, *unconditional).await,
    }
}

// Run everything on the main thread. SIGSTOP stops this thread immediately, but another thread could run past the pause.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    held::exit_code(&execute(&Arguments::parse()).await)
}
