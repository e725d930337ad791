//! The client: it starts the background task that owns the connection, and reads the state of the cluster. Higher layers add their
//! own methods to `Client`.

pub(crate) mod connect;
pub(crate) mod nodes;
pub mod watch;

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::LockName;
use palisade_host::{Host, dns};
use palisade_proto::convert::error::{ErrorName, error_of};
use palisade_proto::v1;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

use crate::client::watch::{Filter, From, Watch};
use crate::connection::config::{ClientConfig, ConfigError, Settings};
use crate::connection::connector::{Denials, Node};
use crate::connection::wire::{self, call};
use crate::driver::state_file::StateFile;
use crate::driver::{ClientHandle, Command, Driver, DropQueue, FileSession, SessionHandle};
use crate::error::{CallError, OpenError};

/// Maximum number of commands that wait for the client's background task.
const COMMANDS_MAX: usize = 1_024;
/// Maximum number of sequencers that the background task checks at a time.
const CHECKS_MAX: usize = 4_096;
/// If a node does not respond to a unary call within this time, the client tries the next one.
const UNARY_TIMEOUT: Duration = Duration::from_secs(2);
/// After a unary call was denied (TLS failed, the credential is invalid, or a right is missing), the client waits this long and
/// tries all nodes again. A denial can be temporary, for example if a node doesn't know a new principal yet.
const DENIAL_PAUSE: Duration = Duration::from_millis(250);

/// A client of one cluster. All its sessions share one connection, and each watch has its own. Clones are the same client.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) handle: Arc<ClientHandle>,
}

impl Client {
    /// Creates a client, which connects in the background. It ends after [`Client::close`], or when the last client, session
    /// and guard are dropped.
    ///
    /// # Errors
    ///
    /// If the configuration is invalid, or if this is called outside of a tokio runtime.
    pub fn new(config: ClientConfig) -> Result<Self, ConfigError> {
        Self::start(config, None)
    }

    /// Does the same as [`Client::new`], but with another clock, network and source of random numbers. Simulations use it.
    ///
    /// # Errors
    ///
    /// As [`Client::new`].
    pub fn with_host(config: ClientConfig, host: Host) -> Result<Self, ConfigError> {
        Self::start(config, Some(host))
    }

    fn start(config: ClientConfig, custom_host: Option<Host>) -> Result<Self, ConfigError> {
        let has_watchdog = custom_host.is_none();
        let host = custom_host.unwrap_or_else(Host::system);
        let state_file = config.state_file.as_deref().map(open_state_file).transpose()?;
        let settings = Arc::new(Settings::try_from(config)?);
        let runtime = Handle::try_current().map_err(|_| ConfigError::NoRuntime)?;
        let (commands, incoming) = mpsc::channel(COMMANDS_MAX);
        let dropped = Arc::new(DropQueue::default());
        let driver = Driver::new(settings.clone(), host.clone(), dropped.clone());
        let pauses = driver.pauses.clone();
        runtime.spawn(driver.run(incoming));
        let handle = ClientHandle {
            commands,
            check_room: Arc::new(Semaphore::new(CHECKS_MAX)),
            has_watchdog,
            dropped,
            runtime,
            host,
            settings,
            pauses,
            state_file: state_file.map(Mutex::new),
        };
        Ok(Self { handle: Arc::new(handle) })
    }

    /// Returns the key of a new session: a random secret with which the client proves that the session is its own.
    pub(crate) fn new_key(&self) -> String {
        let mut random = [0; 32];
        self.handle.host.entropy.fill(&mut random);
        base16ct::lower::encode_string(&random)
    }

    pub(crate) async fn open(&self, key: String) -> Result<Arc<SessionHandle>, OpenError> {
        let (reply, response) = oneshot::channel();
        let client = self.handle.clone();
        self.handle.send(Command::Open { client, key, reply }).await.map_err(open_error)?;
        response.await.unwrap_or(Err(OpenError::ClientClosed))
    }

