//! Tests the example `compaction`, which stores orders in a bucket of an object store.
//!
//! The orders are in objects called segments, and one more object, the manifest, lists the current segments. `add` uploads a
//! segment. `merge` joins all segments into a new one, lists only that one in the manifest, and deletes the old ones. The fence
//! protects the manifest, unless the example runs with `--unconditional`.

use std::fs;
use std::path::{Path, PathBuf};

use palisade_testkit::live::{Job, Live};
use rustix::process::Signal;

use super::{drill, example, run, text};

const LOCK: &str = "orders/shard-7";

/// A bucket in a temporary folder, the binary of the example, and the flags that `arguments` adds to each command.
struct Bucket {
    program: PathBuf,
    folder: tempfile::TempDir,
    flags: Vec<String>,
}

impl Bucket {
    /// Creates an empty bucket.
    async fn new(live: &Live, flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (program, flags) = (example("compaction"), flags.iter().map(|&flag| flag.to_owned()).collect());
        let bucket = Self { program, folder, flags };
        bucket.run_ok("new", &[]).await;
        // The commands `add` and `merge` acquire the lock.
        let context = live.root_context_file().display().to_string();
        let lock_flags = ["--lock", LOCK, "--ttl", "2", "--context", &context];
        let flags = [&bucket.flags[..], &lock_flags.map(str::to_owned)].concat();
        Self { flags, ..bucket }
    }

    fn path(&self) -> &str {
        self.folder.path().to_str().unwrap()
    }

    fn arguments<'a>(&'a self, subcommand: &'a str, more: &[&'a str]) -> Vec<&'a str> {
        let flags = self.flags.iter().map(String::as_str);
        [subcommand, self.path()].into_iter().chain(more.iter().copied()).chain(flags).collect()
    }

    /// Runs a subcommand of the example, which must succeed.
    async fn run_ok(&self, subcommand: &str, more: &[&str]) {
        let result = run(&self.program, &self.arguments(subcommand, more)).await;
        assert!(result.status.success(), "{subcommand}: {} {}", text(&result.stdout), text(&result.stderr));
    }

    /// Returns all stored orders without their tokens, or `None` if a segment of the manifest is missing.
    async fn read(&self, flags: &[&str]) -> Option<Vec<String>> {
        let result = run(&self.program, &[&["read", self.path()], flags].concat()).await;
        let line = |line: &str| line.split_once(' ').unwrap().1.to_owned();
        result.status.success().then(|| text(&result.stdout).lines().map(line).collect())
    }

    /// Returns the number of objects, without the manifest.
    fn segment_count(&self) -> usize {
        fn count_files(folder: &Path) -> usize {
            let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
            entries.map(|path| if path.is_dir() { count_files(&path) } else { 1 }).sum()
        }
        count_files(&self.folder.path().join("objects")) - 1
    }

    /// Pauses a merge of two segments before it writes the manifest, adds a third segment, and continues the merge.
    ///
    /// Returns the exit code and the output of the merge.
    async fn merge_with_pause(&self) -> (Option<i32>, String) {
        self.run_ok("add", &["first"]).await;
        self.run_ok("add", &["second"]).await;
        let mut job = Job::start(&self.program, &self.arguments("merge", &["--stop"]));
        job.stopped().await;
        assert_eq!(self.segment_count(), 3, "the merged segment must be uploaded");
        self.run_ok("add", &["third"]).await;
        job.signal(Signal::CONT);
        job.end().await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_merge_is_rejected_and_loses_no_orders() {
    let live = Live::start(3).await;
    let bucket = Bucket::new(&live, &[]).await;
    let (code, output) = bucket.merge_with_pause().await;
    assert_eq!(code, Some(4), "{output}");
    assert!(output.starts_with("rejected: "), "{output}");
    let all = ["first", "second", "third"].map(str::to_owned).to_vec();
    assert_eq!(bucket.read(&[]).await.as_ref(), Some(&all));
    // The next merge replaces all segments and deletes the old ones.
    bucket.run_ok("merge", &[]).await;
    assert_eq!(bucket.read(&[]).await, Some(all));
    assert_eq!(bucket.segment_count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_fence_a_paused_merge_loses_all_orders() {
    let live = Live::start(3).await;
    let bucket = Bucket::new(&live, &["--unconditional"]).await;
    let (code, output) = bucket.merge_with_pause().await;
    assert!(output.starts_with("done"), "the write must be accepted: {output}");
    assert_eq!(code, Some(1), "releasing the lost lock must fail");
    assert_eq!(bucket.read(&["--unconditional"]).await, None, "the manifest must list a deleted segment");
}

/// Runs `palisade drill` with a merge in a new bucket. Returns the exit code and the output of the drill.
async fn run_drill(live: &Live, flags: &[&str]) -> (Option<i32>, String) {
    let bucket = Bucket::new(live, flags).await;
    let job = bucket.program.to_str().unwrap();
    let read = format!("{job} read {} {}", bucket.path(), flags.join(" "));
    // The drill runs the merge twice, and pauses the first run. Each run also adds the line "an order", after its own token.
    // After the late write of the first run, the line of the second run must still be there. `$PALISADE_DRILL_SECOND` is the
    // token of the second run.
    let verify = format!("{read} | grep \"^$PALISADE_DRILL_SECOND \"");
    let command = [&[job, "merge", bucket.path(), "--stop", "an order"], flags].concat();
    drill(live, LOCK, &["--verify", &verify], &command).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drill_passes_only_with_the_fence() {
    let live = Live::start(3).await;
    let (code, output) = run_drill(&live, &[]).await;
    assert_eq!(code, Some(0), "{output}");
    assert!(output.starts_with("REJECTED"), "{output}");
    let (code, output) = run_drill(&live, &["--unconditional"]).await;
    assert_eq!(code, Some(1), "{output}");
    assert!(output.starts_with("ACCEPTED"), "{output}");
}

/// Right after this line of output, the merge is in the middle of its requests to the bucket.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drill_passes_if_the_merge_freezes_early() {
    let live = Live::start(1).await;
    let bucket = Bucket::new(&live, &[]).await;
    bucket.run_ok("add", &["first"]).await;
    let command = [bucket.program.to_str().unwrap(), "merge", bucket.path(), "--stop"];
    let (code, output) = drill(&live, LOCK, &["--when", "holding"], &command).await;
    assert_eq!(code, Some(0), "{output}");
    assert_eq!(bucket.read(&[]).await, Some(vec!["first".to_owned()]));
}
