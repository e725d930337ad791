//! Delays the traffic between nodes, as if they were far apart. It uses threads, because tokio's timers have only milliseconds.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

/// Maximum number of reads that are on their way in one direction of a connection.
const ON_THE_WAY_MAX: usize = 4_096;

/// Passes the connections to `address` on to `target`, until this program ends.
pub(super) fn relay(address: &str, target: String, round_trip: Duration) -> io::Result<()> {
    let listener = TcpListener::bind(address)?;
    thread::spawn(move || {
        for caller in listener.incoming().flatten() {
            // If the node doesn't run, the caller's connection closes.
            let _ = connect(caller, &target, round_trip / 2);
        }
    });
    Ok(())
}

fn connect(caller: TcpStream, target: &str, delay: Duration) -> io::Result<()> {
    let node = TcpStream::connect(target)?;
    copy(caller.try_clone()?, node.try_clone()?, delay)?;
    copy(node, caller, delay)
}

fn copy(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, on_the_way) = sync_channel(ON_THE_WAY_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in on_the_way {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}
