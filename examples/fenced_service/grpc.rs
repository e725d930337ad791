//! Offers the order service of this example over gRPC as well.
//!
//! ```proto
//! syntax = "proto3";
//! package orders.v1;
//!
//! service Orders {
//!   rpc Append(Order) returns (Done);
//!   rpc Claim(Nothing) returns (Done);
//!   rpc List(Nothing) returns (Book);
//! }
//! message Order { string line = 1; }
//! message Book { repeated string lines = 1; }
//! message Done {}
//! message Nothing {}
//! ```
//!
//! The messages and methods are written by hand, so that the example needs no protobuf compiler. `Done` and `Nothing` are both
//! empty, so the struct `Nothing` stands for both.

use std::future::Future;
use std::pin::Pin;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::post;
use palisade_fence::HeldLock;
use palisade_fence::error::FenceError;
use palisade_fence::service::{Grpc, SequencerLayer, grpc_response};
use palisade_fence::verifier::VerifiedSequencer;
use tonic::Status;
use tonic::server::UnaryService;
use tonic_prost::ProstCodec;

use crate::{LINE_BYTES_MAX, NOT_A_LINE, Orders, blocking, line};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Order {
    #[prost(string, tag = "1")]
    pub(crate) line: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Book {
    #[prost(string, repeated, tag = "1")]
    lines: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Nothing {}

/// Builds the gRPC service. `Append` and `Claim` need a sequencer, `List` doesn't.
pub(crate) fn service(orders: Orders, layer: SequencerLayer<Grpc>) -> axum::Router {
    writes(Orders::clone(&orders)).layer(layer).merge(list(orders))
}

/// Builds the methods that need a layer in front of them.
pub(crate) fn writes(orders: Orders) -> axum::Router {
    axum::Router::new()
        .route("/orders.v1.Orders/Append", post(append))
        .route("/orders.v1.Orders/Claim", post(claim))
        .with_state(orders)
}

/// Builds the method `List`. It isn't behind the layer, because it needs no sequencer.
pub(crate) fn list(orders: Orders) -> axum::Router {
    axum::Router::new().route("/orders.v1.Orders/List", post(all)).with_state(orders)
}

async fn append(State(orders): State<Orders>, request: Request) -> Response {
    unary(request, async move |request: tonic::Request<Order>| {
        let held = held(&request)?;
        let line = line(&request.get_ref().line, Some(held.token()));
        let line = line.ok_or_else(|| Status::invalid_argument(NOT_A_LINE))?;
        done(blocking(move || orders.write(&held, |book| book.append(line.as_bytes()))).await)
    })
    .await
}

async fn claim(State(orders): State<Orders>, request: Request) -> Response {
    unary(request, async move |request: tonic::Request<Nothing>| {
        let held = held(&request)?;
        done(blocking(move || orders.claim(&held)).await)
    })
    .await
}

async fn all(State(orders): State<Orders>, request: Request) -> Response {
    unary(request, async move |_: tonic::Request<Nothing>| {
        let text = move || String::from_utf8(orders.adapter().read()?).map_err(FenceError::effect);
        let book = blocking(text).await.map_err(|error| status(&error))?;
        Ok(Book { lines: book.lines().map(str::to_owned).collect() })
    })
    .await
}

/// Returns the sequencer that the layer has verified.
fn held<M>(request: &tonic::Request<M>) -> Result<VerifiedSequencer, Status> {
    let held = request.extensions().get::<VerifiedSequencer>().cloned();
    held.ok_or_else(|| status(&FenceError::NoSequencer))
}

pub(crate) fn done(result: Result<(), FenceError>) -> Result<Nothing, Status> {
    result.map(|()| Nothing {}).map_err(|error| status(&error))
}

/// Converts an error of the fence to a status. For a stale token, the metadata contains it and the lowest accepted token.
fn status(error: &FenceError) -> Status {
    let response = grpc_response::<Body>(error);
    Status::from_header_map(response.headers())
        .unwrap_or_else(|| Status::internal("the request was rejected"))
}

type ResponseFuture<M> = Pin<Box<dyn Future<Output = Result<tonic::Response<M>, Status>> + Send>>;

/// Adapts a closure to tonic's `UnaryService`. Each request gets its own `Method`, and the call takes the closure out of it.
struct Method<F>(Option<F>);

impl<F, M, A, R> UnaryService<M> for Method<F>
where
    F: FnOnce(tonic::Request<M>) -> R,
    R: Future<Output = Result<A, Status>> + Send + 'static,
{
    type Response = A;
    type Future = ResponseFuture<A>;

    fn call(&mut self, request: tonic::Request<M>) -> ResponseFuture<A> {
        let response = self.0.take().map(|method| method(request));
        Box::pin(async move {
            let response = response.ok_or_else(|| Status::internal("called twice"))?;
            response.await.map(tonic::Response::new)
        })
    }
}

/// Decodes a gRPC request, calls the method and encodes its response.
pub(crate) async fn unary<F, M, A, R>(request: Request, method: F) -> Response
where
    F: FnOnce(tonic::Request<M>) -> R,
    M: prost::Message + Default + Send + 'static,
    A: prost::Message + Send + 'static,
    R: Future<Output = Result<A, Status>> + Send + 'static,
{
    let mut grpc =
        tonic::server::Grpc::new(ProstCodec::<A, M>::default()).max_decoding_message_size(LINE_BYTES_MAX);
    grpc.unary(Method(Some(method)), request).await.map(Body::new)
}
