//! Tests the sample programs in `docs/fence/verify`, which verify sequencers (signed JWTs) in other languages. A verifier reads one
//! sequencer per line, and prints its token or a line that starts with `rejected`.
//!
//! `tls/` checks that programs in other languages can connect to a node with TLS.
//!
//! Needs: Python with PyJWT and cryptography (Debian: python3-jwt), Node.js, Java, Go, curl and OpenSSL.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

mod tls;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use palisade_client::{Client, ClientConfig};
use palisade_core::ids::LockName;
use palisade_core::mode::Mode;
use palisade_core::sequencer::FLOOR_TYPE;
use palisade_fence::conformance::SigningCluster;
use palisade_testkit::cluster::ProcessCluster;
use palisade_testkit::live::init;
use tempfile::TempDir;

const LOCK: &str = "orders/shard-7";
const BASE64URL: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// The language, the command and the file of each verifier. `/usr/bin/python3` finds the libraries from Debian packages.
const VERIFIERS: [(&str, &[&str], &str); 4] = [
    ("Python", &["/usr/bin/python3"], "verify.py"),
    ("Node", &["node"], "verify.mjs"),
    ("shell and OpenSSL", &["sh"], "verify.sh"),
    ("Java", &["java", "-XX:TieredStopAtLevel=1"], "Verify.java"),
];

/// The public keys and the ID of a cluster, which a verifier needs.
struct Keys {
    _folder: TempDir,
    /// The file with the public keys, as a JWKS.
    path: PathBuf,
    /// The cluster ID.
    cluster: String,
}

impl Keys {
    fn new(jwks: &str, cluster: String) -> Self {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("keys.json");
        fs::write(&path, jwks).unwrap();
        Self { _folder: folder, path, cluster }
    }

    /// Runs a verifier and returns its output line for each sequencer.
    fn verify(&self, (name, run, file): (&str, &[&str], &str), lock: &str, texts: &[String]) -> Vec<String> {
        let mut child = Command::new(run[0])
            .args(&run[1..])
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/fence/verify").join(file))
            .arg(&self.path)
            .args([&self.cluster, lock])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (mut stdin, input) = (child.stdin.take().unwrap(), texts.join("\n") + "\n");
        let writer = thread::spawn(move || stdin.write_all(input.as_bytes()));
        let output = child.wait_with_output().unwrap();
        writer.join().unwrap().unwrap();
        assert!(output.status.success(), "{name}: {}", output.status);
        let lines: Vec<_> = String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect();
        assert_eq!(lines.len(), texts.len(), "{name}: {lines:?}");
        lines
    }

    fn check_all_rejected(&self, lock: &str, texts: &[String]) {
        for verifier in VERIFIERS {
            for (text, output) in texts.iter().zip(self.verify(verifier, lock, texts)) {
                assert!(output.starts_with("rejected"), "{}: {output} for {text}", verifier.0);
            }
        }
    }
}

/// Returns copies of a text with one character changed, at every seventh position. `PALISADE_FULL_SCALE` changes each position;
/// the verifier for the shell then needs a minute.
///
/// The last character is also replaced by every other base64url character, and removed. Some of its bits are unused, so a
/// lenient decoder would get the same signature from different characters.
fn altered_copies(text: &str) -> Vec<String> {
    let change = |at: usize, byte: u8| {
        let mut bytes = text.as_bytes().to_vec();
        bytes[at] = byte;
        String::from_utf8(bytes).unwrap()
    };
    let step = if std::env::var_os("PALISADE_FULL_SCALE").is_some() { 1 } else { 7 };
    let other = |at: usize| if text.as_bytes()[at] == b'A' { b'B' } else { b'A' };
    let mut texts: Vec<_> = (0..text.len()).step_by(step).map(|at| change(at, other(at))).collect();
    let last = text.len() - 1;
    texts.extend(
        BASE64URL.iter().filter(|byte| **byte != text.as_bytes()[last]).map(|byte| change(last, *byte)),
    );
    texts.push(text[..last].to_owned());
    texts
}

fn start_cluster() -> ProcessCluster {
    ProcessCluster::start(Path::new(env!("CARGO_BIN_EXE_palisade")), 1).unwrap()
}

