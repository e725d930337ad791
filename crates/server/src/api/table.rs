//! Defines the macro that turns each row of [`operations`](super::operations) into the code of an API method.

use palisade_proto::v1::{request::Op, response::Result as ResponseBody};

use crate::limits::principal_shares::Counted;

/// The message of a request that the leader answers. Its row ties it to its response.
pub(super) trait LeaderRequest {
    type Response;

    fn into_op(self) -> Op;

    /// Returns `None` if the result belongs to another operation.
    fn response_of(result: ResponseBody) -> Option<Self::Response>;
}

/// What the client port knows about a call from its path, before it has read the body.
#[derive(Clone, Copy)]
pub(super) struct ApiMethod {
    pub(super) name: &'static str,
    pub(super) counted: Counted,
    pub(super) is_frequent: bool,
}

/// An operation that has the path `/v1/NAME`.
pub(super) struct HttpOperation {
    pub(super) name: &'static str,
    /// The names of its messages.
    pub(super) request: &'static str,
    pub(super) response: &'static str,
    pub(super) allows_get: bool,
    pub(super) needs_credential: bool,
}

/// Generates `NAMES`, `PUBLIC_PATHS`, `http_operations`, `ApiMethod::at`, `Operation::of`, `run`, each `LeaderRequest`, the gRPC
/// service and `call_json` from the table of operations.
///
/// - A row of `leader` is a request that the leader answers. It can be sent on a stream. If the row names a response
///   type, this node can send it with `Api::call`. With `->`, it is also a unary gRPC method and an HTTP method.
/// - A row of `node` is a method that the called node answers.
/// - A row of `public` is like a row of `node`, but its method needs no credential.
/// - `streams` names the methods that send many messages. Their code is in [`stream`](super::stream).
macro_rules! operations {
    (
        leader { $(
            $name:ident: $Op:ident($call:ident, $m:ident: $Request:ident) $(-> $Response:ident)? $(=> $Internal:ident)? {
                access: $access:expr, load: $load:ident, limit: $limit:ident, stalled: $stalled:ident,
                large_read: $large_read:literal, $(frequent: $frequent:literal,)? run: $run:expr $(,)?
            }
        )* }
        node { $(
            $node_name:ident: $Node:ident($api:ident, $caller:ident, $node_m:ident: $NodeRequest:ident)
            -> $NodeResponse:ident {
                access: $node_access:expr, counted: $node_counted:ident, frequent: $node_frequent:literal, run: $node_run:expr $(,)?
            }
        )* }
        public { $(
            $public_name:ident: $Public:ident($public_api:ident, $PublicRequest:ident) -> $PublicResponse:ident {
                run: $public_run:expr $(,)?
            }
        )* }
        streams { $(
            $stream:ident: $Stream:ident { counted: $stream_counted:ident, frequent: $stream_frequent:literal }
        )* }
    ) => {
        /// The names of all operations, for metrics. The last one is a write to Kubernetes' API.
        pub(super) const NAMES: &[&str] =
            &[$(stringify!($name),)* $(stringify!($node_name),)* $(stringify!($public_name),)* $(stringify!($stream),)* "write_lease"];

        /// The paths of the methods that need no credential, in HTTP and in gRPC.
        pub(super) const PUBLIC_PATHS: &[&str] = &[$(
            concat!("/v1/", stringify!($public_name)),
            concat!("/palisade.v1.LockService/", stringify!($Public)),
        )*];

        pub(super) fn http_operations() -> Vec<HttpOperation> {
            let row = |name, request, response, allows_get| HttpOperation { name, request, response, allows_get, needs_credential: true };
            #[allow(unused_variables, reason = "not every row looks at its message")]
            let rows = vec![
                $($(row(stringify!($name), stringify!($Request), stringify!($Response), {
                    Operation::of(&Op::$Op(v1::$Request::default())).access.is_read()
                }),)?)*
                $(row(stringify!($node_name), stringify!($NodeRequest), stringify!($NodeResponse), {
                    let $node_m = v1::$NodeRequest::default();
                    $node_access.is_read()
                }),)*
                $(HttpOperation {
                    needs_credential: false,
                    ..row(stringify!($public_name), stringify!($PublicRequest), stringify!($PublicResponse), true)
                },)*
            ];
            rows
        }

        /// Calls `visit` with the name and the access of each operation that has an HTTP path and needs a credential, and with its
        /// request if the leader answers it.
        #[cfg(test)]
        pub(super) fn visit_rules(mut visit: impl FnMut(&'static str, &Access<'_>, Option<&Op>)) {
            $($(
                let (op, _) = (Op::$Op(v1::$Request::default()), stringify!($Response));
                visit(stringify!($name), &Operation::of(&op).access, Some(&op));
            )?)*
            $(
                #[allow(unused_variables, reason = "not every row looks at its message")]
                let $node_m = v1::$NodeRequest::default();
                visit(stringify!($node_name), &$node_access, None);
            )*
        }

        impl ApiMethod {
            /// Returns the method with this gRPC or HTTP path. Returns `None` for a public method, and for any other route.
            pub(super) fn at(path: &str) -> Option<Self> {
                let (name, counted, is_frequent) = match path {
                    $($(concat!("/v1/", stringify!($name)) | concat!("/palisade.v1.LockService/", stringify!($Op)) => {
                        // Naming the response makes a row fail to compile if it has a method, but lacks `frequent`.
                        let _ = stringify!($Response);
                        (stringify!($name), Limit::$limit.counted(), $frequent)
                    })?)*
                    $(concat!("/v1/", stringify!($node_name)) | concat!("/palisade.v1.LockService/", stringify!($Node)) => {
                        (stringify!($node_name), Counted::$node_counted, $node_frequent)
                    })*
                    $(concat!("/palisade.v1.LockService/", stringify!($Stream)) => {
                        (stringify!($stream), Counted::$stream_counted, $stream_frequent)
                    })*
                    _ => return None,
                };
                Some(Self { name, counted, is_frequent })
            }
        }

        impl<'a> Operation<'a> {
            pub(crate) fn of(op: &'a Op) -> Self {
                #[allow(unused_variables, reason = "not every row looks at its message")]
                match op { $(
                    Op::$Op($m) => Self {
                        name: stringify!($name),
                        access: $access,
                        load: Load::$load,
                        limit: Limit::$limit,
                        stalled: WhileStalled::$stalled,
                        is_large_read: $large_read,
                    },
                )* }
            }
        }

        $(
            $(leader_request!($Op: $Request -> $Response);)?
            $(leader_request!($Op: $Request -> $Internal);)?
        )*

        /// Runs a request at the leader. Returns the proposal for the log if it has one.
        pub(crate) fn run(call: Call<'_>, op: &Op) -> Option<Proposal> {
            #[allow(unused_variables, reason = "not every row looks at its message")]
            match op { $(Op::$Op($m) => { let $call = call; $run })* }
        }

        #[tonic::async_trait]
        impl LockService for Api {
            $($(async fn $name(&self, request: Request<v1::$Request>) -> Result<Response<v1::$Response>, Status> {
                let caller = grpc_caller(&request)?.caller;
                self.call(&caller, request.into_inner()).await.map(Response::new).map_err(|error| error::status(&error))
            })?)*
            $(async fn $node_name(&self, request: Request<v1::$NodeRequest>) -> Result<Response<v1::$NodeResponse>, Status> {
                let ($api, $caller, $node_m) = (self, &grpc_caller(&request)?.caller, request.into_inner());
                $api.authorize($caller, stringify!($node_name), &$node_access).await.map_err(|error| error::status(&error))?;
                $node_run.await.map(Response::new).map_err(|error| error::status(&error))
            })*

            $(async fn $public_name(&self, _: Request<v1::$PublicRequest>) -> Result<Response<v1::$PublicResponse>, Status> {
                let $public_api = self;
                self.state.metrics.request(stringify!($public_name));
                $public_run.await.map(Response::new).map_err(|error| error::status(&error))
            })*

            type StreamStream = crate::stream::Frames;
            type WatchStream = watches::Frames<v1::WatchResponse>;
            type WatchFloorsStream = watches::Frames<v1::WatchFloorsResponse>;

            async fn stream(&self, request: Request<Streaming<v1::ClientFrame>>) -> Result<Response<Self::StreamStream>, Status> {
                stream::open(self, grpc_caller(&request)?, request.into_inner())
            }

            async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
                let frames = self.open_watch(grpc_caller(&request)?, request.get_ref()).await;
                frames.map(Response::new).map_err(|error| error::status(&error))
            }

            async fn watch_floors(
                &self,
                request: Request<v1::WatchFloorsRequest>,
            ) -> Result<Response<Self::WatchFloorsStream>, Status> {
                let frames = self.open_floor_watch(grpc_caller(&request)?, request.get_ref()).await;
                frames.map(Response::new).map_err(|error| error::status(&error))
            }
        }

        /// Runs an operation for an HTTP request, and returns its response as JSON. Returns `None` if no operation has this
        /// name.
        pub(crate) async fn call_json(
            api: &Api,
            extensions: &Extensions,
            name: &str,
            input: Input<'_>,
        ) -> Option<Result<axum::response::Response, v1::Error>> {
            Some(match name {
                $($(stringify!($name) => json::<v1::$Response>(async {
                    let request = input.read::<v1::$Request>()?;
                    #[allow(unused_variables, reason = "not every row looks at its message")]
                    let $m = &request;
                    input.check_method(&$access)?;
                    api.call(&authenticated(extensions)?.caller, request).await
                }).await,)?)*
                $(stringify!($node_name) => json::<v1::$NodeResponse>(async {
                    let $caller = &authenticated(extensions)?.caller;
                    let ($api, $node_m) = (api, input.read::<v1::$NodeRequest>()?);
                    input.check_method(&$node_access)?;
                    $api.authorize($caller, stringify!($node_name), &$node_access).await?;
                    $node_run.await
                }).await,)*
                $(stringify!($public_name) => json::<v1::$PublicResponse>(async {
                    let ($public_api, _) = (api, input.read::<v1::$PublicRequest>()?);
                    api.state.metrics.request(stringify!($public_name));
                    $public_run.await
                }).await,)*
                _ => return None,
            })
        }
    };
}

macro_rules! leader_request {
    ($Op:ident: $Request:ident -> $Response:ident) => {
        impl LeaderRequest for v1::$Request {
            type Response = v1::$Response;

            fn into_op(self) -> Op {
                Op::$Op(self)
            }

            fn response_of(result: ResponseBody) -> Option<Self::Response> {
                if let ResponseBody::$Op(response) = result { Some(response) } else { None }
            }
        }
    };
}

/// Creates a closure that converts the reply of the lock table to the response of an operation:
/// `reply!(pattern => Variant(Response { fields }))`. A reply that doesn't match the pattern, such as a refusal, gets the
/// conversion that all operations share.
macro_rules! reply {
    ($pattern:pat => $Op:ident($Response:ident { $($fields:tt)* })) => {
        |reply| match reply {
            $pattern => Some(ResponseBody::$Op(v1::$Response { $($fields)* })),
            other => convert::session::reply(other),
        }
    };
}

pub(crate) use {leader_request, operations, reply};
