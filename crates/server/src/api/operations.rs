//! The table of all operations of the API. The macro in `table.rs` generates the gRPC methods and the HTTP handlers from it. To
//! add an operation, add its messages and its `rpc` to the protos, and a row here.
//!
//! The table has four sections:
//!
//! - `leader`: the leader handles the request. A follower forwards it.
//! - `node`: the node that the client has called handles the request, and asks the leader only if needed.
//! - `public`: like `node`, but the caller needs no credential.
//! - `streams`: methods that send many messages. Their code is in `stream.rs`.
//!
//! A row in `leader` begins with `method: Variant(call, m: Request) -> Response`. `Variant` is its variant of `Op`, `call` is
//! the `Call` at the leader, and `m` is the request message. A row with `=>` in place of `->` has no gRPC method or HTTP path
//! of its own, and neither has a row without a response type. The fields of a row are:
//!
//! - `access`: the session and the right that the caller needs (`security/access.rs`).
//! - `load`: how early the request is refused when the log is overloaded (`Load` in `coordinator/operation.rs`).
//! - `limit`: the limit of the node that a unary call counts against while it waits for the leader (`Limit`).
//! - `stalled`: whether a leader that can't commit entries accepts the request (`WhileStalled`).
//! - `large_read`: whether the request is a read that can have a large response. A node refuses these while the caller's
//!   principal has too many unread responses.
//! - `frequent`: whether holders or resources call the method all the time, so that it runs on the I/O threads (`entrance.rs`).
//!   Only a row with a method of its own has this field.
//! - `run`: the handler.
//!
//! The rows in `node` and `streams` name their gRPC method after the colon. Their field `counted` is the principal's share that a
//! call counts against (`Counted`). In `leader`, that follows from `limit`.
//!
//! Clients must also know whether a request may be sent twice, so `palisade_proto::SecondCopy` has that property.

use axum::http::Extensions;
use palisade_core::command::Command;
use palisade_core::reply::Reply;
use palisade_core::rights::Verb::{self, Admin, Break, Fence, Observe};
use palisade_proto::convert::{self, access, admin, lock};
use palisade_proto::v1::lock_service_server::LockService;
use palisade_proto::v1::{self, request::Op, response::Result as ResponseBody};
use palisade_raft::Proposal;
use tonic::{Request, Response, Status, Streaming};

use super::authenticate::{authenticated, grpc_caller};
use super::http::json;
use super::input::Input;
use super::table::{ApiMethod, HttpOperation, LeaderRequest, leader_request, operations, reply};
use super::{Api, batch, observe, poll, simple, stream};
use crate::coordinator::Call;
use crate::coordinator::operation::{Limit, Load, Operation, WhileStalled};
use crate::limits::principal_shares::Counted;
use crate::monitoring::metrics::Metrics;
use crate::security::access::Access::{self, Acquire, Anyone, Session, To};
use crate::security::access::Locks::{
    Cluster, Filtered, NewSession, OfSession, One, Parts, Reported, Unsigned,
};
use crate::{error, members, watches};

