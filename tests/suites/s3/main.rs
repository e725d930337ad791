//! Runs the conformance tests of the adapter for object stores against the S3 server that `run` starts.

#[path = "../stores/object/subject.rs"]
mod subject;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use object_store::ClientOptions;
use object_store::aws::AmazonS3Builder;
use object_store::prefix::PrefixStore;
use palisade_fence::conformance;
use palisade_fence::fence::Scope;

use self::subject::{FencedLines, new_subject};

const RUNS: u64 = 20;
/// With 50 writers of one object, some requests take longer than the 30 s that the client waits for SeaweedFS.
const WRITERS: u64 = 8;

/// Returns a fenced object in a new folder of the bucket.
fn new_object(scope: Scope) -> FencedLines {
    static FOLDERS: AtomicUsize = AtomicUsize::new(0);
    // Each call has its own runtime, and a connection can't outlive that.
    let options = ClientOptions::new().with_allow_http(true).with_pool_max_idle_per_host(0);
    let bucket = AmazonS3Builder::new()
        .with_endpoint("http://127.0.0.1:8333")
        .with_bucket_name("fenced")
        .with_access_key_id("test")
        .with_secret_access_key("test")
        .with_client_options(options);
    let folder = FOLDERS.fetch_add(1, Ordering::Relaxed).to_string();
    new_subject(Arc::new(PrefixStore::new(bucket.build().unwrap(), folder)), scope)
}

#[test]
fn s3_passes_all_scenarios() {
    conformance::check_with(new_object, WRITERS);
}

#[test]
fn s3_passes_random_runs() {
    let (fenced, unfenced) = conformance::runs::check(new_object, RUNS);
    println!("{fenced:?}\nwithout a fence: {unfenced:?}");
}
