//! Runs the conformance tests of the adapter for object stores against the S3 server that `run` starts.

#[path = "../stores/object/subject.rs"]
mod subject;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::ReqwestConnector;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStoreExt};
use palisade_fence::adapters::object::WithContentMd5;
use palisade_fence::conformance;
use palisade_fence::fence::Scope;

use self::subject::{FencedLines, new_subject};

const RUNS: u64 = 20;
/// With 50 writers of one object, some requests take longer than the 30 s that the client waits for SeaweedFS.
const WRITERS: u64 = 8;

const SERVER: &str = "127.0.0.1:8333";

// crates/fence/src/adapters/object.md shows this.
fn client(builder: AmazonS3Builder) -> object_store::Result<AmazonS3> {
    builder.with_http_connector(WithContentMd5(ReqwestConnector::default())).build()
}

fn bucket_at(address: &str) -> AmazonS3Builder {
    // Each call has its own runtime, and a connection can't outlive that.
    let options = ClientOptions::new().with_allow_http(true).with_pool_max_idle_per_host(0);
    AmazonS3Builder::new()
        .with_endpoint(format!("http://{address}"))
        .with_bucket_name("fenced")
        .with_access_key_id("test")
        .with_secret_access_key("test")
        .with_client_options(options)
}

/// Returns a fenced object in a new folder of the bucket.
fn new_object(scope: Scope) -> FencedLines {
    static FOLDERS: AtomicUsize = AtomicUsize::new(0);
    let folder = FOLDERS.fetch_add(1, Ordering::Relaxed).to_string();
    new_subject(Arc::new(PrefixStore::new(client(bucket_at(SERVER)).unwrap(), folder)), scope)
}

/// Passes on only the head of one request, as if its writer had died.
fn cut_request(listener: &TcpListener) {
    let (writer, mut server) = (listener.accept().unwrap().0, TcpStream::connect(SERVER).unwrap());
    for line in BufReader::new(&writer).lines().map(Result::unwrap).take_while(|line| !line.is_empty()) {
        write!(server, "{line}\r\n").unwrap();
    }
    server.write_all(b"\r\n").unwrap();
    server.shutdown(Shutdown::Write).unwrap();
    server.read_to_end(&mut Vec::new()).unwrap();
    (&writer).write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n").unwrap();
}

#[tokio::test]
async fn writer_that_dies_in_its_request_leaves_the_object_whole() {
    let (bucket, path) = (client(bucket_at(SERVER)).unwrap(), "cut".into());
    bucket.put(&path, "whole".into()).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let dying = client(bucket_at(&listener.local_addr().unwrap().to_string())).unwrap();
    let relay = std::thread::spawn(move || cut_request(&listener));
    dying.put(&path, "newer".into()).await.unwrap_err();
    relay.join().unwrap();
    assert_eq!(bucket.get(&path).await.unwrap().bytes().await.unwrap(), "whole");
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
