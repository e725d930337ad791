//! Prints all changes of locks with a prefix.
//!
//! Start `palisade dev` first. Then:
//!
//! ```text
//! cargo run --example watch_locks -- orders/
//! ```

use std::error::Error;

use palisade_client::watch::{Filter, From, WatchUpdate};
use palisade_client::{Client, ClientConfig};

async fn watch(client: &Client, prefix: &str) -> Result<(), Box<dyn Error>> {
    let mut watch = client.watch(Filter::Prefix(prefix.to_owned()), From::Snapshot);
    loop {
        match watch.next().await? {
            WatchUpdate::Snapshot { locks, .. } => println!("{} locks are in use", locks.len()),
            WatchUpdate::Entry(entry) => {
                for event in entry.events {
                    println!("{}: {:?} {}, token {}", entry.index, event.kind(), event.lock, event.token);
                }
            }
            WatchUpdate::Progress => {} // nothing else happened up to watch.position()
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let prefix = std::env::args().nth(1).unwrap_or_default();
    let client = Client::new(ClientConfig::from_env()?)?;
    watch(&client, &prefix).await
}
