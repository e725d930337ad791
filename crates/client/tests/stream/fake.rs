//! A fake node, whose responses the test chooses. The client, the connection and the messages are real.
//!
//! A typical test calls `Setup::start`, which connects a client and opens session 7. It spawns a call of the client, takes the
//! resulting request with `Stream::next_request`, responds with a helper such as `Stream::grant`, and gets the result of the
//! call with `finished`.
//!
//! The client sends its requests over one gRPC stream. Each message of the stream is a *frame*, which can carry several
//! requests or responses, and a keepalive. On each new stream and after each leader change, the client *binds* its sessions: it
//! sends their secret keys, and the response lists what each session holds and waits for.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use palisade_client::{Client, ClientConfig, Session};
use palisade_core::ids::LockName;
use palisade_host::{Host, Incoming, ManualClock, Net, SystemEntropy, TcpNet, server};
use palisade_proto::v1;
use palisade_proto::v1::lock_service_server::LockServiceServer;
use palisade_proto::v1::request::Op;
use palisade_proto::v1::response::Result as ResponseBody;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::{Status, Streaming};

use crate::service::{Service, Watcher};

/// Time limit for everything that the client does. It is long, because the machine can be busy.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A node that listens on a local port.
pub(crate) struct Node {
    pub(crate) address: String,
    /// Watches that clients have started at this node.
    pub(crate) watches: mpsc::Receiver<Watcher>,
    streams: mpsc::Receiver<Stream>,
    server: JoinHandle<()>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl Node {
    pub(crate) async fn start() -> Self {
        let listener = TcpNet.listen("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("the address of the port").to_string();
        let (sender, streams) = mpsc::channel(16);
        let (watchers, watches) = mpsc::channel(16);
        let server = tokio::spawn(async move {
            let service = LockServiceServer::new(Service { streams: sender, watchers });
            let served = server(Duration::from_secs(10)).add_service(service);
            served.serve_with_incoming(Incoming::new(listener)).await.expect("the server runs");
        });
        Self { address, watches, streams, server }
    }

    /// Waits for the next stream. The test has to send the first frame.
    pub(crate) async fn accept(&mut self) -> Stream {
        within_timeout(self.streams.recv()).await.expect("a stream")
    }

    /// Waits for the next stream, and says that this node is the leader.
    pub(crate) async fn accept_as_leader(&mut self) -> Stream {
        let stream = self.accept().await;
        stream.send_hello(64).await;
        stream
    }

    /// Returns whether a client has opened a stream that the test hasn't accepted.
    pub(crate) fn has_new_stream(&mut self) -> bool {
        self.streams.try_recv().is_ok()
    }
}

/// The node's end of a stream.
pub(crate) struct Stream {
    inbound: Streaming<v1::ClientFrame>,
    outbound: mpsc::Sender<Result<v1::ServerFrame, Status>>,
    /// Requests that were received and not yet returned by [`Stream::next_request`].
    requests: VecDeque<v1::Request>,
    /// Whether keepalives are confirmed automatically while the test waits for something else.
    pub(crate) renews: bool,
    /// The number of requests in each received frame.
    pub(crate) frames: Vec<usize>,
}

impl Stream {
    pub(crate) fn new(
        inbound: Streaming<v1::ClientFrame>,
        outbound: mpsc::Sender<Result<v1::ServerFrame, Status>>,
    ) -> Self {
        Self { inbound, outbound, requests: VecDeque::new(), renews: true, frames: Vec::new() }
    }

    pub(crate) async fn send(&self, frame: v1::ServerFrame) {
        self.outbound.send(Ok(frame)).await.expect("the client still has the stream");
    }

    /// Sends the first frame of a stream, which says that this node is the leader. `window` is the number of requests that the
    /// client may send before it has to wait for a response.
    pub(crate) async fn send_hello(&self, window: u32) {
        let leader = Some(leader(1, true, ""));
        self.send(v1::ServerFrame { window, leader, ..v1::ServerFrame::default() }).await;
    }

    /// Tells the client who the leader is. With a higher generation, this announces a leader change.
    pub(crate) async fn send_leader(&self, leader: v1::Leader) {
        self.send(v1::ServerFrame { leader: Some(leader), ..v1::ServerFrame::default() }).await;
    }

    /// Returns `None` if the client has closed the stream.
    pub(crate) async fn next_frame(&mut self) -> Option<v1::ClientFrame> {
        self.inbound.message().await.ok().flatten()
    }

    async fn expect_frame(&mut self) -> v1::ClientFrame {
        let frame = within_timeout(self.inbound.message()).await;
        let frame = frame.expect("a valid frame").expect("the client still has the stream");
        self.frames.push(frame.requests.len());
        frame
    }

    /// Waits for the next request.
    pub(crate) async fn next_request(&mut self) -> v1::Request {
        loop {
            if let Some(request) = self.requests.pop_front() {
                return request;
            }
            let frame = self.expect_frame().await;
            self.requests.extend(frame.requests);
            if let Some(renew) = frame.renew
                && self.renews
            {
                self.confirm_renewal(renew.number).await;
            }
        }
    }

    /// Waits for the next keepalive that renews a session, and doesn't respond to it.
    pub(crate) async fn next_renewal(&mut self) -> v1::RenewSessions {
        loop {
            let renew = self.next_renewal_or_ping().await;
            if !renew.sessions.is_empty() {
                return renew;
            }
            if self.renews {
                self.confirm_renewal(renew.number).await;
            }
        }
    }

    /// Waits for the next keepalive, and doesn't respond to it. It can be a ping: a keepalive without sessions, with which the
    /// client only checks that the node responds.
    pub(crate) async fn next_renewal_or_ping(&mut self) -> v1::RenewSessions {
        loop {
            let frame = self.expect_frame().await;
            self.requests.extend(frame.requests);
            if let Some(renew) = frame.renew {
                return renew;
            }
        }
    }

    pub(crate) async fn confirm_renewal(&self, number: u64) {
        let renewed = Some(v1::SessionsRenewed { number, ..v1::SessionsRenewed::default() });
        self.send(v1::ServerFrame { renewed, ..v1::ServerFrame::default() }).await;
    }

    /// Waits until the client closes the stream.
    pub(crate) async fn closed(mut self) {
        while let Ok(Some(_)) = within_timeout(self.inbound.message()).await {}
    }

    pub(crate) async fn respond(&self, to: &v1::Request, result: ResponseBody) {
        self.respond_renewed(to, result, false).await;
    }

    /// Sends a response. `renewed` says whether the request has renewed the lease of its session.
    pub(crate) async fn respond_renewed(&self, to: &v1::Request, result: ResponseBody, renewed: bool) {
        let response =
            v1::Response { tag: to.tag, session: to.session, index: 0, renewed, result: Some(result) };
        self.send_item(v1::item::Item::Response(response)).await;
    }

    /// Responds with the error of this name.
    pub(crate) async fn refuse(&self, to: &v1::Request, name: &str) {
        let error = v1::Error { name: name.to_owned(), ..v1::Error::default() };
        self.respond(to, ResponseBody::Error(error)).await;
    }

    pub(crate) async fn send_event(&self, session: u64, event: v1::event::Event) {
        self.send_item(v1::item::Item::Event(v1::Event { session, index: 0, event: Some(event) })).await;
    }

    async fn send_item(&self, item: v1::item::Item) {
        let items = vec![v1::Item { item: Some(item) }];
        self.send(v1::ServerFrame { items, ..v1::ServerFrame::default() }).await;
    }

    /// Grants the lock `orders` under this token. The response also says that the request has renewed the lease.
    pub(crate) async fn grant(&self, to: &v1::Request, token: u64) {
        let number = acquire(to).number;
        self.respond_renewed(to, ResponseBody::Acquire(granted(to.session, number, token)), true).await;
    }

    /// Closes this stream, as if the node had died. Accepts the client's next stream, responds to the bind request of its
    /// session with the acquisitions in `listed`, and returns that stream.
    pub(crate) async fn reconnect(self, node: &mut Node, listed: Vec<v1::BoundAcquisition>) -> Self {
        drop(self);
        let mut stream = node.accept_as_leader().await;
        stream.bind(listed).await;
        stream
    }

    /// Responds that the request waits in the queue.
    pub(crate) async fn queue(&self, to: &v1::Request) {
        let queued = v1::Queued { number: acquire(to).number, queue_position: 1 };
        self.respond(to, ResponseBody::Queued(queued)).await;
    }

    /// Waits for the request to open a session, and opens it.
    pub(crate) async fn open(&mut self, session: u64) {
        let request = self.next_request().await;
        assert!(matches!(request.op, Some(Op::OpenSession(_))), "{request:?}");
        self.respond_opened(&request, session).await;
    }

    pub(crate) async fn respond_opened(&self, to: &v1::Request, session: u64) {
        let opened = v1::OpenSessionResponse { session, ttl_ms: 10_000 };
        self.respond(to, ResponseBody::OpenSession(opened)).await;
    }

    /// Waits for the request that binds a session. Responds that the session has these acquisitions, and returns the request.
    pub(crate) async fn bind(&mut self, acquisitions: Vec<v1::BoundAcquisition>) -> v1::Request {
        let request = self.next_request().await;
        assert!(matches!(request.op, Some(Op::Bind(_))), "{request:?}");
        self.respond(&request, ResponseBody::Bind(v1::BindResponse { acquisitions })).await;
        request
    }
}

/// Returns a message about the leader. A node raises `generation` with each leader change. `is_self` says that the node itself
/// leads. Otherwise `client_address` is the leader's address, or empty if the node knows no leader.
pub(crate) fn leader(generation: u64, is_self: bool, client_address: &str) -> v1::Leader {
    let client_address = client_address.to_owned();
    v1::Leader { generation, is_self, client_address, ..v1::Leader::default() }
}

pub(crate) fn part(lock: &str, slot: u32, token: u64) -> v1::GrantedPart {
    v1::GrantedPart {
        lock: lock.to_owned(),
        slot,
        mode: v1::Mode::Exclusive.into(),
        token,
        lock_delay_ms: 15_000,
        ..v1::GrantedPart::default()
    }
}

/// Returns the grant of the lock `orders` for the acquire request with this number.
pub(crate) fn granted(session: u64, number: u64, token: u64) -> v1::Grant {
    let parts = vec![part("orders", 0, token)];
    v1::Grant { session, number, token, grant_index: token, parts, ..v1::Grant::default() }
}

/// Returns the content of an acquire request. Panics for any other request.
pub(crate) fn acquire(request: &v1::Request) -> &v1::AcquireRequest {
    match &request.op {
        Some(Op::Acquire(acquire)) => acquire,
        other => panic!("expected an acquire request, but got {other:?}"),
    }
}

/// Returns the content of a release request. Panics for any other request.
pub(crate) fn release(request: &v1::Request) -> &v1::ReleaseRequest {
    match &request.op {
        Some(Op::Release(release)) => release,
        other => panic!("expected a release, but got {other:?}"),
    }
}

/// Returns the number of the acquisition that a request cancels.
pub(crate) fn cancel(request: &v1::Request) -> u64 {
    match &request.op {
        Some(Op::Cancel(cancel)) => cancel.number,
        other => panic!("expected a cancel, but got {other:?}"),
    }
}

pub(crate) fn cancelled(state: v1::cancel_response::State) -> ResponseBody {
    ResponseBody::Cancel(v1::CancelResponse { state: state.into(), ended: 0 })
}

pub(crate) fn released() -> ResponseBody {
    ResponseBody::Release(v1::ReleaseResponse { ended: v1::EndReason::Released.into() })
}

/// Returns a client of these nodes. Its leases use the manual clock.
pub(crate) fn client(endpoints: &[&Node], clock: &Arc<ManualClock>) -> Client {
    client_with(ClientConfig::new(endpoints.iter().map(|node| node.address.clone())), clock)
}

pub(crate) fn client_with(config: ClientConfig, clock: &Arc<ManualClock>) -> Client {
    let host = Host { clock: clock.clone(), net: Arc::new(TcpNet), entropy: Arc::new(SystemEntropy) };
    Client::with_host(config, host).expect("a valid configuration")
}

/// A fake node, and a client that has opened session 7 there with a TTL of 10 s. The node has confirmed the first keepalive.
pub(crate) struct Setup {
    pub(crate) node: Node,
    pub(crate) stream: Stream,
    pub(crate) client: Client,
    pub(crate) session: Session,
    pub(crate) clock: Arc<ManualClock>,
}

impl Setup {
    pub(crate) async fn start() -> Self {
        Self::with(|config| config).await
    }

    /// Does the same as [`Setup::start`] with another configuration of the client.
    pub(crate) async fn with(change: impl FnOnce(ClientConfig) -> ClientConfig) -> Self {
        let mut node = Node::start().await;
        let clock = Arc::new(ManualClock::default());
        clock.advance(Duration::from_secs(1_000));
        let client = client_with(change(ClientConfig::new([node.address.clone()])), &clock);
        let mut stream = node.accept_as_leader().await;
        let (session, ()) = tokio::join!(client.open_session(), stream.open(7));
        let renew = stream.next_renewal().await;
        assert_eq!(renew.sessions, [7]);
        stream.confirm_renewal(renew.number).await;
        Self { node, stream, client, session: session.expect("an open session"), clock }
    }

    /// Waits until the client has processed all frames that the node has sent so far. The client processes frames in order, so
    /// one more request and its response prove that. Any request would do, and this uses `get_lock`.
    pub(crate) async fn sync(&mut self) {
        let reading = tokio::spawn({
            let client = self.client.clone();
            async move { client.get_lock(&orders()).await }
        });
        let request = self.stream.next_request().await;
        let response = v1::GetLockResponse { lock: Some(v1::Lock::default()) };
        self.stream.respond(&request, ResponseBody::GetLock(response)).await;
        finished(reading).await.expect("the state of the lock");
    }
}

pub(crate) fn check_request(sequencer: &str) -> v1::CheckSequencerRequest {
    let (lock, sequencer) = (Some(orders().to_string()), sequencer.to_owned());
    v1::CheckSequencerRequest { lock, sequencer, ..Default::default() }
}

/// The lock of most tests.
pub(crate) fn orders() -> LockName {
    LockName::new("orders").expect("a valid name")
}

/// Waits for a future, but fails the test after [`TIMEOUT`].
pub(crate) async fn within_timeout<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.expect("the client acts in time")
}

/// Waits for the result of a task, but fails the test after [`TIMEOUT`].
pub(crate) async fn finished<T>(task: JoinHandle<T>) -> T {
    within_timeout(task).await.expect("the task does not panic")
}

/// Like [`finished`], for a call that gets no response. It moves tokio's clock past the client's default request timeout. A
/// shorter timeout would also apply to the setup of the test, which can be slow on a busy machine.
pub(crate) async fn timed_out<T>(task: JoinHandle<T>) -> T {
    tokio::task::yield_now().await;
    tokio::time::pause();
    tokio::time::advance(ClientConfig::new(["unused:1"]).request_timeout).await;
    tokio::time::resume();
    finished(task).await
}
