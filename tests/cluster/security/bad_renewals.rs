//! Gives running nodes certificates and keys that would stop the cluster at its next restart, or lock its clients out.

use std::fs;
use std::time::{Duration, SystemTime};

use palisade_client::Context;
use palisade_host::SystemEntropy;
use palisade_testkit::live::{Live, eventually};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair, SanType};

use super::own_pki::{Pki, WORKER, can_lock, folder, start, write};

const N2: &str = "spiffe://example.org/palisade/n2";

/// Gives n2 a certificate that is valid, apart from what `change` does.
fn renew(live: &Live, pki: &Pki, change: impl FnOnce(&mut CertificateParams)) {
    let host = palisade_host::host_of(live.address(1)).to_owned();
    let mut params = CertificateParams::new([host]).unwrap();
    params.subject_alt_names.push(SanType::URI(N2.try_into().unwrap()));
    change(&mut params);
    let key = KeyPair::generate().unwrap();
    write(&folder(live, 1), "tls.key", &key.serialize_pem());
    write(&folder(live, 1), "tls.crt", &params.signed_by(&key, &pki.0).unwrap().pem());
}

/// Returns what a command prints, on both streams.
fn run(live: &Live, context: &Context, arguments: &str) -> String {
    let output = live.palisade_as(&live.save(context)).args(arguments.split(' ')).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Waits until the doctor's output has a text. A status needs new connections to all nodes.
async fn wait_for_doctor(live: &Live, pki: &Pki, text: &str) {
    let root = Context { authority: Some(pki.0.pem()), server_name: None, ..live.root_context() };
    let reports =
        || run(live, &root, "doctor").split_whitespace().collect::<Vec<_>>().join(" ").contains(text);
    eventually(text, async || (reports() && run(live, &root, "status").starts_with("Healthy")).then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_keeps_its_certificate_if_peers_would_reject_the_new_one() {
    let pki = Pki::new("company");
    let live = start(&pki).await;
    renew(&live, &pki, |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]);
    wait_for_doctor(&live, &pki, "client authentication").await;
    renew(&live, &Pki::new("stranger"), |_| {});
    wait_for_doctor(&live, &pki, "no authority in ca.crt has issued it").await;
    renew(&live, &pki, |params| params.not_after = (SystemTime::now() - Duration::from_secs(60)).into());
    wait_for_doctor(&live, &pki, "it has expired").await;
    renew(&live, &pki, |params| {
        params.subject_alt_names[1] = SanType::URI("spiffe://other.org/n2".try_into().unwrap())
    });
    wait_for_doctor(&live, &pki, "its URI doesn't begin with spiffe://example.org/palisade/").await;
    renew(&live, &pki, |params| {
        params.subject_alt_names[0] = SanType::DnsName("other.org".try_into().unwrap())
    });
    wait_for_doctor(&live, &pki, "certificate not valid for name").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_doctor_names_the_wrong_authority_that_has_cut_a_node_off() {
    let pki = Pki::new("company");
    let live = start(&pki).await;
    let root = Context { authority: Some(pki.0.pem()), server_name: None, ..live.root_context() };
    // The first node that responds must be one of the others.
    run(&live, &root, "admin move-leader n1");
    write(&folder(&live, 1), "ca.crt", &Pki::new("stranger").0.pem());
    eventually("the doctor blames the certificate", async || {
        let report = run(&live, &root, "doctor");
        (report.contains("[voter_unreachable] n2") && report.contains("[invalid_certificate] n2"))
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_node_refuses_the_key_from_before_a_rotation() {
    let live = Live::start(1).await;
    let (old, mut new) = (live.cluster.key(), live.cluster.key());
    (0..3).for_each(|_| new.rotate(&SystemEntropy));
    new.replace(&live.cluster.key_file()).unwrap();
    eventually("the node has the key", async || {
        live.cluster.log(0).contains("loaded a changed").then_some(())
    })
    .await;
    let root = live.root_context();
    old.replace(&live.cluster.key_file()).unwrap();
    eventually("the doctor reports it", async || {
        run(&live, &root, "doctor").contains("[invalid_key]").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_certificate_blocks_neither_a_new_key_nor_the_removal_of_an_authority() {
    let (pki, stolen) = (Pki::new("company"), Pki::new("stolen"));
    let live = start(&pki).await;
    let thief =
        Context { endpoints: vec![live.address(1).to_owned()], ..stolen.context(&live, &[WORKER], &pki) };
    write(&folder(&live, 1), "ca.crt", &(pki.0.pem() + &stolen.0.pem()));
    eventually("the node trusts both", async || can_lock(&live, &thief, "orders/1").then_some(())).await;

    renew(&live, &Pki::new("stranger"), |_| {});
    wait_for_doctor(&live, &pki, "[invalid_certificate] n2").await;
    write(&folder(&live, 1), "ca.crt", &pki.0.pem());
    let mut key = live.cluster.key();
    key.rotate(&SystemEntropy);
    key.replace(&live.cluster.key_file()).unwrap();
    eventually("the node has the key", async || {
        live.cluster.log(1).contains(&key.key_ids().join(",")).then_some(())
    })
    .await;
    assert!(run(&live, &thief, "--timeout=3s status --local").contains("palisade: "));
    assert!(can_lock(&live, &pki.context(&live, &[WORKER], &pki), "orders/3"));

    fs::write(live.cluster.key_file(), "{").unwrap();
    let worker = pki.context(&live, &[WORKER], &pki);
    eventually("the doctor reports the key", async || {
        run(&live, &worker, "doctor").contains("[invalid_key]").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_with_the_key_from_before_a_rotation_names_who_is_locked_out() {
    let mut live = Live::start(1).await;
    let stored = live.cluster.key();
    let rotate = format!("key rotate --force {}", live.cluster.key_file().display());
    for _ in 0..2 {
        assert!(run(&live, &live.root_context(), &rotate).contains("also replace the copy"));
    }
    let ids = live.cluster.key().key_ids().join(",");
    eventually("the node has the key", async || live.cluster.log(0).contains(&ids).then_some(())).await;
    let add = live.palisade().args(["access", "add", "worker", "acquire *"]).output().unwrap();
    assert!(add.status.success(), "{add:?}");
    run(&live, &live.root_context(), "backup backup.jsonl");

    live.cluster.wipe(0).unwrap();
    stored.replace(&live.cluster.key_file()).unwrap();
    live.cluster.start_node(0).unwrap();
    live.init().await;
    let root = live.root_context();
    let restored = run(&live, &root, "restore backup.jsonl");
    assert!(
        restored.contains("worker is locked out") && !restored.contains("has access again"),
        "{restored}"
    );
    assert!(run(&live, &root, "doctor").contains("[invalid_access_tokens]"));
    let status = format!("key status {}", live.cluster.key_file().display());
    assert!(run(&live, &root, &status).contains("palisade access renew worker"));
    run(&live, &root, "access renew worker");
    assert!(!run(&live, &root, "doctor").contains("[invalid_access_tokens]"));
}
