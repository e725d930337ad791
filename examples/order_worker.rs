//! A lock holder that sends orders to the example `fenced_service`.
//!
//! ```text
//! palisade lock orders/shard-7 -- order_worker 127.0.0.1:8080 "an order"        # palisade lock holds the lock
//! order_worker 127.0.0.1:8080 --lock orders/shard-7 < orders                    # the example holds the lock itself
//! ```
//!
//! The worker first sends `POST /claim`. This raises the service's high-water mark, so that it rejects earlier holders.
//! Then the worker sends each order. Like most programs, it doesn't check whether it still holds the lock. Instead, the service
//! checks each request.
//!
//! Exit codes: 0 if all orders were accepted, 4 if the service rejected one as stale, 1 after any other error.

use std::io::BufRead;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use axum::body::Bytes;
use axum::http::Request;
use clap::Parser;
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use palisade_client::{Client, ClientConfig, LockGuard, LockName, Session};
use palisade_fence::service::SEQUENCER_HEADER;

/// The HTTP status for a stale token.
const STALE: u16 = 412;
/// Maximum size of a response body in bytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Timeout for the whole request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Send orders to a service as the holder of a lock
#[derive(Debug, Parser)]
struct Arguments {
    /// Address of the service, host:port
    service: String,
    /// Orders to send [default: one order per line of stdin]
    orders: Vec<String>,
    /// Only claim, don't send orders
    #[arg(long, conflicts_with = "claimed")]
    claim: bool,
    /// Skip the claim, because an earlier call with --claim has made it
    #[arg(long)]
    claimed: bool,
    /// Sequencer of the lock; `palisade lock` sets the variable
    #[arg(long, env = "PALISADE_SEQUENCER", hide_env_values = true, required_unless_present = "lock")]
    sequencer: Option<String>,
    /// Acquire this lock instead of using a sequencer
    #[arg(long, value_parser = LockName::new, conflicts_with = "sequencer")]
    lock: Option<LockName>,
}

/// Acquires the lock with a short lease, so that the next worker can start soon after a crash. It needs no
/// lock-delay, because the service checks tokens.
async fn acquire(lock: LockName) -> anyhow::Result<(Session, LockGuard)> {
    let mut config = ClientConfig::from_env()?;
    config.ttl = Duration::from_secs(2);
    let session = Client::new(config)?.open_session().await?;
    let held = session.lock(lock).lock_delay(Duration::ZERO).with_sequencer().acquire().await?;
    Ok((session, held))
}

struct Worker {
    service: String,
    sequencer: String,
}

impl Worker {
    /// Returns whether the service accepted the request. False means that there is a newer holder.
    async fn send(&self, path: &str, body: &str) -> anyhow::Result<bool> {
        let request = Request::post(path).header(SEQUENCER_HEADER, &self.sequencer).body(body.to_owned())?;
        match tokio::time::timeout(TIMEOUT, exchange(&self.service, request)).await?? {
            (200, _) => Ok(true),
            (STALE, why) => {
                println!("rejected: {why}");
                Ok(false)
            }
            (status, why) => bail!("{path}: {status} {why}"),
        }
    }

    async fn order(&self, order: &str) -> anyhow::Result<bool> {
        let accepted = self.send("/orders", order).await?;
        if accepted {
            println!("written: {order}");
        }
        Ok(accepted)
    }
}

/// Sends a request to `address` (host:port). Returns the status and the body of the response.
async fn exchange(address: &str, mut request: Request<String>) -> anyhow::Result<(u16, String)> {
    request.headers_mut().insert("host", address.parse()?);
    let stream = tokio::net::TcpStream::connect(address).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let connection = tokio::spawn(connection);
    let response = sender.send_request(request.map(|body| Full::new(Bytes::from(body)))).await?;
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
    connection.abort();
    Ok((status, String::from_utf8(body.map_err(anyhow::Error::from_boxed)?.to_bytes().to_vec())?))
}

/// Claims and sends the orders. Returns false as soon as the service rejects a request as stale.
async fn work(arguments: Arguments) -> anyhow::Result<bool> {
    let own_lock = match arguments.lock {
        Some(lock) => Some(acquire(lock).await?),
        None => None,
    };
    let sequencer = match (&own_lock, arguments.sequencer) {
        (Some((_, held)), _) => held.sequencer().await?,
        (None, sequencer) => {
            sequencer.context("no sequencer: start the worker with `palisade lock`, or use --lock")?
        }
    };
    let worker = Worker { service: arguments.service, sequencer };
    if !arguments.claimed {
        if !worker.send("/claim", "").await? {
            return Ok(false);
        }
        println!("claimed");
    }
    for order in &arguments.orders {
        if !worker.order(order).await? {
            return Ok(false);
        }
    }
    if arguments.orders.is_empty() && !arguments.claim {
        for order in std::io::stdin().lock().lines() {
            if !worker.order(&order?).await? {
                return Ok(false);
            }
        }
    }
    if let Some((session, held)) = own_lock {
        held.release().await?;
        session.close().await?;
    }
    Ok(true)
}

#[tokio::main(worker_threads = 2)]
async fn main() -> ExitCode {
    match work(Arguments::parse()).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(4),
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}
