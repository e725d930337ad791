//! The service of this example with faults that real services have. Tests use them to check that `palisade conform`
//! and `palisade drill` detect such faults.
//!
//! The correct service lets a `SequencerLayer` verify the sequencers. This module verifies them itself, so that each
//! fault can leave out one check.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::routing::{get, post};
use clap::ValueEnum;
use palisade_core::held_lock::HeldLock;
use palisade_core::ids::LockName;
use palisade_core::mode::Mode;
use palisade_core::sequencer::{ClaimError, Sequencer, SequencerClaims};
use palisade_core::sequencer_text::{self, TextError};
use palisade_core::token::Token;
use palisade_fence::adapters::file::FileResource;
use palisade_fence::admit::HighWaterMark;
use palisade_fence::error::FenceError;
use palisade_fence::keys::KeyRefresh;
use palisade_fence::service::SEQUENCER_HEADER;
use palisade_fence::trusted::TrustedToken;
use palisade_fence::verifier::Verifier;
use tonic::Status;

use crate::grpc::{self, Nothing, Order, unary};
use crate::{NOT_A_LINE, Orders, all, blocking, line, not_a_line, respond};

/// Time between the check and the write with [`Fault::ComparesFirst`].
const WRITE_DELAY: Duration = Duration::from_millis(50);

/// The fault of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Fault {
    /// Checks nothing
    Unfenced,
    /// Verifies the signature, but doesn't compare tokens
    AcceptsStale,
    /// Compares tokens, but doesn't verify the signature
    AcceptsUnsigned,
    /// Accepts writes without a sequencer
    AcceptsMissing,
    /// Accepts the sequencer of any lock
    IgnoresLock,
    /// Accepts writes of shared holders
    IgnoresMode,
    /// Doesn't raise the high-water mark when a holder claims
    ClaimsNothing,
    /// Compares the token, and writes a little later, so that a newer holder can write in between
    ComparesFirst,
    /// Writes first, and compares the token afterwards
    WritesFirst,
    /// Loses its high-water marks when it restarts
    ForgetsMarks,
    /// Rejects with status 500 (in gRPC: INTERNAL)
    Answers500,
}

/// Deletes the high-water marks and creates empty ones.
pub(crate) fn forget_marks(data: &Path) -> io::Result<()> {
    let mut marks = data.as_os_str().to_owned();
    marks.push(".marks");
    if !data.try_exists()? {
        return Ok(());
    }
    std::fs::remove_file(&marks)?;
    FileResource::create(data).map(drop).map_err(io::Error::other)
}

/// The state that the request handlers share.
#[derive(Clone)]
struct FaultyService {
    fault: Fault,
    orders: Orders,
    verifier: Arc<Verifier>,
    keys: Arc<KeyRefresh>,
    data: PathBuf,
    lock: LockName,
}

/// Builds the service with a fault.
pub(crate) fn service(
    fault: Fault,
    orders: Orders,
    verifier: Arc<Verifier>,
    keys: Arc<KeyRefresh>,
    data: &Path,
    lock: LockName,
) -> axum::Router {
    let faulty =
        FaultyService { fault, orders: Arc::clone(&orders), verifier, keys, data: data.to_owned(), lock };
    let writes = axum::Router::new()
        .route("/orders", post(append))
        .route("/claim", post(claim))
        .route("/orders.v1.Orders/Append", post(append_in_grpc))
        .route("/orders.v1.Orders/Claim", post(claim_in_grpc))
        .with_state(faulty);
    let list = grpc::list(Arc::clone(&orders));
    axum::Router::new().route("/orders", get(all)).with_state(orders).merge(list).merge(writes)
}

async fn append(State(faulty): State<FaultyService>, headers: HeaderMap, order: String) -> Response {
    match faulty.append(&headers, &order).await {
        Some(written) => faulty.respond(written),
        None => not_a_line(),
    }
}

async fn claim(State(faulty): State<FaultyService>, headers: HeaderMap) -> Response {
    let claimed = faulty.claim(&headers).await;
    faulty.respond(claimed)
}

async fn append_in_grpc(State(faulty): State<FaultyService>, request: Request) -> Response {
    unary(request, async move |request: tonic::Request<Order>| {
        let (metadata, _, Order { line }) = request.into_parts();
        let written = faulty.append(&metadata.into_headers(), &line).await;
        faulty.respond_in_grpc(written.ok_or_else(|| Status::invalid_argument(NOT_A_LINE))?)
    })
    .await
}

async fn claim_in_grpc(State(faulty): State<FaultyService>, request: Request) -> Response {
    unary(request, async move |request: tonic::Request<Nothing>| {
        let claimed = faulty.claim(&request.into_parts().0.into_headers()).await;
        faulty.respond_in_grpc(claimed)
    })
    .await
}

/// Returns the JWT claims of the sequencer without verifying its signature.
fn claims(headers: &HeaderMap) -> Result<SequencerClaims, FenceError> {
    let malformed = |error: TextError| FenceError::Malformed(error.to_string());
    sequencer_text::parse(sequencer_header(headers)?)
        .and_then(|text| text.sequencer_claims())
        .map_err(malformed)
}

