//! Gets the sequencers that `palisade conform` sends to the service under test.
//!
//! `Holders` gets real ones. It releases and acquires the lock again and again, so each grant stands for a new holder and makes
//! the earlier ones stale. `Forger` turns a real sequencer into forgeries that the service must reject.

use std::time::Duration;

use anyhow::Context;
use ed25519_dalek::{Signer, SigningKey};
use palisade_client::{AcquireBuilder, AcquireError, Client, LockGuard, Session};
use palisade_core::ids::{ClusterId, LockName};
use palisade_core::sequencer::{SequencerClaims, SequencerHeader, issuer};
use palisade_core::sequencer_text::{attach, parse, unsigned};
use palisade_fence::keys::key_id;
use palisade_host::SharedEntropy;

use crate::exit::Exit;
use crate::exit::failure::Failure;

/// The token and sequencer of a grant. They remain usable for tests after the lock has been released.
#[derive(Clone, Debug)]
pub(super) struct Holder {
    pub(super) token: u64,
    pub(super) sequencer: String,
}

/// Acquires the lock again for each holder.
pub(super) struct Holders {
    session: Session,
    /// Waits for the lock while `session` still holds it. The two then change places.
    waiter: Session,
    run_id: u64,
    lock: LockName,
    held: Option<LockGuard>,
    /// Longest wait for the lock.
    timeout: Duration,
}

impl Holders {
    pub(super) async fn new(client: &Client, lock: LockName, timeout: Duration) -> Result<Self, Failure> {
        let (session, waiter) = (client.open_session().await?, client.open_session().await?);
        Ok(Self { run_id: session.id().0, session, waiter, lock, held: None, timeout })
    }

    /// Returns a number that is unique for this run of the command.
    pub(super) fn run_id(&self) -> u64 {
        self.run_id
    }

    /// Releases the lock and acquires it again, for the next holder.
    pub(super) async fn next(&mut self) -> Result<Holder, Failure> {
        self.acquire_next(self.session.lock(self.lock.clone())).await
    }

    /// Releases the lock and acquires it again in shared mode.
    pub(super) async fn next_shared(&mut self) -> Result<Holder, Failure> {
        self.acquire_next(self.session.lock(self.lock.clone()).shared()).await
    }

    /// Releases the lock after `delay`, to a next holder that is already waiting. One log entry then ends one hold and begins
    /// the other, which leaves the shortest possible time between them.
    pub(super) async fn hand_over(&mut self, delay: Duration) -> Result<Holder, Failure> {
        let acquiring = acquire(self.waiter.lock(self.lock.clone()), delay + self.timeout);
        let releasing = async {
            tokio::time::sleep(delay).await;
            self.release().await
        };
        let ((guard, holder), ()) = tokio::try_join!(acquiring, releasing)?;
        std::mem::swap(&mut self.session, &mut self.waiter);
        self.held = Some(guard);
        Ok(holder)
    }

    async fn release(&mut self) -> Result<(), Failure> {
        let Some(held) = self.held.take() else { return Ok(()) };
        held.release().await.map(drop).map_err(|error| Failure::new(Exit::UNAVAILABLE, error))
    }

    async fn acquire_next(&mut self, request: AcquireBuilder) -> Result<Holder, Failure> {
        self.release().await?;
        let (guard, holder) = acquire(request, self.timeout).await?;
        self.held = Some(guard);
        Ok(holder)
    }

    /// Acquires another lock. It must stay held, or a service that verifies by RPC would reject its sequencer anyway.
    pub(super) async fn of_another_lock(&self, lock: LockName) -> Result<(LockGuard, Holder), Failure> {
        acquire(self.session.lock(lock), self.timeout).await
    }
}

async fn acquire(request: AcquireBuilder, timeout: Duration) -> Result<(LockGuard, Holder), Failure> {
    // Without a lock-delay, other users of the service get the lock sooner if this process is killed.
    let request = request.timeout(timeout).lock_delay(Duration::ZERO).with_sequencer();
    let guard = request.acquire().await.map_err(not_acquired)?;
    let holder = Holder { token: guard.token().get(), sequencer: guard.sequencer().await? };
    Ok((guard, holder))
}

fn not_acquired(error: AcquireError) -> Failure {
    let exit = crate::exit::failure::exit_of_acquire(&error);
    Failure::new(exit, anyhow::Error::from(error).context("could not acquire the lock of the service"))
}

/// Forges sequencers with a key that doesn't belong to the cluster.
pub(super) struct Forger {
    key: SigningKey,
    cluster: ClusterId,
}

impl Forger {
    pub(super) fn new(entropy: &SharedEntropy) -> Self {
        let (mut seed, mut cluster) = ([0; 32], [0; 16]);
        entropy.fill(&mut seed);
        entropy.fill(&mut cluster);
        Self { key: SigningKey::from_bytes(&seed), cluster: ClusterId(cluster) }
    }

    /// Returns the sequencer with a higher token and the old signature.
    ///
    /// The token is higher by only 1. A faulty service may accept the forgery and raise its high-water mark. With a much
    /// higher token, it would then reject the real holders of all later scenarios.
    pub(super) fn with_changed_token(&self, text: &str) -> Result<String, Failure> {
        let compact = parse(text).context("the cluster returned an invalid sequencer")?;
        let (header, claims) = with_next_token(text)?;
        Ok(attach(&unsigned(&header, &claims), &compact.signature))
    }

    /// Returns the sequencer with one changed byte in its signature.
    pub(super) fn with_damaged_signature(&self, text: &str) -> Result<String, Failure> {
        let compact = parse(text).context("the cluster returned an invalid sequencer")?;
        let mut signature = compact.signature;
        signature[0] ^= 1;
        Ok(attach(compact.signing_input, &signature))
    }

    /// Returns a sequencer with the key ID of the cluster, but signed with the forger's key.
    pub(super) fn with_own_signature(&self, text: &str) -> Result<String, Failure> {
        let (header, claims) = with_next_token(text)?;
        Ok(self.sign(&header, &claims))
    }

    /// Returns a sequencer that is signed with the forger's key and names that key, which the service doesn't know.
    pub(super) fn with_own_key(&self, text: &str) -> Result<String, Failure> {
        let (header, claims) = with_next_token(text)?;
        Ok(self.sign(&self.with_own_key_id(header), &claims))
    }

    /// Returns a sequencer of another cluster for a lock with the same name.
    pub(super) fn of_another_cluster(&self, text: &str) -> Result<String, Failure> {
        let (header, mut claims) = with_next_token(text)?;
        claims.iss = issuer(self.cluster);
        Ok(self.sign(&self.with_own_key_id(header), &claims))
    }

    fn with_own_key_id(&self, header: SequencerHeader) -> SequencerHeader {
        SequencerHeader { kid: key_id(self.key.verifying_key().as_bytes()), ..header }
    }

    fn sign(&self, header: &SequencerHeader, claims: &SequencerClaims) -> String {
        let input = unsigned(header, claims);
        attach(&input, &self.key.sign(input.as_bytes()).to_bytes())
    }
}

/// Returns the content of a sequencer, with the token increased by 1.
///
/// This token isn't stale, so the service can reject a forgery only by its signature, key or cluster.
fn with_next_token(text: &str) -> Result<(SequencerHeader, SequencerClaims), Failure> {
    let compact = parse(text).context("the cluster returned an invalid sequencer")?;
    let mut claims = compact.sequencer_claims().context("the cluster returned an invalid sequencer")?;
    claims.token += 1;
    Ok((compact.header, claims))
}
