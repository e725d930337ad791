//! Runs a cluster with certificates from the operator's own certificate authority (PKI), instead of those derived from the
//! cluster key. Also replaces this authority while the nodes run.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use palisade_client::{Client, ClientConfig, Context};
use palisade_host::tls::{Certificate, ClientTls};
use palisade_host::{Host, host_of};
use palisade_testkit::live::{HttpClient, Live, eventually, hold};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};

use super::peer_port::{connect, identify};

pub(super) const WORKER: &str = "spiffe://example.org/shop/worker";

/// A certificate authority.
pub(super) struct Pki(pub(super) CertifiedIssuer<'static, KeyPair>);

impl Pki {
    pub(super) fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Returns a certificate and its key. The common name is always that of the worker, so the tests fail if a node takes
    /// the principal from the common name instead of the URI.
    pub(super) fn issue(&self, host: &str, uris: &[&str]) -> (String, String) {
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, WORKER);
        params.subject_alt_names.extend(uris.iter().map(|&uri| SanType::URI(uri.try_into().unwrap())));
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.0).unwrap().pem(), key.serialize_pem())
    }

    /// Gives each node a new certificate of this authority, and lets it trust `authorities`.
    pub(super) fn install(&self, live: &Live, authorities: &str) {
        for (at, node) in live.cluster.nodes().iter().enumerate() {
            let uri = format!("spiffe://example.org/palisade/{}", node.name);
            let (certificate, key) = self.issue(host_of(&node.client_address), &[&uri]);
            // A node may read the files between these writes. Until the certificate is written, it doesn't match the new key, so
            // the node keeps using its old files.
            for (file, text) in
                [("tls.key", key.as_str()), ("ca.crt", authorities), ("tls.crt", &certificate)]
            {
                write(&folder(live, at), file, text);
            }
        }
    }

    /// Returns a context with a client certificate from this authority. The context trusts node certificates from `trusted`.
    pub(super) fn context(&self, live: &Live, uris: &[&str], trusted: &Self) -> Context {
        let folder = tempfile::tempdir_in(live.cluster.directory()).unwrap().keep();
        let (certificate, key) = self.issue("client", uris);
        Context {
            endpoints: live.cluster.endpoints(),
            authority: Some(trusted.0.pem()),
            certificate_file: Some(write(&folder, "tls.crt", &certificate)),
            key_file: Some(write(&folder, "tls.key", &key)),
            ..Context::default()
        }
    }
}

pub(super) fn folder(live: &Live, node: usize) -> PathBuf {
    live.cluster.directory().join(format!("tls-{node}"))
}

/// Replaces a file atomically by one that only its owner can read.
pub(super) fn write(folder: &Path, name: &str, text: &str) -> PathBuf {
    fs::create_dir_all(folder).unwrap();
    let mut file = tempfile::NamedTempFile::new_in(folder).unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file.persist(folder.join(name)).unwrap();
    folder.join(name)
}

/// Starts three nodes, and lets the worker acquire `orders/*`.
pub(super) async fn start(pki: &Pki) -> Live {
    let mut live = Live::prepare(3);
    pki.install(&live, &pki.0.pem());
    for node in 0..3 {
        let set = |variable| format!("PALISADE_{variable}={}", folder(&live, node).display());
        let wrapper = vec!["env".to_owned(), set("TLS"), set("PEER_TLS")];
        live.cluster.wrap(node, wrapper);
    }
    live.cluster.start_all().unwrap();
    let root = live.save(&Context { authority: Some(pki.0.pem()), server_name: None, ..live.root_context() });
    let run = |arguments: &[&str]| live.palisade_as(&root).args(arguments).output().unwrap();
    let created = run(&["init"]);
    assert!(created.status.success(), "{created:?}");
    eventually("the cluster is healthy", async || run(&["status"]).status.success().then_some(())).await;
    let added = run(&["access", "add", WORKER, "--certificate", "acquire orders/*"]);
    assert!(added.status.success(), "{added:?}");
    live
}

