//! Handles the requests of clients on the leader, whatever transport they use. Read `requests.rs` first: it checks each request,
//! and runs it as a method of `Call`. Most other files add such methods, and `leader.rs` has the leader's state. Followers have a
//! `Coordinator` too, so that they are ready to lead. They use it to verify sequencers and to answer waiting polls.
//!
//! A *frame* is one message of a client stream, with any number of requests. All commands of a frame are proposed to the log
//! together. The *apply loop* applies committed entries to the *lock table* (the replicated state machine), and sends the
//! responses to the [`ClientStream`]. So a client gets them in log order, together with the grants of later entries. Only the
//! log decides who holds a lock.

mod admin;
mod authorize;
mod backup;
mod bind;
mod budget;
mod check;
mod client_stream;
mod deliver;
mod event_routes;
mod find_session;
mod history;
mod incident_details;
mod leader;
mod leadership_checks;
mod lists;
pub(crate) mod lock_view;
mod nodes;
pub(crate) mod operation;
mod pauses;
mod poll;
mod principals;
mod reads;
mod rejections;
mod renew;
mod requests;
mod runs;
pub(crate) mod session_news;
mod stream_kind;

use std::sync::Arc;

pub(crate) use self::lists::is_large;
pub use backup::{BackupSource, backup_page};
pub(crate) use client_stream::ClientStream;
pub(crate) use deliver::Deliver;
pub(crate) use poll::log_index;
pub(crate) use requests::Call;
pub(crate) use stream_kind::StreamKind;

pub use self::bind::hash_key;
use self::leader::LeaderState;
use self::leadership_checks::LeadershipChecks;
use self::session_news::News;
use crate::node_state::NodeState;
use crate::security::signer::{SequencerVerifier, VerificationQueue};

/// Maximum number of verified sequencers that a node caches.
const CACHED_SEQUENCERS: usize = 65_536;

/// Handles requests while this node leads. [`NodeState`] describes the lock order.
pub(crate) struct Coordinator {
    pub(crate) state: Arc<NodeState>,
    pub(crate) leader: LeaderState,
    pub(crate) leadership_checks: LeadershipChecks,
    pub(crate) news: News,
    verifications: Arc<VerificationQueue>,
}

impl Coordinator {
    pub(crate) fn new(state: Arc<NodeState>) -> Arc<Self> {
        let verifier = SequencerVerifier::new(CACHED_SEQUENCERS);
        Arc::new(Self {
            leader: LeaderState::new(state.config.rejections),
            leadership_checks: LeadershipChecks::default(),
            news: News::default(),
            verifications: VerificationQueue::new(verifier, state.config.api_limits.verifications_max),
            state,
        })
    }
}
