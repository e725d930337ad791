//! Acquires a lock through each node. Checks that all nodes show the same token, and that it is the log index of the grant plus
//! the token base.

use palisade_testkit::live::{Live, eventually, hold};

fn number(document: &serde_json::Value, field: &str) -> u64 {
    document[field].as_u64().unwrap_or_else(|| panic!("{field}: {document}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_the_index_of_the_grant_on_every_node() {
    let live = Live::start(3).await;
    let mut last = 0;
    for node in 0..3 {
        let client = live.client_of(node);
        let session = client.open_session().await.unwrap();
        let lock = format!("orders/{node}");
        let guard = hold(&session, &lock).await;
        let token = guard.token().get();
        assert!(token > last, "{token} after {last}");
        last = token;

        let mut who = live.palisade();
        who.args(["who", &lock, "-o", "json", "--endpoints", live.address((node + 1) % 3)]);
        let output = who.output().unwrap();
        let document: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        // All indexes that the program shows include the token base. So they can be compared with tokens.
        let shown = &document["lock"];
        assert_eq!(number(shown, "token"), token);
        assert!(number(shown, "index") >= token && number(shown, "token_base") < token, "{document}");

        // The audit log of each node has the same grant with the same index.
        for replica in 0..3 {
            eventually("the grant is in the audit log", async || {
                let log = live.cluster.log(replica);
                let mut lines =
                    log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
                let found = lines.any(|line| {
                    line["message"] == "granted"
                        && line["index"] == token
                        && line["token"] == token
                        && line["lock"] == *lock
                });
                found.then_some(())
            })
            .await;
        }
        guard.release().await.unwrap();
        client.close().await;
    }
}
