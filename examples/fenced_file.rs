//! Appends a line to a file that is protected by a lock. If the process was frozen and has lost the lock, the line is
//! rejected.
//!
//! Start `palisade dev` first. Then:
//!
//! ```text
//! cargo run --example fenced_file -- orders.txt new      # the first time: also creates the file for the high-water marks
//! cargo run --example fenced_file -- orders.txt
//! ```

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use palisade_client::{Client, ClientConfig, LockName};
use palisade_fence::adapters::file::FileResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};

async fn append(client: &Client, file: FileResource) -> Result<(), Box<dyn Error>> {
    let lock = LockName::new("orders/shard-7")?;
    let cluster = client.status(false).await?.cluster_id.parse()?;
    let orders = Fence::new(file, Scope::new(cluster, lock.clone()));

    let session = client.open_session().await?; // kept alive in the background
    let held = session.lock(lock).timeout(Duration::from_secs(30)).acquire().await?;
    // The fence can block for 10 s. On the runtime's own threads, that would stop the lease renewals.
    let writing = tokio::task::spawn_blocking(move || {
        let seen = orders.claim_and_read(&held, |file| file.read())?; // from now on, older holders are rejected
        let line = format!("line after {} bytes, token {}\n", seen.len(), held.token());
        orders.write(&held, |file| file.append(line.as_bytes()))?; // fails if a newer holder has claimed or written
        Ok::<_, FenceError>(held)
    });
    writing.await??.release().await?;
    Ok(session.close().await?)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let path = arguments.next().ok_or("usage: fenced_file FILE [new]")?;
    let file = match arguments.next().as_deref() {
        Some("new") => FileResource::create(&path)?,
        Some(_) | None => FileResource::open(&path)?,
    };
    let client = Client::new(ClientConfig::from_env()?)?;
    let outcome = append(&client, file).await;
    client.close().await; // also releases the lock after an error
    outcome?;
    print!("{}", std::fs::read_to_string(Path::new(&path))?);
    Ok(())
}
