//! Tests `palisade bench` on a real cluster. The test checks that the command works, not how fast the cluster is.

use palisade_testkit::live::{Live, eventually};
use serde_json::Value;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_workload_is_measured_and_leaves_no_locks() {
    let live = Live::start_busy(3, &[]).await;
    for workload in ["grant", "contend", "check"] {
        let arguments = ["-o", "json", "bench", workload, "--tasks", "1,5", "--duration", "1s"];
        let output = live.palisade().args(arguments).output().unwrap();
        assert!(output.status.success(), "{workload}: {}", String::from_utf8_lossy(&output.stderr));
        let document: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(document["schema"], "palisade.bench/1");
        for (row, tasks) in [1, 5].into_iter().enumerate() {
            let row = &document["rows"][row];
            // `wrong` counts wrong results, for example two tasks that hold a lock at the same time.
            assert_eq!(
                [&row["tasks"], &row["errors"], &row["wrong"]],
                [tasks, 0, 0],
                "{workload}: {document}"
            );
            assert!(row["per_second"].as_f64().unwrap() > 0.0, "{workload}: {document}");
            assert!(row["p50_ms"].as_f64().unwrap() > 0.0, "{workload}: {document}");
        }
    }
    let free = async || live.status(0).await.filter(|status| status.slots_held == 0).map(|_| ());
    eventually("no lock is left behind", free).await;
}
