//! Reads the body of a request within limits of time and memory, and checks each gRPC message before it is decoded.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::extract::Request;
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::exchange::{Charge, Exchange};
use super::items::{self, Shape};
use crate::api::RELEASES_BYTES_MAX;
use crate::config::ApiLimits;
use crate::limits::principal_shares::Counted;

/// A body, or a message of a stream, must arrive within this time after its start.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// gRPC writes one flag and a length of 4 bytes before each message.
const PREFIX_BYTES: usize = 5;

/// Returns the request with a body that fails if it exceeds a limit.
pub(super) fn limit(request: Request, exchange: &Arc<Exchange>, limits: &ApiLimits) -> Request {
    let path = request.uri().path();
    let is_grpc = path.starts_with("/palisade.") || path.starts_with("/grpc.");
    let is_stream = exchange.counted == Counted::Stream || path.starts_with("/grpc.reflection.");
    let mut limits = *limits;
    if path == "/v1/batch" {
        limits.body_bytes_max = limits.body_bytes_max.saturating_add(RELEASES_BYTES_MAX);
    }
    request.map(|body| {
        let reader = Reader {
            chunks: body.into_data_stream(),
            exchange: exchange.clone(),
            limits,
            deadline: (!is_stream).then(|| Instant::now() + BODY_TIMEOUT),
            unread: Bytes::new(),
        };
        let messages = futures_util::stream::try_unfold(reader, move |mut reader| async move {
            reader.exchange.count_stranger();
            let next = if is_grpc { reader.message().await? } else { reader.document().await? };
            Ok::<_, Status>(next.map(|bytes| (bytes, reader)))
        });
        Body::from_stream(messages)
    })
}

struct Reader {
    chunks: BodyDataStream,
    exchange: Arc<Exchange>,
    limits: ApiLimits,
    /// The time by which the body must end. `None` for a stream, which may be silent between two messages.
    deadline: Option<Instant>,
    /// Bytes that were received, but not returned yet.
    unread: Bytes,
}

impl Reader {
    /// Returns the next gRPC message with its prefix, or `None` at the end of the body.
    async fn message(&mut self) -> Result<Option<Bytes>, Status> {
        while self.unread.is_empty() {
            let Some(chunk) = self.chunk(self.deadline).await? else { return Ok(None) };
            self.unread = chunk;
        }
        let incomplete = || Status::invalid_argument("the request ends within a message");
        let deadline = self.deadline.unwrap_or_else(|| Instant::now() + BODY_TIMEOUT);
        self.fill(PREFIX_BYTES, deadline).await?;
        let [_, length @ ..] = *self.unread.first_chunk::<PREFIX_BYTES>().ok_or_else(incomplete)?;
        let (length, max) = (u32::from_be_bytes(length) as usize, self.limits.message_bytes_max);
        if length > max {
            return Err(Status::out_of_range(format!(
                "a message must have at most {max} bytes, but has {length}"
            )));
        }
        let end = PREFIX_BYTES + length;
        self.fill(end, deadline).await?;
        let shape = if self.exchange.counted == Counted::Stream { Shape::Frame } else { Shape::Operation };
        items::check(self.unread.get(PREFIX_BYTES..end).ok_or_else(incomplete)?, shape)?;
        Ok(Some(self.unread.split_to(end)))
    }

    /// Returns a whole JSON body, or enough of it to show that it is too large.
    async fn document(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(deadline) = self.deadline.take() else { return Ok(None) };
        self.fill(self.limits.body_bytes_max.saturating_add(1), deadline).await?;
        Ok(Some(std::mem::take(&mut self.unread)))
    }

    /// Reads until `unread` has at least `length` bytes, or the body ends.
    async fn fill(&mut self, length: usize, deadline: Instant) -> Result<(), Status> {
        if self.unread.len() >= length {
            return Ok(());
        }
        let mut buffer = BytesMut::from(&std::mem::take(&mut self.unread)[..]);
        while buffer.len() < length {
            // The incomplete message counts against the memory limits while this waits for more bytes.
            let _charge: Charge = self.exchange.charge(buffer.capacity());
            let Some(chunk) = self.chunk(Some(deadline)).await? else { break };
            buffer.extend_from_slice(&chunk);
        }
        self.unread = buffer.freeze();
        Ok(())
    }

    /// Returns the next bytes from the connection, or `None` at the end of the body. Fails at the deadline.
    async fn chunk(&mut self, deadline: Option<Instant>) -> Result<Option<Bytes>, Status> {
        self.exchange.keep_reading();
        let late = |_| Status::deadline_exceeded("the request was not complete after 10 s; send it again");
        let chunk = match deadline {
            Some(deadline) => timeout_at(deadline, self.chunks.next()).await.map_err(late)?,
            None => self.chunks.next().await,
        };
        chunk.transpose().map_err(|error| Status::from_error(error.into_inner()))
    }
}