/// Returns the sequencer from its header. Fails unless there is exactly one.
fn sequencer_header(headers: &HeaderMap) -> Result<&str, FenceError> {
    let mut texts = headers.get_all(SEQUENCER_HEADER).iter();
    let text = texts.next().ok_or(FenceError::NoSequencer)?;
    if texts.next().is_some() {
        return Err(FenceError::Malformed("the request has more than one".to_owned()));
    }
    text.to_str().map_err(|error| FenceError::Malformed(error.to_string()))
}

impl FaultyService {
    /// Returns `None` if the order isn't a line of text.
    async fn append(&self, headers: &HeaderMap, order: &str) -> Option<Result<(), FenceError>> {
        let token = claims(headers).ok().and_then(|claims| Token::new(claims.token));
        let line = line(order, token)?;
        Some(match self.held(headers) {
            Ok(Some(held)) => self.write(held, line).await,
            Ok(None) => self.write_without_fence(&line),
            Err(error) => Err(error),
        })
    }

    async fn claim(&self, headers: &HeaderMap) -> Result<(), FenceError> {
        match self.held(headers)? {
            Some(held) => self.raise_mark(held).await,
            None => Ok(()),
        }
    }

    /// Returns the token of the request. `None` means that the write isn't checked, because of the fault.
    fn held(&self, headers: &HeaderMap) -> Result<Option<TrustedToken>, FenceError> {
        let is_missing = !headers.contains_key(SEQUENCER_HEADER);
        if self.fault == Fault::Unfenced || (self.fault == Fault::AcceptsMissing && is_missing) {
            return Ok(None);
        }
        let sequencer = if self.fault == Fault::AcceptsUnsigned {
            claims(headers)?
                .try_into()
                .map_err(|error: ClaimError| FenceError::Malformed(error.to_string()))?
        } else {
            self.verified(sequencer_header(headers)?)?
        };
        let lock = if self.fault == Fault::IgnoresLock { self.lock.clone() } else { sequencer.lock };
        if lock != self.lock {
            return Err(FenceError::WrongLock { presented: lock, expected: self.lock.to_string() });
        }
        let mode = if self.fault == Fault::IgnoresMode { Mode::Exclusive } else { sequencer.mode };
        Ok(Some(TrustedToken::new(lock, sequencer.slot, mode, sequencer.token)))
    }

    fn verified(&self, text: &str) -> Result<Sequencer, FenceError> {
        let verified = self.verifier.verify(text);
        if let Err(FenceError::UnknownKey { .. }) = &verified {
            self.keys.request_refresh();
        }
        Ok(verified?.statement().clone())
    }

    async fn raise_mark(&self, held: TrustedToken) -> Result<(), FenceError> {
        if matches!(self.fault, Fault::AcceptsStale | Fault::ClaimsNothing) {
            return Ok(());
        }
        let orders = Arc::clone(&self.orders);
        blocking(move || orders.claim(&held)).await
    }

    async fn write(&self, held: TrustedToken, line: String) -> Result<(), FenceError> {
        if held.mode() == Mode::Shared {
            return Err(FenceError::WrongMode { lock: held.lock().clone(), mode: held.mode() });
        }
        match self.fault {
            Fault::AcceptsStale => self.write_without_fence(&line),
            Fault::ComparesFirst => {
                self.compare(&held)?;
                tokio::time::sleep(WRITE_DELAY).await;
                self.write_without_fence(&line)?;
                // If a newer holder has raised the mark in the meantime, this fails. Ignore that, as such a service would.
                let _ = self.raise_mark(held).await;
                Ok(())
            }
            Fault::WritesFirst => {
                self.write_without_fence(&line)?;
                self.raise_mark(held).await
            }
            _ => {
                let orders = Arc::clone(&self.orders);
                blocking(move || orders.write(&held, |book| book.append(line.as_bytes()))).await
            }
        }
    }

    fn compare(&self, held: &TrustedToken) -> Result<(), FenceError> {
        let (lock, slot, presented) = (held.lock().clone(), held.slot(), held.token());
        match self.orders.high_water_mark(&lock, slot)? {
            Some(HighWaterMark(lowest_accepted)) if lowest_accepted > presented => {
                Err(FenceError::Stale { lock, slot, presented, lowest_accepted })
            }
            Some(_) | None => Ok(()),
        }
    }

    fn write_without_fence(&self, line: &str) -> Result<(), FenceError> {
        let file = OpenOptions::new().create(true).append(true).open(&self.data);
        file.and_then(|mut file| file.write_all(line.as_bytes())).map_err(FenceError::effect)
    }

    fn respond(&self, result: Result<(), FenceError>) -> Response {
        let is_error = result.is_err();
        let mut response = respond(result);
        if is_error && self.fault == Fault::Answers500 {
            *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        }
        response
    }

    fn respond_in_grpc(&self, result: Result<(), FenceError>) -> Result<Nothing, Status> {
        let failed = |status: Status| Status::internal(status.message());
        let result = grpc::done(result);
        if self.fault == Fault::Answers500 { result.map_err(failed) } else { result }
    }
}