pub(super) fn can_lock(live: &Live, context: &Context, lock: &str) -> bool {
    let arguments = ["--timeout=5s", "lock", lock, "true"];
    live.palisade_as(&live.save(context)).args(arguments).output().unwrap().status.success()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_is_identified_by_its_only_uri() {
    let pki = Pki::new("company");
    let live = start(&pki).await;
    let worker = pki.context(&live, &[WORKER], &pki);
    eventually("the worker gets its lock", async || can_lock(&live, &worker, "orders/7").then_some(())).await;
    assert!(!can_lock(&live, &worker, "billing/7"));
    let other = "spiffe://example.org/shop/n2";
    for uris in [&[][..], &[other], &[WORKER, other], &["root"]] {
        assert!(!can_lock(&live, &pki.context(&live, uris, &pki), "orders/7"), "{uris:?}");
    }
    assert!(!can_lock(&live, &Pki::new("company").context(&live, &[WORKER], &pki), "orders/7"));

    // The peer port accepts a certificate only if its only URI is that of a member. Ending in a member's name isn't enough.
    let member = "spiffe://example.org/palisade/n2";
    for uris in [&[member][..], &[], &[WORKER], &[other], &[member, other]] {
        let (chain, key) = pki.issue("n2", uris);
        let tls =
            ClientTls::new(&pki.0.pem(), None, Some(&Certificate::from_pem(&chain, &key).unwrap())).unwrap();
        let response = identify(&connect(&live, tls.over(Host::system().net))).await;
        assert_eq!(response.is_ok(), uris == [member], "{uris:?}: {response:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_and_clients_change_the_authority_without_a_restart() {
    let (old, new) = (Pki::new("old"), Pki::new("new"));
    let live = start(&old).await;
    let file = live.save(&old.context(&live, &[WORKER], &old));
    let client = Client::new(ClientConfig::from_context_file(&file).unwrap()).unwrap();
    let session = client.open_session().await.unwrap();
    let guard = hold(&session, "orders/1").await;

    // The nodes change in three steps: they trust both authorities, get certificates from the new one, and then trust only that.
    let both = old.0.pem() + &new.0.pem();
    for (step, (issuer, authorities)) in
        [(&old, &both), (&new, &both), (&new, &new.0.pem())].iter().enumerate()
    {
        issuer.install(&live, authorities);
        let has_loaded = |node| live.cluster.log(node).matches("loaded a changed").count() > step;
        eventually("all nodes have the files", async || (0..3).all(has_loaded).then_some(())).await;
        Context { authority: Some(both.clone()), ..new.context(&live, &[WORKER], &new) }
            .write(&file)
            .unwrap();
    }
    guard.release().await.unwrap();
    assert!(can_lock(&live, &new.context(&live, &[WORKER], &new), "orders/1"));
    assert!(!can_lock(&live, &old.context(&live, &[WORKER], &new), "orders/1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_private_key_among_the_authorities_never_leaves_a_node() {
    let pki = Pki::new("company");
    let live = start(&pki).await;
    pki.install(&live, &(pki.0.key().serialize_pem() + &pki.0.pem()));
    for node in 0..3 {
        // An editor on Windows has saved the files.
        for file in ["tls.crt", "tls.key", "ca.crt"] {
            let text = fs::read_to_string(folder(&live, node).join(file)).unwrap();
            write(&folder(&live, node), file, &format!("\u{feff}{}", text.replace('\n', "\r\n")));
        }
    }
    let has_warned = |node| live.cluster.log(node).contains("has a private key");
    eventually("all nodes warn", async || (0..3).all(has_warned).then_some(())).await;

    let root = Context { authority: Some(pki.0.pem()), server_name: None, ..live.root_context() };
    let added =
        live.palisade_as(&live.save(&root)).args(["access", "add", "w", "acquire *"]).output().unwrap();
    let net = ClientTls::new(&pki.0.pem(), None, None).unwrap().over(Host::system().net);
    let served = HttpClient { net, ..HttpClient::plain(live.address(0)) }
        .get("/.well-known/authority.pem")
        .await
        .unwrap()
        .body;
    for text in [String::from_utf8(added.stdout).unwrap(), served] {
        assert!(text.contains("BEGIN CERTIFICATE") && !text.contains("PRIVATE"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_is_reported_before_it_expires() {
    let pki = Pki::new("company");
    let live = start(&pki).await;
    let root = live.save(&Context { authority: Some(pki.0.pem()), server_name: None, ..live.root_context() });
    let is_reported = || {
        let doctor = live.palisade_as(&root).arg("doctor").output().unwrap();
        String::from_utf8(doctor.stdout).unwrap().contains("[certificate_expires] n2: ")
    };
    assert!(!is_reported());

    let mut params = CertificateParams::new([host_of(&live.cluster.endpoints()[1]).to_owned()]).unwrap();
    params.subject_alt_names.push(SanType::URI("spiffe://example.org/palisade/n2".try_into().unwrap()));
    params.not_after = (SystemTime::now() + Duration::from_secs(3 * 86_400)).into();
    let key = KeyPair::generate().unwrap();
    write(&folder(&live, 1), "tls.key", &key.serialize_pem());
    write(&folder(&live, 1), "tls.crt", &params.signed_by(&key, &pki.0).unwrap().pem());
    let is_logged = || live.cluster.log(1).contains("tls.crt expires at");
    eventually("the log and the doctor report it", async || (is_logged() && is_reported()).then_some(()))
        .await;
    eventually("the status reports it", async || {
        let status = live.palisade_as(&root).arg("status").output().unwrap();
        String::from_utf8(status.stdout).unwrap().contains("n2: a certificate in").then_some(())
    })
    .await;

    pki.install(&live, &pki.0.pem());
    eventually("the problem is gone", async || (!is_reported()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_client_certificate_is_counted_and_logged_once() {
    let pki = Pki::new("company");
    let live = start(&pki).await;
    let context =
        Context { endpoints: vec![live.address(0).to_owned()], ..pki.context(&live, &[WORKER], &pki) };
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.not_after = (SystemTime::now() - Duration::from_secs(60)).into();
    fs::write(context.certificate_file.as_ref().unwrap(), params.signed_by(&key, &pki.0).unwrap().pem())
        .unwrap();
    fs::write(context.key_file.as_ref().unwrap(), key.serialize_pem()).unwrap();
    // Whether the call itself sees the rejection depends on a race.
    for _ in 0..5 {
        let output =
            live.palisade_as(&live.save(&context)).args(["lock", "orders/7", "true"]).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains("as expired"), "{output:?}");
    }
    assert_eq!(live.cluster.log(0).matches("the caller's certificate has expired").count(), 1);
    let tls = ClientTls::new(&pki.0.pem(), None, None).unwrap().for_http1();
    let http = HttpClient { net: tls.over(Host::system().net), ..live.http(0) };
    let page = http.get("/metrics").await.unwrap().body;
    let count = page.lines().find_map(|line| {
        line.strip_prefix("palisade_tls_handshake_failures_total{reason=\"expired_certificate\"} ")
    });
    assert!(count.unwrap().parse::<u64>().unwrap() >= 2, "{page}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_ports_and_authorities_are_named_with_own_certificates() {
    let pki = Pki::new("company");
    let live = start(&pki).await;
    let root = Context { authority: Some(pki.0.pem()), server_name: None, ..live.root_context() };
    let peer_port = Context { endpoints: vec![live.cluster.nodes()[0].peer_address.clone()], ..root.clone() };
    let stranger = Context { authority: Some(Pki::new("stranger").0.pem()), ..root };
    for (context, cause) in
        [(peer_port, "it is a peer port"), (stranger, r#"the CA "company", but only "stranger" is trusted"#)]
    {
        let output = live.palisade_as(&live.save(&context)).arg("status").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_from_common_openssl_recipes_are_explained() {
    let (pki, key) = (Pki::new("company"), KeyPair::generate().unwrap());
    let without_names = CertificateParams::default().signed_by(&key, &pki.0).unwrap().pem();
    for (chain, key, cause) in [
        (pki.0.pem(), pki.0.key().serialize_pem(), "it is a CA certificate"),
        (without_names, key.serialize_pem(), "no subject alternative names"),
    ] {
        let mut live = Live::prepare(1);
        for (file, text) in [("tls.crt", chain), ("tls.key", key), ("ca.crt", pki.0.pem())] {
            write(&folder(&live, 0), file, &text);
        }
        live.cluster.wrap(0, vec!["env".to_owned(), format!("PALISADE_TLS={}", folder(&live, 0).display())]);
        live.cluster.start_all().unwrap();
        let root =
            live.save(&Context { authority: Some(pki.0.pem()), server_name: None, ..live.root_context() });
        let said =
            || String::from_utf8(live.palisade_as(&root).arg("status").output().unwrap().stderr).unwrap();
        eventually(cause, async || said().contains(cause).then_some(())).await;
    }
}
