//! Leader election: one of several processes works, and the others wait. Observers see the address of the leader.
//!
//! Start `palisade dev` first. Then run this in three terminals:
//!
//! ```text
//! cargo run --example elect -- 10.0.0.1:80
//! cargo run --example elect -- 10.0.0.2:80
//! cargo run --example elect
//! ```
//!
//! The first process works, the second one waits, and the third one watches. Stop the first one with Ctrl-C: it resigns, and the
//! second one starts immediately. If you kill it with `kill -9` instead, the second one starts after the lease and the lock-delay.
//!
//! A process that loses its session exits with an error. The example `scheduler` opens a new session instead.

use std::error::Error;
use std::time::Duration;

use palisade_client::{Client, ClientConfig, Election, Leadership, LockName};

async fn work(leadership: &Leadership) {
    let mut stop = std::pin::pin!(leadership.suspended());
    for step in 1.. {
        tokio::select! {
            state = &mut stop => return println!("stopped: {state:?}"),
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
        }
        if leadership.check().is_err() {
            return; // the leadership is lost; the resource rejects later writes by their token
        }
        println!("step {step}, token {}", leadership.token());
    }
}

async fn lead(client: &Client, election: &Election, address: &str) -> Result<(), Box<dyn Error>> {
    let session = client.open_session().await?;
    loop {
        let leadership = election.campaign(&session, address).await?;
        tokio::select! {
            () = work(&leadership) => {}
            ended = tokio::signal::ctrl_c() => {
                ended?;
                leadership.resign().await?; // the work has stopped
                return Ok(session.close().await?);
            }
        }
    }
}

async fn watch(election: &Election) -> Result<(), Box<dyn Error>> {
    let mut observer = election.observe();
    loop {
        match observer.next().await? {
            Some(leader) => {
                println!("{} is the leader, token {}", leader.value, leader.token);
            }
            None => println!("there is no leader"),
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::new(ClientConfig::from_env()?)?;
    let election = client.election(LockName::new("orders/leader")?);
    let outcome = match std::env::args().nth(1) {
        Some(address) => lead(&client, &election, &address).await,
        None => watch(&election).await,
    };
    client.close().await;
    outcome
}
