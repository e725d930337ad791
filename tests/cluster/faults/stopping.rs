//! Stops nodes that have so many connections that they would close them gradually.

use futures_util::future::join_all;
use palisade_host::{BoxedIo, Host};
use palisade_testkit::live::{Live, WAIT_TIMEOUT, eventually, soon};
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const HEADERS: u8 = 1;
const GOAWAY: u8 = 7;

/// Returns the type of the next HTTP/2 frame, or `None` at the end of the connection.
async fn next_frame(connection: &mut BoxedIo) -> Option<u8> {
    let mut head = [0; 9];
    connection.read_exact(&mut head).await.ok()?;
    let mut body = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
    connection.read_exact(&mut body).await.ok().map(|_| head[3])
}

/// Reads up to a frame of this type, and returns whether there was one.
async fn receives(connection: &mut BoxedIo, wanted: u8) -> bool {
    while let Some(frame) = next_frame(connection).await {
        if frame == wanted {
            return true;
        }
    }
    false
}

/// Opens an HTTP/2 connection, and makes one request on it.
async fn connect(address: &str) -> BoxedIo {
    let mut connection = Host::system().net.connect(address).await.unwrap();
    let fields = b"\x82\x86\x04\x06/v1/me\x01\x09localhost";
    let start = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let head = [0, 0, fields.len() as u8, HEADERS, 5, 0, 0, 0, 1];
    connection.write_all(&[&start[..], &head, fields].concat()).await.unwrap();
    assert!(receives(&mut connection, HEADERS).await);
    connection
}

/// Opens many connections. The test needs its own cores, or the node closes the first ones as idle before the last ones are open.
async fn crowd(live: &Live, node: usize, count: usize) -> Vec<BoxedIo> {
    palisade_host::raise_open_files_max().unwrap();
    let mut connections = Vec::new();
    while connections.len() < count {
        connections.extend(join_all((0..50).map(|_| connect(live.address(node)))).await);
    }
    connections
}

fn has_drained(live: &Live, node: usize) -> bool {
    live.cluster.log(node).contains("closing the client connections gradually")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_announces_the_end_of_each_connection() {
    let mut live = Live::start_busy_insecure(3).await;
    let leader = live.leader().await;
    let mut connections = crowd(&live, leader, 600).await;
    live.cluster.signal(leader, Signal::TERM);
    let announced =
        soon("all connections end", join_all(connections.iter_mut().map(|each| receives(each, GOAWAY))))
            .await;
    assert_eq!(announced.iter().filter(|has_goaway| !**has_goaway).count(), 0);
    assert_eq!(eventually("the node exits", async || live.cluster.ended(leader)).await, Some(0));
    assert!(has_drained(&live, leader));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_does_not_drain() {
    let mut live = Live::start_busy_insecure(1).await;
    let _connections = crowd(&live, 0, 600).await;
    assert_eq!(live.cluster.terminate(0, WAIT_TIMEOUT), Some(0));
    assert!(!has_drained(&live, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_ends_when_the_other_nodes_are_gone() {
    let mut live = Live::start_busy_insecure(3).await;
    let (leader, [stopping, other]) = (live.leader().await, live.followers().await);
    let _connections = crowd(&live, stopping, 3_500).await;
    live.cluster.signal(stopping, Signal::TERM);
    [leader, other].into_iter().for_each(|node| live.cluster.kill(node));
    eventually("the node exits", async || live.cluster.ended(stopping)).await;
    assert!(live.cluster.log(stopping).contains("no other node serves"), "{}", live.cluster.log(stopping));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_node_does_not_wait_for_a_successor() {
    let mut live = Live::start(3).await;
    let (leader, followers) = (live.leader().await, live.followers().await);
    followers.into_iter().for_each(|node| live.cluster.kill(node));
    assert_eq!(live.cluster.terminate(leader, WAIT_TIMEOUT), Some(0));
    assert!(!live.cluster.log(leader).contains("could not transfer"), "{}", live.cluster.log(leader));
}
