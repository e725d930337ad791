//! The gRPC service of the fake node. It passes streams and watches to the test.

use std::pin::Pin;

use palisade_proto::v1;
use palisade_proto::v1::lock_service_server::LockService;
use palisade_proto::v1::watch_response::Event;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::fake::Stream;

/// The node's end of a watch. Dropping it ends the watch.
pub(crate) struct Watcher {
    pub(crate) request: v1::WatchRequest,
    messages: mpsc::Sender<Result<v1::WatchResponse, Status>>,
}

impl Watcher {
    pub(crate) async fn send(&self, event: Event) {
        self.messages
            .send(Ok(v1::WatchResponse { event: Some(event) }))
            .await
            .expect("the client still has the watch");
    }
}

pub(crate) struct Service {
    pub(crate) streams: mpsc::Sender<Stream>,
    pub(crate) watchers: mpsc::Sender<Watcher>,
}

type Messages<T> = Pin<Box<dyn tokio_stream::Stream<Item = Result<T, Status>> + Send>>;

/// Implements the service. The listed unary methods all fail, because these tests expect requests on the stream.
macro_rules! service {
    ($($method:ident($request:ident) -> $response:ident,)*) => {
        #[tonic::async_trait]
        impl LockService for Service {
            type StreamStream = Messages<v1::ServerFrame>;
            type WatchStream = Messages<v1::WatchResponse>;
            type WatchFloorsStream = Messages<v1::WatchFloorsResponse>;

            async fn stream(
                &self,
                request: Request<Streaming<v1::ClientFrame>>,
            ) -> Result<Response<Self::StreamStream>, Status> {
                let (outbound, frames) = mpsc::channel(64);
                let stream = Stream::new(request.into_inner(), outbound);
                self.streams.send(stream).await.map_err(|_| Status::unavailable("the test has ended"))?;
                Ok(Response::new(Box::pin(ReceiverStream::new(frames))))
            }

            async fn watch(
                &self,
                request: Request<v1::WatchRequest>,
            ) -> Result<Response<Self::WatchStream>, Status> {
                let (messages, sent) = mpsc::channel(16);
                let watcher = Watcher { request: request.into_inner(), messages };
                self.watchers.send(watcher).await.map_err(|_| Status::unavailable("the test has ended"))?;
                Ok(Response::new(Box::pin(ReceiverStream::new(sent))))
            }

            async fn watch_floors(
                &self,
                _: Request<v1::WatchFloorsRequest>,
            ) -> Result<Response<Self::WatchFloorsStream>, Status> {
                Err(Status::unimplemented("no test watches floors"))
            }

            $(async fn $method(&self, _: Request<v1::$request>) -> Result<Response<v1::$response>, Status> {
                Err(Status::unimplemented("the fake node serves no unary calls"))
            })*
        }
    };
}

service! {
    lock(LockRequest) -> LockResponse,
    renew(RenewRequest) -> RenewResponse,
    unlock(UnlockRequest) -> UnlockResponse,
    batch(BatchRequest) -> BatchResponse,
    poll(PollRequest) -> PollResponse,
    observe_holders(ObserveHoldersRequest) -> ObserveHoldersResponse,
    check_sequencer(CheckSequencerRequest) -> CheckSequencerResponse,
    list_incident_details(ListIncidentDetailsRequest) -> ListIncidentDetailsResponse,
    list_jobs(ListJobsRequest) -> ListJobsResponse,
    list_runs(ListRunsRequest) -> ListRunsResponse,
    open_session(OpenSessionRequest) -> OpenSessionResponse,
    keep_alive(KeepAliveRequest) -> KeepAliveResponse,
    close_session(CloseSessionRequest) -> CloseSessionResponse,
    list_sessions(ListSessionsRequest) -> ListSessionsResponse,
    acquire(AcquireRequest) -> Grant,
    release(ReleaseRequest) -> ReleaseResponse,
    cancel(CancelRequest) -> CancelResponse,
    set_metadata(SetMetadataRequest) -> SetMetadataResponse,
    set_checkpoint(SetCheckpointRequest) -> SetCheckpointResponse,
    report_progress(ReportProgressRequest) -> ReportProgressResponse,
    get_sequencer(GetSequencerRequest) -> GetSequencerResponse,
    get_lock(GetLockRequest) -> GetLockResponse,
    list_locks(ListLocksRequest) -> ListLocksResponse,
    get_history(GetHistoryRequest) -> GetHistoryResponse,
    list_incidents(ListIncidentsRequest) -> ListIncidentsResponse,
    check(CheckRequest) -> CheckResponse,
    get_floor(GetFloorRequest) -> GetFloorResponse,
    get_keys(GetKeysRequest) -> GetKeysResponse,
    init(InitRequest) -> InitResponse,
    get_status(GetStatusRequest) -> GetStatusResponse,
    confirm_floor(ConfirmFloorRequest) -> ConfirmFloorResponse,
    report_rejections(ReportRejectionsRequest) -> ReportRejectionsResponse,
    list_rejections(ListRejectionsRequest) -> ListRejectionsResponse,
    list_writes(ListWritesRequest) -> ListWritesResponse,
    me(MeRequest) -> MeResponse,
    break_lock(BreakLockRequest) -> BreakLockResponse,
    end_session(EndSessionRequest) -> EndSessionResponse,
    set_capacity(SetCapacityRequest) -> SetCapacityResponse,
    remove_nodes(RemoveNodesRequest) -> RemoveNodesResponse,
    move_leader(MoveLeaderRequest) -> MoveLeaderResponse,
    set_delay_rule(SetDelayRuleRequest) -> SetDelayRuleResponse,
    set_settings(SetSettingsRequest) -> SetSettingsResponse,
    get_settings(GetSettingsRequest) -> GetSettingsResponse,
    backup(BackupRequest) -> BackupResponse,
    restore(RestoreRequest) -> RestoreResponse,
    add_principal(AddPrincipalRequest) -> AddPrincipalResponse,
    renew_principal(RenewPrincipalRequest) -> RenewPrincipalResponse,
    change_principal(ChangePrincipalRequest) -> ChangePrincipalResponse,
    revoke_principal(RevokePrincipalRequest) -> RevokePrincipalResponse,
    list_principals(ListPrincipalsRequest) -> ListPrincipalsResponse,
    end_sessions(EndSessionsRequest) -> EndSessionsResponse,
}