    /// Returns the holders of a lock, its queue and its previous holder. Linearizable.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn get_lock(&self, lock: &LockName) -> Result<v1::Lock, CallError> {
        let response = call!(self, GetLock, v1::GetLockRequest { lock: lock.as_str().to_owned() })?;
        response.lock.ok_or_else(wire::unexpected)
    }

    /// Lists locks with this prefix, starting after the name `after`. A `limit` of 0 means 1,000. Linearizable.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn list_locks(
        &self,
        prefix: &str,
        limit: u32,
        after: &str,
    ) -> Result<v1::ListLocksResponse, CallError> {
        let request = v1::ListLocksRequest {
            prefix: prefix.to_owned(),
            limit,
            after: after.to_owned(),
            busiest: false,
        };
        call!(self, ListLocks, request)
    }

    /// Watches one lock, or all with a prefix. The watch connects when [`Watch::next`] is first called, to any node.
    pub fn watch(&self, filter: Filter, from: From) -> Watch {
        Watch::new(self.handle.clone(), filter, from)
    }

    /// Lists how the last holds of a lock ended, the latest first. `before` is the ID of the last hold of the previous page,
    /// or 0 for the first page. A `limit` of 0 means 100. Linearizable.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn history(
        &self,
        lock: &LockName,
        limit: u32,
        before: u64,
    ) -> Result<v1::GetHistoryResponse, CallError> {
        let request = v1::GetHistoryRequest { lock: lock.as_str().to_owned(), limit, before };
        call!(self, GetHistory, request)
    }

    /// Lists the runs of a job that uses [`Client::once`] or `palisade lock --once`, the latest first. Linearizable.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn list_runs(&self, request: v1::ListRunsRequest) -> Result<v1::ListRunsResponse, CallError> {
        call!(self, ListRuns, request)
    }

    /// Lists those jobs with their last run and their last success, the failed ones first. Linearizable.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn list_jobs(&self, request: v1::ListJobsRequest) -> Result<v1::ListJobsResponse, CallError> {
        call!(self, ListJobs, request)
    }

    /// Lists holders that lost their lock instead of releasing it, the latest first. Linearizable.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn list_incidents(
        &self,
        request: v1::ListIncidentsRequest,
    ) -> Result<v1::ListIncidentsResponse, CallError> {
        call!(self, ListIncidents, request)
    }

    /// Lists live sessions whose client names have this prefix, starting after the session `after`. A `limit` of 0 means
    /// 1,000. Linearizable.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn list_sessions(
        &self,
        client: &str,
        limit: u32,
        after: u64,
    ) -> Result<v1::ListSessionsResponse, CallError> {
        call!(self, ListSessions, v1::ListSessionsRequest { client: client.to_owned(), limit, after })
    }

    /// Returns the state of the cluster from the first node that responds. With `local`, the node returns only its own view,
    /// which needs no quorum.
    ///
    /// # Errors
    ///
    /// `Unavailable` if no endpoint responds in time. `Refused` if TLS fails or the cluster denies the credential.
    pub async fn status(&self, local: bool) -> Result<v1::GetStatusResponse, CallError> {
        let request = |mut node: Node| async move { node.get_status(v1::GetStatusRequest { local }).await };
        self.unary(request).await
    }

    /// Returns the caller's principal, and what it may do with this lock.
    ///
    /// # Errors
    ///
    /// `Unavailable` if no endpoint responds in time. `Refused` if TLS fails or the cluster denies the credential.
    pub async fn me(&self, lock: &LockName) -> Result<v1::MeResponse, CallError> {
        self.unary(|mut node: Node| async move { node.me(v1::MeRequest { lock: lock.to_string() }).await })
            .await
    }

    /// Returns the cluster's public keys as a JWKS document. Resources verify sequencers with them.
    ///
    /// # Errors
    ///
    /// `Unavailable` if no endpoint responds in time. `Refused` if TLS fails or the cluster denies the credential.
    pub async fn keys(&self) -> Result<String, CallError> {
        let request = |mut node: Node| async move { node.get_keys(v1::GetKeysRequest {}).await };
        Ok(self.unary(request).await?.jwks)
    }

    /// Closes every session and ends the client's task. Stop the work first, because this frees all locks. This closes all
    /// clones of the client.
    pub async fn close(self) {
        let (reply, done) = oneshot::channel();
        if self.handle.send(Command::Shutdown { reply }).await.is_ok() {
            // The task drops the sender when it ends.
            let _ = done.await;
        }
    }

    /// Returns why the latest attempt to connect to a node has failed, or `None` if it has succeeded. This can explain why a lease
    /// has ended.
    pub fn connection_error(&self) -> Option<String> {
        self.handle.settings.connector.last_failure(&self.handle.host.net)
    }

    /// Sends a request that needs no session, such as a read or an admin's change, and waits for its response.
    pub(crate) async fn send_request(&self, op: Op) -> Result<ResponseBody, CallError> {
        self.handle.request(None, op).await?.result.map_err(wire::call_error)
    }

    /// Makes a unary call on a connection of its own. It tries the known nodes one after the other until a call succeeds. Each
    /// node is tried once, unless a node has denied the call (see `DENIAL_PAUSE`), or has timed out while its first DNS lookup was
    /// running or its name has other addresses.
    pub(crate) async fn unary<T, F>(&self, request: impl Fn(Node) -> F) -> Result<T, CallError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let settings = &self.handle.settings;
        let deadline = Instant::now() + settings.request_timeout;
        let mut last_error = "no endpoint".to_owned();
        // Set if a node is left over from an earlier incarnation of the cluster. If all nodes fail, the caller gets this error,
        // because it helps more than that of a node that is simply down.
        let mut old_incarnation_error = None;
        let mut denials = Denials::default();
        let net = &self.handle.host.net;
        loop {
            let mut deserves_retry = false;
            for endpoint in &settings.nodes.all() {
                let is_unresolved = !dns::has_addresses(net, endpoint);
                let call = settings.connector.call(net, endpoint, &request);
                let began = Instant::now();
                let status = match timeout_at(deadline.min(began + UNARY_TIMEOUT), call).await {
                    Ok(Ok(response)) => return Ok(response),
                    // The connection's own timeout can be just as long.
                    Ok(Err(status)) if began.elapsed() < UNARY_TIMEOUT => status,
                    Ok(Err(_)) | Err(_) => {
                        deserves_retry |= is_unresolved && dns::trouble(net, endpoint).is_some();
                        deserves_retry |= dns::avoid(net, endpoint);
                        Status::unavailable("no response in time")
                    }
                };
                let no_key = error_of(&status).filter(|error| error.name == ErrorName::NoClusterKey.as_str());
                if let Some(error) = no_key.or_else(|| denials.record_failure(&settings.connector, &status)) {
                    return Err(wire::call_error(error));
                }
                last_error = format!(
                    "{endpoint}: {}",
                    dns::explain(net, endpoint, &palisade_host::mismatch::reason(&status))
                );
                if status.code() == tonic::Code::FailedPrecondition {
                    old_incarnation_error = Some(last_error.clone());
                }
            }
            if !(denials.has_any() || deserves_retry) || Instant::now() + DENIAL_PAUSE >= deadline {
                return Err(CallError::Unavailable { last: old_incarnation_error.unwrap_or(last_error) });
            }
            sleep(DENIAL_PAUSE).await;
        }
    }
}

/// Opens and locks the state file.
fn open_state_file(path: &Path) -> Result<FileSession, ConfigError> {
    let file = StateFile::take(path).map_err(|error| {
        let message = match error.kind() {
            ErrorKind::WouldBlock => "another process uses it".to_owned(),
            _ => error.to_string(),
        };
        ConfigError::StateFile { path: path.to_owned(), message }
    })?;
    Ok(FileSession { file: Arc::new(file), session: None })
}

/// Converts the error of a request that was sent without a session, so `SessionLost` can't occur.
pub(crate) fn open_error(error: CallError) -> OpenError {
    match error {
        CallError::Unavailable { last } => OpenError::Unavailable { last },
        CallError::Refused { name, message } => OpenError::Refused { name, message },
        CallError::SessionLost(_) | CallError::ClientClosed => OpenError::ClientClosed,
    }
}
