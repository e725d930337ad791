//! Says for each operation what happens if its request is sent twice, because the first response was lost.
//!
//! Nodes and clients both repeat requests after a change of the leader, so they share this rule.

use crate::v1::request::Op;

/// What a second copy of a request does if the first one has taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecondCopy {
    /// It has no further effect.
    Harmless,
    /// It counts as a new request, because the client hasn't numbered it.
    RunsAgain,
    /// It undoes what another admin has changed since the first one.
    Overwrites,
}

impl SecondCopy {
    pub fn of(op: &Op) -> Self {
        match op {
            Op::Acquire(request) => Self::of_numbered(request.number),
            Op::SetMetadata(request) => Self::of_numbered(request.revision),
            Op::SetCheckpoint(request) => Self::of_numbered(request.revision),
            Op::ReportProgress(request) => Self::of_numbered(request.report),
            Op::AddPrincipal(request) => Self::of_numbered(request.request_id),
            Op::RenewPrincipal(request) => Self::of_numbered(request.request_id),
            Op::SetCapacity(_)
            | Op::SetDelayRule(_)
            | Op::SetSettings(_)
            | Op::ChangePrincipal(_)
            | Op::RevokePrincipal(_)
            | Op::EndSessions(_) => Self::Overwrites,
            Op::Bind(_)
            | Op::OpenSession(_)
            | Op::KeepAlive(_)
            | Op::Poll(_)
            | Op::CloseSession(_)
            | Op::Unlock(_)
            | Op::Release(_)
            | Op::Cancel(_)
            | Op::GetSequencer(_)
            | Op::GetLock(_)
            | Op::ListLocks(_)
            | Op::ListSessions(_)
            | Op::GetHistory(_)
            | Op::ListIncidents(_)
            | Op::ListRuns(_)
            | Op::ListJobs(_)
            | Op::ListIncidentDetails(_)
            | Op::Check(_)
            | Op::ConfirmFloor(_)
            | Op::ReportRejections(_)
            | Op::ListRejections(_)
            | Op::ListWrites(_)
            | Op::BreakLock(_)
            | Op::EndSession(_)
            | Op::RemoveNodes(_)
            | Op::MoveLeader(_)
            | Op::GetSettings(_)
            | Op::Backup(_)
            | Op::Restore(_)
            | Op::ListPrincipals(_) => Self::Harmless,
        }
    }

    /// The cluster recognizes a copy by the number of the request. 0 stands for no number.
    fn of_numbered(number: u64) -> Self {
        if number == 0 { Self::RunsAgain } else { Self::Harmless }
    }
}
