//! A semaphore: at most three tasks work at the same time, across all processes.
//!
//! Start `palisade dev` first. Then:
//!
//! ```text
//! cargo run --example semaphore
//! ```
//!
//! Six tasks share three slots. If you start the example twice, twelve tasks share them.

use std::error::Error;
use std::time::Duration;

use palisade_client::{AcquireError, Client, ClientConfig, LockName, Session};

/// All clients must use the same capacity for a lock.
const SLOTS: u32 = 3;

async fn export(session: &Session, task: u32) -> Result<(), Box<dyn Error>> {
    let lock = LockName::new("exports")?;
    let wait = Duration::from_secs(60);
    match session.lock(lock).capacity(SLOTS).timeout(wait).acquire().await {
        Ok(guard) => {
            println!("task {task} has slot {}, token {}", guard.slot(), guard.token());
            tokio::time::sleep(Duration::from_secs(1)).await; // the work
            guard.release().await?;
        }
        Err(error @ AcquireError::TimedOut { .. }) => println!("task {task}: {error}"),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let client = Client::new(ClientConfig::from_env()?)?;
    let session = client.open_session().await?;
    let (a, b, c, d, e, f) = tokio::join!(
        export(&session, 1),
        export(&session, 2),
        export(&session, 3),
        export(&session, 4),
        export(&session, 5),
        export(&session, 6),
    );
    client.close().await;
    for result in [a, b, c, d, e, f] {
        result?;
    }
    Ok(())
}
