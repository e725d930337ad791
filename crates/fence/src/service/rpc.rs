//! The RPC mode of [`SequencerLayer`], which asks the cluster about each request's sequencer.
//!
//! It has its own types because it calls the inner service only after the cluster has responded. That requires the service to be
//! `Clone` and `Send`, which offline verification doesn't.

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, mem};

use http::{Request, Response};
use palisade_core::ids::LockName;
use palisade_core::rejections::Reason;
use palisade_core::sequencer::Sequencer;
use palisade_core::sequencer_check::{CheckError, SequencerChecker};
use palisade_core::sequencer_text;
use tower_layer::Layer;
use tower_service::Service;

use super::{Grpc, Http, Protocol, SequencerLayer, sequencer_of};
use crate::error::FenceError;
use crate::stats::{Decision, FenceStats};
use crate::verifier::VerifiedSequencer;

impl SequencerLayer<Http> {
    /// Creates a layer for an HTTP service that admits only current holders of `lock`. `client` is a `palisade_client::Client`.
    pub fn http_rpc<C: SequencerChecker>(client: C, lock: LockName) -> RpcSequencerLayer<C, Http> {
        RpcSequencerLayer::new(client, lock)
    }
}

impl SequencerLayer<Grpc> {
    /// Creates a layer for a gRPC service that admits only current holders of `lock`. `client` is a `palisade_client::Client`.
    pub fn grpc_rpc<C: SequencerChecker>(client: C, lock: LockName) -> RpcSequencerLayer<C, Grpc> {
        RpcSequencerLayer::new(client, lock)
    }
}

/// Verifies sequencers by RPC, and passes a [`VerifiedSequencer`] to the handler.
///
/// The holder can lose its lock right after the check, so the handler must still write through a [`Fence`](crate::fence::Fence).
/// The fence also checks the slot and the mode.
pub struct RpcSequencerLayer<C, P> {
    client: Arc<C>,
    lock: LockName,
    is_also_accepted: Arc<dyn Fn(&LockName) -> bool + Send + Sync>,
    unfenced_reads: bool,
    on_check_error: Arc<dyn Fn(&FenceError) + Send + Sync>,
    stats: Arc<FenceStats>,
    protocol: PhantomData<fn() -> P>,
}

impl<C: SequencerChecker, P> RpcSequencerLayer<C, P> {
    fn new(client: C, lock: LockName) -> Self {
        Self {
            client: Arc::new(client),
            lock,
            is_also_accepted: Arc::new(|_| false),
            unfenced_reads: false,
            on_check_error: Arc::new(|_| ()),
            stats: Arc::default(),
            protocol: PhantomData,
        }
    }

    /// Also admits the holders of each lock for which `is_accepted` returns true, such as one lock per shard. The handler's fence
    /// then decides whether that lock protects the requested data.
    #[must_use]
    pub fn allow_locks(mut self, is_accepted: impl Fn(&LockName) -> bool + Send + Sync + 'static) -> Self {
        self.is_also_accepted = Arc::new(is_accepted);
        self
    }

    /// See [`SequencerLayer::allow_unfenced_reads`].
    #[must_use]
    pub fn allow_unfenced_reads(mut self) -> Self {
        self.unfenced_reads = true;
        self
    }

    /// Calls `report` when the cluster gives no verdict, because the `CANNOT_DECIDE` response omits the reason. The client also
    /// logs it with `tracing`. `report` must not block.
    #[must_use]
    pub fn on_check_error(mut self, report: impl Fn(&FenceError) + Send + Sync + 'static) -> Self {
        self.on_check_error = Arc::new(report);
        self
    }

    /// Counts rejected requests in `stats`. An ended hold counts as `not_holding`, because no high-water mark rejected it.
    #[must_use]
    pub fn with_stats(mut self, stats: Arc<FenceStats>) -> Self {
        self.stats = stats;
        self
    }

    async fn admit<B>(&self, request: &mut Request<B>) -> Result<(), FenceError> {
        let Some(text) = sequencer_of(request, self.unfenced_reads)? else { return Ok(()) };
        // The claims are unverified at this point, so they only select the lock that the cluster has to confirm.
        let claims = claims_of(text);
        let claimed_lock = claims.as_ref().map(|claims| &claims.lock);
        let lock = claimed_lock.filter(|lock| (self.is_also_accepted)(lock)).unwrap_or(&self.lock);
        self.client.confirm_current(lock, text).await?;
        let unreadable = || CheckError::Undecided("this library can't read its claims; upgrade it".into());
        let verified = VerifiedSequencer::confirmed(text.to_owned(), claims.ok_or_else(unreadable)?);
        request.extensions_mut().insert(verified);
        Ok(())
    }

    fn record(&self, error: &FenceError) {
        if matches!(error, FenceError::CheckFailed(_)) {
            (self.on_check_error)(error);
        }
        let reason = if error.is_stale() { Reason::NotHolding } else { error.response().reason };
        self.stats.count(None, None, Decision::Other(reason));
    }
}

fn claims_of(text: &str) -> Option<Sequencer> {
    sequencer_text::parse(text).ok()?.sequencer_claims().ok()?.try_into().ok()
}

impl<C, P> Clone for RpcSequencerLayer<C, P> {
    fn clone(&self) -> Self {
        Self {
            client: Arc::clone(&self.client),
            lock: self.lock.clone(),
            is_also_accepted: Arc::clone(&self.is_also_accepted),
            unfenced_reads: self.unfenced_reads,
            on_check_error: Arc::clone(&self.on_check_error),
            stats: Arc::clone(&self.stats),
            protocol: PhantomData,
        }
    }
}

impl<C, P> fmt::Debug for RpcSequencerLayer<C, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RpcSequencerLayer").field("lock", &self.lock).finish_non_exhaustive()
    }
}

impl<S, C, P> Layer<S> for RpcSequencerLayer<C, P> {
    type Service = RpcSequenced<S, C, P>;

    fn layer(&self, inner: S) -> Self::Service {
        RpcSequenced { inner, layer: Arc::new(self.clone()) }
    }
}

/// A service behind an [`RpcSequencerLayer`].
#[derive(Debug)]
pub struct RpcSequenced<S, C, P> {
    inner: S,
    layer: Arc<RpcSequencerLayer<C, P>>,
}

impl<S: Clone, C, P> Clone for RpcSequenced<S, C, P> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), layer: Arc::clone(&self.layer) }
    }
}

impl<S, C, P, B, A> Service<Request<B>> for RpcSequenced<S, C, P>
where
    S: Service<Request<B>, Response = Response<A>, Future: Send> + Clone + Send + 'static,
    C: SequencerChecker,
    P: Protocol<A> + 'static,
    B: Send + 'static,
{
    type Response = Response<A>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<A>, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        // `poll_ready` reserved capacity in this instance, not in its clones, so the request takes it along.
        let Self { mut inner, layer } = mem::replace(self, self.clone());
        Box::pin(async move {
            if let Err(error) = layer.admit(&mut request).await {
                layer.record(&error);
                return Ok(P::reject(&error));
            }
            inner.call(request).await
        })
    }
}