/// Creates the cluster and acquires the lock. Returns the public keys of the cluster, the sequencer of the grant, and its token.
fn acquire(cluster: &ProcessCluster) -> (Keys, String, u64) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        init(cluster, 0).await;
        let client = Client::new(ClientConfig::from_context(cluster.root_context())).unwrap();
        let work = async {
            let session = client.open_session().await.unwrap();
            let lock = session.lock(LockName::new(LOCK).unwrap()).with_sequencer();
            let held = lock.timeout(Duration::from_secs(30)).acquire().await.unwrap();
            let keys = client.keys().await.unwrap();
            let id = client.status(false).await.unwrap().cluster_id;
            (Keys::new(&keys, id), held.sequencer().await.unwrap(), held.token().get())
        };
        tokio::time::timeout(Duration::from_secs(60), work).await.unwrap()
    })
}

#[test]
fn verifiers_accept_a_sequencer_and_reject_changed_ones() {
    let (keys, sequencer, token) = acquire(&start_cluster());
    for verifier in VERIFIERS {
        let lines = keys.verify(verifier, LOCK, std::slice::from_ref(&sequencer));
        assert_eq!(lines, [token.to_string()], "{}", verifier.0);
    }
    keys.check_all_rejected(LOCK, &altered_copies(&sequencer));
    keys.check_all_rejected("orders/shard-8", std::slice::from_ref(&sequencer));
    let other_cluster = Keys { cluster: "0".repeat(32), ..keys };
    other_cluster.check_all_rejected(LOCK, &[sequencer]);
}

/// The signing key is derived from the cluster key, not stored in the data directory. So a resource can keep its public keys
/// when the cluster is bootstrapped again.
#[test]
fn the_old_keys_verify_sequencers_after_all_data_is_lost() {
    let mut cluster = start_cluster();
    let (old_keys, _, old_token) = acquire(&cluster);
    cluster.wipe(0).unwrap();
    cluster.start_all().unwrap();
    let (_, sequencer, token) = acquire(&cluster);
    assert!(token > old_token);
    assert_eq!(old_keys.verify(VERIFIERS[0], LOCK, &[sequencer]), [token.to_string()]);
}

#[test]
fn verifiers_reject_other_signed_texts() {
    let (cluster, forger) = (SigningCluster::new(1), SigningCluster::new(2));
    let keys = Keys::new(&cluster.verifier().keys().to_jwks(), cluster.id().to_string());
    let statement = cluster.statement(LOCK, 0, Mode::Exclusive, 34);
    let largest = cluster.statement(LOCK, 0, Mode::Exclusive, palisade_core::limits::TOKEN_MAX);
    for (statement, token) in [(&statement, "34"), (&largest, "9007199254740991")] {
        let text = cluster.sign(&cluster.header(), statement);
        for verifier in VERIFIERS {
            assert_eq!(keys.verify(verifier, LOCK, std::slice::from_ref(&text)), [token], "{}", verifier.0);
        }
    }
    let with = |typ: &str, alg: &str| {
        let mut header = cluster.header();
        (header.typ, header.alg) = (typ.to_owned(), alg.to_owned());
        cluster.sign(&header, &statement)
    };
    let genuine = cluster.sign(&cluster.header(), &statement);
    let unsigned = format!("{}.", genuine.rsplit_once('.').unwrap().0);
    // Each text has one mistake: in its type, algorithm, form, signature, slot, mode or cluster.
    let texts = [
        with(FLOOR_TYPE, "EdDSA"),
        with("JWT", "EdDSA"),
        with("palisade-sequencer+jwt", "none"),
        with("palisade-sequencer+jwt", "HS256"),
        unsigned,
        // This header decodes to "x\n34\n". If a verifier quoted it in its error, it would print a line that looks like a token.
        format!("eAozNAo.{}", genuine.split_once('.').unwrap().1),
        genuine.replace('.', ".."),
        format!("{genuine}="),
        format!("{genuine}."),
        forger.sign(&forger.header(), &statement),
        forger.sign(&cluster.header(), &statement),
        cluster.sign(&cluster.header(), &cluster.statement(LOCK, 1, Mode::Exclusive, 34)),
        cluster.sign(&cluster.header(), &cluster.statement(LOCK, 0, Mode::Shared, 34)),
        cluster.sign(&cluster.header(), &forger.statement(LOCK, 0, Mode::Exclusive, 34)),
    ];
    keys.check_all_rejected(LOCK, &texts);
}
