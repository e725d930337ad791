//! Signs the sequencers of a unary call after the leader has responded to it, and many of them on another thread.
//!
//! Without I/O threads, one thread handles all requests, and with the batches of the HTTP clients, signatures would take a quarter of its time.
//! The leader decides what is signed, in log order. Only the call's own response waits for the signatures.

use std::collections::HashMap;
use std::num::NonZero;
use std::sync::Arc;
use std::thread::available_parallelism;

use palisade_core::sequencer::Sequencer;
use palisade_proto::v1::{self, event::Event, item::Item, response};
use tokio::sync::Semaphore;

use super::Signer;

/// Fewer sequencers are signed or verified on the calling thread, because waking another thread would add about as much latency.
pub(super) const ELSEWHERE_MIN: usize = 8;

/// The sequencer for one part of a grant, without its signature.
pub(crate) struct Unsigned {
    /// The position among the parts of the grant.
    pub(crate) part: usize,
    pub(crate) sequencer: Sequencer,
}

/// Signed sequencers that wait for their grants, by the request number and the part. All belong to one session. A call can get the
/// same grant twice, so each has the number of its copies.
#[derive(Default)]
pub(crate) struct Signed(HashMap<(u64, usize), (String, usize)>);

/// Limits the threads that sign at the same time, so that a core stays free for the requests.
pub(crate) struct SigningThreads(Arc<Semaphore>);

impl Default for SigningThreads {
    fn default() -> Self {
        Self(spare_cores())
    }
}

/// Returns one permit for each core that the request thread doesn't need, and at least one.
pub(super) fn spare_cores() -> Arc<Semaphore> {
    let cores = available_parallelism().map_or(1, NonZero::get);
    Arc::new(Semaphore::new((cores - 1).max(1)))
}

impl SigningThreads {
    /// Returns `signed` with further sequencers, or `None` if the node stops meanwhile.
    pub(crate) async fn sign<K>(&self, key: Arc<K>, unsigned: Vec<Unsigned>, signed: Signed) -> Option<Signed>
    where
        K: AsRef<Signer> + Send + Sync + 'static,
    {
        if unsigned.len() < ELSEWHERE_MIN {
            return Some(sign_all((*key).as_ref(), unsigned, signed));
        }
        let permit = self.0.clone().acquire_owned().await.ok()?;
        let signing = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            sign_all((*key).as_ref(), unsigned, signed)
        });
        signing.await.ok()
    }
}

fn sign_all(signer: &Signer, unsigned: Vec<Unsigned>, mut signed: Signed) -> Signed {
    signed.0.reserve(unsigned.len());
    for Unsigned { part, sequencer } in unsigned {
        let (text, copies) = signed.0.entry((sequencer.acquisition.number.0, part)).or_default();
        *text = signer.sign(&sequencer);
        *copies += 1;
    }
    signed
}

impl Signed {
    /// Moves the sequencers into the grants of a response or an event.
    pub(crate) fn fill_in(&mut self, item: &mut Item) {
        match item {
            Item::Response(v1::Response { result: Some(response::Result::Acquire(grant)), .. })
            | Item::Event(v1::Event { event: Some(Event::Granted(grant)), .. }) => {
                for (position, part) in grant.parts.iter_mut().enumerate() {
                    self.fill((grant.number, position), &mut part.sequencer);
                }
            }
            Item::Response(v1::Response { result: Some(response::Result::Poll(news)), .. }) => {
                news.granted.iter_mut().for_each(|grant| self.fill((grant.number, 0), &mut grant.sequencer));
            }
            Item::Response(_) | Item::Event(_) => {}
        }
    }

    /// Another leader signs its grants itself, so the field may be filled already.
    fn fill(&mut self, key: (u64, usize), field: &mut String) {
        if !field.is_empty() {
            return;
        }
        let Some((text, copies)) = self.0.remove(&key) else { return };
        if copies > 1 {
            self.0.insert(key, (text.clone(), copies - 1));
        }
        *field = text;
    }
}
