//! Chooses the node for a long-lived stream, such as a watch. Any node can serve such a stream. If the current node fails, the
//! stream moves to the next one, and pauses whenever all nodes have failed.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tonic::{Response, Status};

use crate::connection::connector::{Denials, Node};
use crate::connection::wire::call_error;
use crate::driver::ClientHandle;
use crate::error::CallError;

/// After all nodes have failed n times each, the pause is this time multiplied by 2^n: 100 ms, 200 ms, and so on.
const PAUSE_BASE: Duration = Duration::from_millis(50);
/// Longest pause after all nodes have failed.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The known nodes, and the one that a stream currently uses.
pub(crate) struct Nodes {
    pub(crate) handle: Arc<ClientHandle>,
    /// The address of the current node.
    current: String,
    /// The number of failed attempts since the last `record_success`.
    failures: usize,
    /// Tracks for how long nodes have denied the stream because of TLS, the credential or a missing right.
    denials: Denials,
}

impl Nodes {
    pub(crate) fn new(handle: Arc<ClientHandle>) -> Self {
        // Start at a random node. Otherwise the first endpoint would serve the streams of all clients.
        let random = usize::try_from(handle.host.entropy.number() % (1 << 16)).unwrap_or(0);
        let mut candidates = handle.settings.nodes.candidates(0);
        let current = candidates.swap_remove(random % candidates.len());
        Self { handle, current, failures: 0, denials: Denials::default() }
    }

    /// The address of the current node.
    pub(crate) fn endpoint(&self) -> &str {
        &self.current
    }

    /// Makes a call on a new connection to the current node.
    pub(crate) async fn call<T, F>(&self, request: impl FnOnce(Node) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.handle.settings.connector.call(&self.handle.host.net, self.endpoint(), request).await
    }

    /// Records why the current node failed. Returns an error for the caller if nodes keep denying the stream, and every node
    /// was tried since the first denial. A single denial isn't enough, because one node can be misconfigured.
    pub(crate) fn record_failure(&mut self, status: &Status) -> Option<CallError> {
        self.denials.record_failure(&self.handle.settings.connector, status).map(call_error)
    }

    /// Records that the stream works. This resets the pauses and forgets earlier denials.
    pub(crate) fn record_success(&mut self) {
        self.failures = 0;
        self.denials.record_success();
    }

    /// Fails if the index of a log position belongs to an earlier incarnation, that is, to the cluster before its latest
    /// bootstrap. The index includes the token base, so an old index is below the newest token base that the client has seen.
    ///
    /// Checking only when a stream opens isn't enough, because the client can learn of the new incarnation later, on another
    /// connection.
    pub(crate) fn check_incarnation(&self, index: u64) -> Result<(), Status> {
        self.handle.settings.nodes.check_incarnation(index)
    }

    /// Selects the next node.
    pub(crate) fn move_on(&mut self) {
        palisade_host::dns::avoid(&self.handle.host.net, &self.current);
        self.current = self.handle.settings.nodes.after(&self.current, self.failures);
    }

    /// Returns whether the client knows more than one node.
    pub(crate) fn has_others(&self) -> bool {
        self.handle.settings.nodes.all().len() > 1
    }

    /// Counts a failed attempt. Sleeps after each full pass over all nodes, and longer with each pass.
    pub(crate) async fn pause_after_failure(&mut self) {
        let count = self.handle.settings.nodes.all().len();
        self.failures += 1;
        if self.failures.is_multiple_of(count) {
            let pause = PAUSE_BASE.saturating_mul(1 << (self.failures / count).min(8));
            sleep(pause.min(PAUSE_MAX)).await;
        }
    }
}
