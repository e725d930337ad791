//! Sends one gRPC request and reads its response, which can be one message or a stream. Messages are plain bytes here.

use std::error::Error;

use bytes::{Buf, BufMut, Bytes};
use http::uri::PathAndQuery;
use http::{Extensions, HeaderMap};
use palisade_host::names;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::MetadataMap;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status, Streaming};
use tower::ServiceExt;

use super::body::{Pause, body};
use super::{RESPONSE_BYTES_MAX, Response, Status as ResponseStatus};

pub(super) async fn exchange(
    address: &str,
    path: PathAndQuery,
    headers: HeaderMap,
    message: Vec<u8>,
    mut pause: Option<Pause>,
) -> anyhow::Result<Response> {
    let endpoint = Endpoint::from_shared(format!("http://{}", names::reachable(address).await))?;
    let channel = endpoint.origin(format!("http://{address}").parse()?).connect().await?;
    // tonic sends only whole messages, so this replaces the body that it has built.
    let framed = frame(&message)?;
    let channel = channel
        .map_request(move |request: http::Request<_>| request.map(|_| body(framed.clone(), pause.take())));
    let mut client = Grpc::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    client.ready().await?;
    let metadata = MetadataMap::from_headers(headers);
    let request = Request::from_parts(metadata, Extensions::new(), Bytes::new());
    // On the wire, a unary response is a stream with one message. So this call works for both kinds of methods.
    let collected = match client.server_streaming(request, path, Raw).await {
        Ok(response) => collect(response.into_inner()).await,
        Err(status) => Err(status),
    };
    match collected {
        Ok(bytes) => Ok(Response {
            status: ResponseStatus::Grpc(Code::Ok),
            body: String::from_utf8_lossy(&bytes).into_owned(),
        }),
        // A status with a `source()` is a transport error, so there was no response. A status that the service sent has none.
        Err(status) if status.source().is_some() => Err(status.into()),
        Err(status) => {
            Ok(Response { status: ResponseStatus::Grpc(status.code()), body: status.message().to_owned() })
        }
    }
}

/// Puts the prefix of an uncompressed gRPC message before it.
fn frame(message: &[u8]) -> anyhow::Result<Bytes> {
    Ok([&[0], &u32::try_from(message.len())?.to_be_bytes()[..], message].concat().into())
}

async fn collect(mut messages: Streaming<Bytes>) -> Result<Vec<u8>, Status> {
    let mut collected = Vec::new();
    while let Some(message) = messages.message().await? {
        if collected.len() + message.len() > RESPONSE_BYTES_MAX {
            return Err(Status::out_of_range(format!(
                "the response has more than {RESPONSE_BYTES_MAX} bytes"
            )));
        }
        collected.extend_from_slice(&message);
    }
    Ok(collected)
}

/// A codec that passes the bytes of messages through unchanged, because the `.proto` file of the service is unknown.
#[derive(Clone, Copy, Debug)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put(message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}
