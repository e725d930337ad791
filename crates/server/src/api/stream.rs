//! Opens client streams and watches, which are the gRPC methods that send many messages.

use std::net::IpAddr;
use std::sync::Arc;

use futures_util::StreamExt;
use palisade_proto::convert;
use palisade_proto::v1::{self, request::Op};
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status, Streaming};

use super::Api;
use crate::coordinator::StreamKind;
use crate::coordinator::operation::{Limit, Operation};
use crate::error;
use crate::node_state::Authenticated;
use crate::stream::{EdgeStream, Frames};
use crate::watches::{self, FloorFormat, StreamFormat, WatchFormat};

impl Api {
    pub(super) async fn open_watch(
        &self,
        authenticated: Authenticated,
        request: &v1::WatchRequest,
    ) -> Result<watches::Frames<v1::WatchResponse>, v1::Error> {
        let (filter, from) = convert::watch::watch(request)?;
        self.authorize(&authenticated.caller, WatchFormat::NAME, &WatchFormat::access(&filter)).await?;
        watches::open::<WatchFormat>(&self.watches, &self.state, &self.router, authenticated, filter, from)
    }

    pub(super) async fn open_floor_watch(
        &self,
        authenticated: Authenticated,
        request: &v1::WatchFloorsRequest,
    ) -> Result<watches::Frames<v1::WatchFloorsResponse>, v1::Error> {
        let (filter, from) = convert::floor::watch_floors(request)?;
        self.authorize(&authenticated.caller, FloorFormat::NAME, &FloorFormat::access(&filter)).await?;
        watches::open::<FloorFormat>(&self.watches, &self.state, &self.router, authenticated, filter, from)
    }
}

/// Opens the stream of a client.
pub(super) fn open(
    api: &Api,
    authenticated: Authenticated,
    frames: Streaming<v1::ClientFrame>,
) -> Result<Response<Frames>, Status> {
    if api.router.stream_count() >= api.state.config.api_limits.streams_max {
        return Err(Status::resource_exhausted("this node has reached its limit of client streams"));
    }
    let stream = api.router.open(&api.coordinator, authenticated.caller.clone(), StreamKind::Client);
    let response_dropped = CancellationToken::new();
    let queue = stream.queue.clone();
    tokio::spawn(read(api.clone(), authenticated, stream, frames, response_dropped.clone()));
    Ok(Response::new(Frames { queue, _open: response_dropped.drop_guard() }))
}

/// Reads the frames (batches of requests) of a client until it ends the stream, its credential is revoked, or the transport
/// drops the response stream.
async fn read(
    api: Api,
    authenticated: Authenticated,
    stream: Arc<EdgeStream>,
    mut frames: Streaming<v1::ClientFrame>,
    response_dropped: CancellationToken,
) {
    let client = authenticated.caller.address;
    let mut revoked = std::pin::pin!(api.state.revoked(&authenticated));
    loop {
        let frame = tokio::select! {
            biased;
            error = &mut revoked => Some(Err(error::status(&error))),
            frame = frames.next() => frame,
            () = response_dropped.cancelled() => return,
        };
        let ended = match frame {
            Some(Ok(frame)) => handle(&api, client, &stream, frame).await.err(),
            Some(Err(status)) => Some(status),
            None => Some(Status::ok("")),
        };
        if let Some(status) = ended {
            stream.flush().await;
            stream.queue.end(status);
            return;
        }
    }
}

/// Passes a frame on towards the leader. If the client has exceeded its rate limit, the requests in the frame are refused
/// instead, except for releases.
///
/// `report_rejections` requests have an additional limit. If only that one is exceeded, the other requests still pass.
async fn handle(
    api: &Api,
    client: Option<IpAddr>,
    stream: &Arc<EdgeStream>,
    mut frame: v1::ClientFrame,
) -> Result<(), Status> {
    if let Err(error) = api.admit(client, frame.requests.len()) {
        let releases = frame.requests.iter().filter(|request| is_release(request)).count();
        if releases == 0 || api.admit_releases(client, releases).is_err() {
            return stream.frame_refused(frame, &error).await;
        }
        let requests = frame.requests.extract_if(.., |request| !is_release(request)).collect();
        stream.frame_refused(v1::ClientFrame { requests, ..v1::ClientFrame::default() }, &error).await?;
    }
    let is_report = |request: &v1::Request| matches!(request.op, Some(Op::ReportRejections(_)));
    let reports = frame.requests.iter().filter(|request| is_report(request)).count();
    if reports > 0
        && let Err(error) = api.admit_reports(client, reports)
    {
        let (refused, rest) = frame.requests.into_iter().partition(is_report);
        frame.requests = rest;
        let refused = v1::ClientFrame { requests: refused, ..v1::ClientFrame::default() };
        stream.frame_refused(refused, &error).await?;
    }
    stream.frame(frame).await
}

fn is_release(request: &v1::Request) -> bool {
    request.op.as_ref().is_some_and(|op| Operation::of(op).limit == Limit::Releases)
}
