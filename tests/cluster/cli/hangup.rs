//! Tests SIGHUP, which log rotation hooks send to servers, and which a closing terminal sends to its programs.
#![cfg(target_os = "linux")] // Needs `Terminal` and `setsid`.

use std::time::Duration;

use palisade_testkit::live::{Live, eventually, hold};
use rustix::process::Signal;

use super::terminal::Terminal;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_terminal_survives_sighup() {
    let mut live = Live::prepare(1);
    // The tests may run on a terminal, or under `nohup`.
    live.cluster.wrap(0, ["setsid", "env", "--default-signal=HUP"].map(str::to_owned).into());
    let live = live.started().await;
    for count in 1..=2 {
        live.cluster.signal(0, Signal::HUP);
        let is_logged =
            async || (live.cluster.log(0).matches("ignored SIGHUP").count() == count).then_some(());
        eventually("the node logs the signal", is_logged).await;
    }
    let session = live.client(Duration::from_secs(60)).open_session().await.unwrap();
    hold(&session, "orders").await.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_a_terminal_exits_on_sighup() {
    let live = Live::prepare(1);
    let peer = &live.cluster.nodes()[0].peer_address;
    let script = format!(
        "env --default-signal=HUP \"$palisade\" serve --insecure --name n1 --members n1={peer} --peer-listen {peer} \
         --listen {} --data-dir '{}' & read line; kill -HUP $!; wait $!",
        live.address(0),
        live.cluster.data_directory(0).display()
    );
    let mut terminal = Terminal::script(&live, &script);
    terminal.shows("started the node").await;
    terminal.type_text("\n");
    assert_eq!(terminal.code().await, Some(129));
}
