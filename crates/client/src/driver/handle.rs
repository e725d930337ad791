//! The handle through which clients, sessions and guards use the background task that owns the connection (`Driver`).
//! "The task" in this file always means that background task.

use std::fmt;
use std::sync::Arc;

use palisade_core::ids::{AcquisitionId, SessionId};
use palisade_host::{Host, Moment};
use palisade_proto::v1;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use super::{Command, SessionShared, TimedCommand};
use crate::connection::config::Settings;
use crate::driver::pause::Pauses;
use crate::driver::state_file::StateFile;
use crate::error::CallError;

/// A check takes one permit per item, up to this number, so that even an oversized one can get its turn.
const CHECK_PERMITS_MAX: usize = 256;

/// The state file of `Client::replace_session`, and the session that this process last opened with it.
#[derive(Debug)]
pub(crate) struct FileSession {
    pub(crate) file: Arc<StateFile>,
    pub(crate) session: Option<Arc<SessionShared>>,
}

/// Something that this process dropped, and that the task has to end on the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dropped {
    /// The future of an acquire request in this session. The task recognizes the request by its closed reply channel.
    Wait(SessionId),
    /// The guard of one part of an acquisition. The number is the index of the part in the grant.
    Guard(AcquisitionId, usize),
    /// The last handle of a session.
    Session(SessionId),
}

/// Dropped things that the task hasn't handled yet. `drop` can't wait for space in the command channel, so this queue
/// has no limit. It stays small, because each wait, guard and session is added at most once.
#[derive(Debug, Default)]
pub(crate) struct DropQueue {
    items: Mutex<Vec<Dropped>>,
    added: Notify,
}

impl DropQueue {
    pub(crate) fn push(&self, dropped: Dropped) {
        self.items.lock().push(dropped);
        self.added.notify_one();
    }

    pub(crate) fn take(&self) -> Vec<Dropped> {
        std::mem::take(&mut *self.items.lock())
    }

    /// Waits until something is added.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }
}

/// The response to a request, which may have been sent several times.
pub(crate) struct TimedResponse {
    /// When the first copy was sent. The cluster may have processed that one, so deadlines count from this time.
    pub(crate) first_sent: Moment,
    pub(crate) result: Result<ResponseBody, v1::Error>,
}

/// Sends commands to the client's task. The task ends once the last handle is dropped.
pub(crate) struct ClientHandle {
    pub(crate) commands: mpsc::Sender<TimedCommand>,
    /// One permit for each sequencer that the task may have queued or in flight. Further checks wait here, where they don't
    /// hold up releases and other commands.
    pub(crate) check_room: Arc<Semaphore>,
    /// False with a custom `Host`, because a real thread would make a simulation nondeterministic.
    pub(crate) has_watchdog: bool,
    pub(crate) dropped: Arc<DropQueue>,
    /// Runs the tasks of this client.
    pub(crate) runtime: Handle,
    pub(crate) host: Host,
    pub(crate) settings: Arc<Settings>,
    pub(crate) pauses: Arc<Pauses>,
    /// `None` if no state file is configured.
    pub(crate) state_file: Option<tokio::sync::Mutex<FileSession>>,
}

impl fmt::Debug for ClientHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientHandle").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl ClientHandle {
    /// Sends a command to the task. Returns `Unavailable` if the queue was full for the whole request timeout. The command was
    /// not sent then.
    pub(crate) async fn send(&self, command: Command) -> Result<(), CallError> {
        self.send_by(self.deadline(), command).await
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.settings.request_timeout
    }

    async fn send_by(&self, deadline: Instant, command: Command) -> Result<(), CallError> {
        let command = match self.commands.try_send(TimedCommand { command, deadline }) {
            Ok(()) => return Ok(()),
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(CallError::ClientClosed),
            Err(mpsc::error::TrySendError::Full(command)) => command,
        };
        match timeout_at(deadline, self.commands.send(command)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(CallError::ClientClosed),
            Err(_) => Err(queue_is_full()),
        }
    }

    async fn reserve_checks(
        &self,
        items: usize,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, CallError> {
        let permits = items.clamp(1, CHECK_PERMITS_MAX) as u32;
        if let Ok(room) = self.check_room.clone().try_acquire_many_owned(permits) {
            return Ok(room);
        }
        let room = timeout_at(deadline, self.check_room.clone().acquire_many_owned(permits)).await;
        room.map_err(|_| queue_is_full())?.map_err(|_| CallError::ClientClosed)
    }

    /// Sends a request that the task can repeat unchanged: a read, an admin's request, or a request about a held lock.
    pub(crate) async fn request(
        &self,
        session: Option<Arc<SessionShared>>,
        message: Op,
    ) -> Result<TimedResponse, CallError> {
        let deadline = self.deadline();
        let room = match &message {
            Op::Check(check) => Some(self.reserve_checks(check.items.len(), deadline).await?),
            _ => None,
        };
        let (reply, response) = oneshot::channel();
        self.send_by(deadline, Command::Call { session, message, room, reply }).await?;
        response.await.unwrap_or(Err(CallError::ClientClosed))
    }

    /// Asks the task to cancel a dropped wait, release a dropped guard, or close a dropped session. This never waits, so `drop`
    /// can call it.
    pub(crate) fn clean_up(&self, dropped: Dropped) {
        self.dropped.push(dropped);
    }
}

fn queue_is_full() -> CallError {
    CallError::Unavailable { last: "too many requests are waiting in this client".to_owned() }
}
