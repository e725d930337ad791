//! A client that sends each request several times, as if the network delivered delayed copies.
//!
//! It acquires a lock and repeats the request while it holds the lock, which must return the same token. Then it
//! releases the lock and repeats the acquire request again. This copy must never be granted (docs/internals/spec.md, section 6).
//! After a leader change or a lost connection, it continues with the same request numbers. It uses the protocol
//! directly, and not the client library.

use std::time::Duration;

use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::{self, ClientFrame, item, request, response};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use super::actor::Actor;
use crate::sim::machine::Outcome;
use crate::sim::node::client_address;
use crate::sim::nodes::Nodes;

/// A request without a response is repeated after this time.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Only this client uses the first lock. It competes with the other clients for the second one.
const LOCKS: [&str; 2] = ["stutter", super::PLAIN];

pub(super) async fn run(actor: Actor, nodes: Nodes) -> Outcome {
    let mut client =
        DuplicatingClient { actor, nodes, stream: None, session: 0, key: String::new(), number: 0 };
    while client.actor.continues() {
        // `None` means that the session has ended or could not be opened. The next iteration opens a new one.
        if client.run_session().await.is_none() {
            client.actor.pause(50, 100).await;
        }
    }
    Ok(())
}

struct DuplicatingClient {
    actor: Actor,
    nodes: Nodes,
    stream: Option<Stream>,
    /// The session ID, or 0 before the session is open.
    session: u64,
    /// The secret that binds a new stream to the session.
    key: String,
    /// The number of the last acquire request.
    number: u64,
}

struct Stream {
    frames: mpsc::Sender<ClientFrame>,
    responses: tonic::Streaming<v1::ServerFrame>,
    /// Identifies the leader that the node knew when the stream was opened. The node increases the generation when it
    /// finds another leader or loses the leader. This client then opens a new stream.
    generation: u64,
    /// Identifies the last request, to find its response.
    tag: u64,
}

impl DuplicatingClient {
    /// Uses one session until it ends or the run is over.
    async fn run_session(&mut self) -> Option<()> {
        self.key = self.actor.new_key();
        (self.session, self.number) = (0, 0);
        let open =
            v1::OpenSessionRequest { ttl_ms: 5_000, client: "stutterer".to_owned(), key: self.key.clone() };
        let opened = self.call(request::Op::OpenSession(open)).await?;
        let response::Result::OpenSession(opened) = opened else { return None };
        self.session = opened.session;
        while self.actor.continues() {
            self.use_lock().await?;
            self.actor.pause(20, 400).await;
        }
        Some(())
    }

    /// Acquires and releases a lock, and checks the responses to the repeated requests. Returns `None` if `call` gave
    /// up.
    async fn use_lock(&mut self) -> Option<()> {
        self.number += 1;
        let lock = self.actor.dice.pick(&LOCKS);
        let acquire = request::Op::Acquire(v1::AcquireRequest {
            number: self.number,
            // The cluster must remember the results of this request and of the three before it.
            first_incomplete: self.number.saturating_sub(3).max(1),
            locks: vec![v1::LockPart {
                lock: lock.to_owned(),
                lock_delay_ms: Some(0),
                ..v1::LockPart::default()
            }],
            ..v1::AcquireRequest::default()
        });
        let first = self.call(acquire.clone()).await?;
        let again = self.call(acquire.clone()).await?;
        match (&first, &again) {
            (response::Result::Acquire(first), response::Result::Acquire(again)) if first == again => {}
            (response::Result::Error(first), response::Result::Error(again)) if first.name == again.name => {}
            (first, again) => {
                let expired =
                    matches!(again, response::Result::Error(error) if error.name.starts_with("SESSION"));
                if !expired {
                    self.report_error(format!(
                        "request {} returned {first:?}, but its copy {again:?}",
                        self.number
                    ));
                }
            }
        }
        let response::Result::Acquire(grant) = again else { return Some(()) };
        let release =
            v1::ReleaseRequest { number: grant.number, token: grant.token, ..v1::ReleaseRequest::default() };
        self.call(request::Op::Release(release)).await?;
        if let response::Result::Acquire(grant) = self.call(acquire).await? {
            self.report_error(format!(
                "request {} was granted again after the release: {grant:?}",
                self.number
            ));
        }
        Some(())
    }

    fn report_error(&self, error: String) {
        self.actor.world.history.lock().violation(format!("session {}, {error}", self.session));
    }

    /// Repeats a request until there is a result. Returns `None` if the session has ended, or after 60 attempts.
    async fn call(&mut self, op: request::Op) -> Option<response::Result> {
        for _ in 0..60 {
            match self.try_once(&op).await {
                Some(response::Result::Error(error)) => match error.name.as_str() {
                    "NOT_LEADER" | "NO_QUORUM" | "OUTCOME_UNKNOWN" | "OVERLOADED" | "NOT_BOOTSTRAPPED" => {}
                    "SESSION_EXPIRED" | "SESSION_UNKNOWN" | "SESSION_CLOSED" | "SESSION_ENDED" => {
                        return None;
                    }
                    "UNAUTHENTICATED" => self.stream = None,
                    _ => return Some(response::Result::Error(error)),
                },
                Some(result) => return Some(result),
                None => self.stream = None,
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        None
    }

    async fn try_once(&mut self, op: &request::Op) -> Option<response::Result> {
        if self.stream.is_none() {
            self.connect().await?;
        }
        let session = self.session;
        let stream = self.stream.as_mut()?;
        tokio::time::timeout(TIMEOUT, stream.call(session, op.clone())).await.ok()?
    }

    async fn connect(&mut self) -> Option<()> {
        let address = client_address(self.actor.dice.pick(&self.nodes.in_service()));
        let channel = palisade_host::channel(self.actor.host.net.clone(), &address, TIMEOUT).ok()?;
        let (frames, queue) = mpsc::channel(16);
        let opened = async {
            let mut client = LockServiceClient::new(channel);
            let mut responses = client.stream(ReceiverStream::new(queue)).await.ok()?.into_inner();
            let generation = responses.next().await?.ok()?.leader?.generation;
            Some(Stream { frames, responses, generation, tag: 0 })
        };
        let mut stream = tokio::time::timeout(TIMEOUT, opened).await.ok()??;
        if self.session != 0 {
            let bind = request::Op::Bind(v1::BindRequest { key: self.key.clone() });
            let bound = tokio::time::timeout(TIMEOUT, stream.call(self.session, bind)).await.ok()??;
            if !matches!(bound, response::Result::Bind(_)) {
                return None;
            }
        }
        self.stream = Some(stream);
        Some(())
    }
}

impl Stream {
    /// Sends a request and waits for its response. Returns `None` if the connection or the leader is lost.
    async fn call(&mut self, session: u64, op: request::Op) -> Option<response::Result> {
        self.tag += 1;
        let request = v1::Request { tag: self.tag, session, op: Some(op) };
        let frame =
            ClientFrame { requests: vec![request], generation: self.generation, ..ClientFrame::default() };
        self.frames.send(frame).await.ok()?;
        loop {
            let frame = self.responses.next().await?.ok()?;
            if frame.leader.is_some_and(|leader| leader.generation != self.generation) {
                return None;
            }
            for item in frame.items {
                if let Some(item::Item::Response(response)) = item.item
                    && response.tag == self.tag
                {
                    return response.result;
                }
            }
        }
    }
}