operations! {
    leader {
        bind: Bind(call, m: BindRequest) {
            access: Anyone, load: Always, limit: Calls, stalled: Accepted, large_read: false,
            run: call.bind(m),
        }
        open_session: OpenSession(call, m: OpenSessionRequest) -> OpenSessionResponse {
            access: To(Verb::Acquire, NewSession), load: NewWork, limit: Calls, stalled: Refused, large_read: false, frequent: true,
            run: call.open_session(m),
        }
        keep_alive: KeepAlive(call, m: KeepAliveRequest) -> KeepAliveResponse {
            access: Session(&m.key), load: Always, limit: Keepalives, stalled: Accepted, large_read: false, frequent: true,
            run: call.keep_alive(m),
        }
        // Clients call `poll` in the section `node`, which sends this request for a renewal, or when the session has news.
        poll_at_leader: Poll(call, m: PollRequest) => PollResponse {
            access: Session(&m.key), load: Always, limit: Keepalives, stalled: Accepted, large_read: false,
            run: call.poll(m),
        }
        close_session: CloseSession(call, m: CloseSessionRequest) -> CloseSessionResponse {
            access: Session(&m.key), load: WorkUnderWay, limit: Releases, stalled: Refused, large_read: false, frequent: true,
            run: call.close_session(m, reply!(Reply::SessionClosed | Reply::Done => CloseSession(CloseSessionResponse {}))),
        }
        unlock: Unlock(call, m: UnlockRequest) -> UnlockResponse {
            access: Anyone, load: WorkUnderWay, limit: Releases, stalled: Refused, large_read: false, frequent: true,
            run: call.retire_key(&m.key, reply!(Reply::SessionClosed => Unlock(UnlockResponse {}))),
        }
        acquire: Acquire(call, m: AcquireRequest) -> Grant {
            access: Acquire(&m.key, Parts(&m.locks)), load: NewWork, limit: Calls, stalled: Refused, large_read: false, frequent: true,
            run: call.acquire(m),
        }
        release: Release(call, m: ReleaseRequest) -> ReleaseResponse {
            access: Session(&m.key), load: WorkUnderWay, limit: Releases, stalled: Refused, large_read: false, frequent: true,
            run: call.session_command(lock::release(call.session, m).map(Command::Release), convert::session::reply),
        }
        cancel: Cancel(call, m: CancelRequest) -> CancelResponse {
            access: Session(&m.key), load: WorkUnderWay, limit: Releases, stalled: Refused, large_read: false, frequent: true,
            run: call.session_command(lock::cancel(call.session, m).map(Command::Cancel), convert::session::reply),
        }
        set_metadata: SetMetadata(call, m: SetMetadataRequest) -> SetMetadataResponse {
            access: Session(&m.key), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.session_command(
                lock::set_metadata(call.session, m).map(Command::SetMetadata),
                reply!(Reply::Written { revision } => SetMetadata(SetMetadataResponse { revision: *revision })),
            ),
        }
        set_checkpoint: SetCheckpoint(call, m: SetCheckpointRequest) -> SetCheckpointResponse {
            access: Session(&m.key), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.session_command(
                lock::set_checkpoint(call.session, m).map(Command::SetCheckpoint),
                reply!(Reply::Written { revision } => SetCheckpoint(SetCheckpointResponse { revision: *revision })),
            ),
        }
        report_progress: ReportProgress(call, m: ReportProgressRequest) -> ReportProgressResponse {
            access: Session(&m.key), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.session_command(
                lock::report_progress(call.session, m).map(Command::ReportProgress), convert::session::reply,
            ),
        }
        get_sequencer: GetSequencer(call, m: GetSequencerRequest) -> GetSequencerResponse {
            access: Session(&m.key), load: Always, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.get_sequencer(m),
        }
        get_lock: GetLock(call, m: GetLockRequest) -> GetLockResponse {
            access: To(Observe, One(&m.lock)), load: Always, limit: Calls, stalled: Refused, large_read: true, frequent: false,
            run: call.get_lock(m),
        }
        list_locks: ListLocks(call, m: ListLocksRequest) -> ListLocksResponse {
            access: To(Observe, Filtered(&m.prefix)), load: Always, limit: Calls, stalled: Refused, large_read: true, frequent: false,
            run: call.list_locks(m),
        }
        list_sessions: ListSessions(call, m: ListSessionsRequest) -> ListSessionsResponse {
            access: To(Observe, Filtered("")), load: Always, limit: Calls, stalled: Refused, large_read: true, frequent: false,
            run: call.list_sessions(m),
        }
        get_history: GetHistory(call, m: GetHistoryRequest) -> GetHistoryResponse {
            access: To(Observe, One(&m.lock)), load: Always, limit: Calls, stalled: Refused, large_read: true, frequent: false,
            run: call.get_history(m),
        }
        list_incidents: ListIncidents(call, m: ListIncidentsRequest) -> ListIncidentsResponse {
            access: To(Observe, Filtered(&m.prefix)), load: Always, limit: Calls, stalled: Refused, large_read: true, frequent: false,
            run: call.list_incidents(m),
        }
        list_runs: ListRuns(call, m: ListRunsRequest) -> ListRunsResponse {
            access: To(Observe, One(&m.lock)), load: Always, limit: Calls, stalled: Refused, large_read: true, frequent: false,
            run: call.list_runs(m),
        }
        list_incident_details: ListIncidentDetails(call, m: ListIncidentDetailsRequest) -> ListIncidentDetailsResponse {
            access: To(Observe, Filtered(&m.prefix)), load: Always, limit: Calls, stalled: Refused, large_read: true, frequent: false,
            run: call.list_incident_details(m),
        }
        list_jobs: ListJobs(call, m: ListJobsRequest) -> ListJobsResponse {
            access: To(Observe, Filtered("")), load: Always, limit: Calls, stalled: Refused, large_read: true, frequent: false,
            run: call.list_jobs(m),
        }
        // Clients call `check` in the section `node`, which sends this request only if it can't answer without the leader.
        check_at_leader: Check(call, m: CheckRequest) => CheckResponse {
            access: To(Observe, Unsigned(&m.items)), load: Always, limit: Calls, stalled: Refused, large_read: false,
            run: call.check(m),
        }
        confirm_floor: ConfirmFloor(call, m: ConfirmFloorRequest) -> ConfirmFloorResponse {
            access: To(Fence, One(&m.lock)), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.command(
                admin::confirm_floor(call.principal(), m).map(Command::ConfirmFloor),
                reply!(Reply::Done => ConfirmFloor(ConfirmFloorResponse {})),
            ),
        }
        report_rejections: ReportRejections(call, m: ReportRejectionsRequest) -> ReportRejectionsResponse {
            access: To(Fence, Reported(m)), load: Always, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.report_rejections(m),
        }
        list_rejections: ListRejections(call, m: ListRejectionsRequest) -> ListRejectionsResponse {
            access: To(Observe, Filtered(&m.prefix)), load: Always, limit: Calls, stalled: Refused, large_read: true, frequent: false,
            run: call.list_rejections(m),
        }
        list_writes: ListWrites(call, m: ListWritesRequest) -> ListWritesResponse {
            access: To(Observe, One(&m.lock)), load: Always, limit: Calls, stalled: Refused, large_read: true, frequent: false,
            run: call.list_writes(m),
        }
        break_lock: BreakLock(call, m: BreakLockRequest) -> BreakLockResponse {
            access: To(Break, One(&m.lock)), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.command(
                admin::break_lock(call.principal(), m).map(Command::BreakLock), convert::session::reply,
            ),
        }
        end_session: EndSession(call, m: EndSessionRequest) -> EndSessionResponse {
            access: To(Break, OfSession(m.session)), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.command(
                admin::end_session(call.principal(), m).map(Command::EndSession), convert::session::reply,
            ),
        }
        remove_nodes: RemoveNodes(call, m: RemoveNodesRequest) -> RemoveNodesResponse {
            access: To(Admin, Cluster), load: Always, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.remove_nodes(m),
        }
        move_leader: MoveLeader(call, m: MoveLeaderRequest) -> MoveLeaderResponse {
            access: To(Admin, Cluster), load: Always, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.move_leader(m),
        }
        set_capacity: SetCapacity(call, m: SetCapacityRequest) -> SetCapacityResponse {
            access: To(Break, One(&m.lock)), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.command(
                admin::set_capacity(m).map(Command::SetCapacity),
                reply!(Reply::Done => SetCapacity(SetCapacityResponse {})),
            ),
        }
        set_delay_rule: SetDelayRule(call, m: SetDelayRuleRequest) -> SetDelayRuleResponse {
            access: To(Admin, Cluster), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.command(
                admin::set_delay_rule(m).map(Command::SetDelayRule),
                reply!(Reply::Done => SetDelayRule(SetDelayRuleResponse {})),
            ),
        }
        set_settings: SetSettings(call, m: SetSettingsRequest) -> SetSettingsResponse {
            access: To(Admin, Cluster), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.set_settings(m, reply!(Reply::Done => SetSettings(SetSettingsResponse {}))),
        }
        get_settings: GetSettings(call, m: GetSettingsRequest) -> GetSettingsResponse {
            access: To(Observe, Filtered("")), load: Always, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.get_settings(),
        }
        backup: Backup(call, m: BackupRequest) -> BackupResponse {
            access: To(Admin, Cluster), load: Always, limit: Calls, stalled: Refused, large_read: true, frequent: false,
            run: call.backup(m),
        }
        restore: Restore(call, m: RestoreRequest) -> RestoreResponse {
            access: To(Admin, Cluster), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.restore(m),
        }
        add_principal: AddPrincipal(call, m: AddPrincipalRequest) -> AddPrincipalResponse {
            access: To(Admin, Cluster), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.add_principal(m),
        }
        renew_principal: RenewPrincipal(call, m: RenewPrincipalRequest) -> RenewPrincipalResponse {
            access: To(Admin, Cluster), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.renew_principal(m),
        }
        change_principal: ChangePrincipal(call, m: ChangePrincipalRequest) -> ChangePrincipalResponse {
            access: To(Admin, Cluster), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.command(access::change(m), reply!(Reply::Done => ChangePrincipal(ChangePrincipalResponse {}))),
        }
        // A principal that overloads the log must not be able to prevent its own revocation.
        revoke_principal: RevokePrincipal(call, m: RevokePrincipalRequest) -> RevokePrincipalResponse {
            access: To(Admin, Cluster), load: Always, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.command(
                access::revoke(m),
                reply!(Reply::SessionsEnded { sessions } => RevokePrincipal(RevokePrincipalResponse { sessions: *sessions })),
            ),
        }
        end_sessions: EndSessions(call, m: EndSessionsRequest) -> EndSessionsResponse {
            access: To(Admin, Cluster), load: WorkUnderWay, limit: Calls, stalled: Refused, large_read: false, frequent: false,
            run: call.command(
                access::end_sessions(m),
                reply!(Reply::SessionsEnded { sessions } => EndSessions(EndSessionsResponse { sessions: *sessions })),
            ),
        }
        list_principals: ListPrincipals(call, m: ListPrincipalsRequest) -> ListPrincipalsResponse {
            access: Access::Status, load: Always, limit: Calls, stalled: Refused, large_read: true, frequent: false,
            run: call.list_principals(m),
        }
    }
    node {
        lock: Lock(api, caller, m: LockRequest) -> LockResponse {
            access: Acquire(&m.key, One(&m.lock)), counted: Call, frequent: true,
            run: simple::lock(api, caller, m),
        }
        renew: Renew(api, caller, m: RenewRequest) -> RenewResponse {
            access: Session(&m.key), counted: Keepalive, frequent: true,
            run: simple::renew(api, caller, m),
        }
        // The leader checks the rights for each request in the batch.
        batch: Batch(api, caller, m: BatchRequest) -> BatchResponse {
            access: Session(&m.key), counted: Release, frequent: true,
            run: batch::batch(api, caller, m),
        }
        poll: Poll(api, caller, m: PollRequest) -> PollResponse {
            access: Session(&m.key), counted: Poll, frequent: true,
            run: poll::poll(api, caller, m),
        }
        // The handler checks the rights for each lock.
        observe_holders: ObserveHolders(api, caller, m: ObserveHoldersRequest) -> ObserveHoldersResponse {
            access: Anyone, counted: Poll, frequent: false,
            run: observe::observe_holders(api, caller, m),
        }
        check: Check(api, caller, m: CheckRequest) -> CheckResponse {
            access: To(Observe, Unsigned(&m.items)), counted: Call, frequent: true,
            run: api.check_sequencers(caller, m),
        }
        check_sequencer: CheckSequencer(api, caller, m: CheckSequencerRequest) -> CheckSequencerResponse {
            access: Anyone, counted: Call, frequent: true,
            run: api.check_one_sequencer(caller, m),
        }
        get_floor: GetFloor(api, _caller, m: GetFloorRequest) -> GetFloorResponse {
            access: To(Fence, One(&m.lock)), counted: Call, frequent: false,
            run: api.signed_floor(&m),
        }
        get_status: GetStatus(api, _caller, m: GetStatusRequest) -> GetStatusResponse {
            access: Access::Status, counted: Call, frequent: false,
            run: api.status(m.local),
        }
        init: Init(api, _caller, m: InitRequest) -> InitResponse {
            access: To(Admin, Cluster), counted: Call, frequent: false,
            run: async { members::init(&api.state, &m, api.readiness()) },
        }
        me: Me(api, caller, m: MeRequest) -> MeResponse {
            access: Access::Status, counted: Call, frequent: false,
            run: async { Ok(api.coordinator.me(caller, &m)) },
        }
    }
    public {
        get_keys: GetKeys(api, GetKeysRequest) -> GetKeysResponse { run: api.keys() }
    }
    streams {
        stream: Stream { counted: Stream, frequent: true }
        watch: Watch { counted: Watch, frequent: false }
        watch_floors: WatchFloors { counted: Watch, frequent: false }
    }
}

impl Default for Metrics {
    /// Creates the metrics of a node, with a series for each operation in the table.
    fn default() -> Self {
        Self::new(NAMES)
    }
}
