//! Opens and closes the benchmark's connections, and explains the limits that get in their way.

use std::rc::Rc;
use std::time::Duration;

use anyhow::anyhow;
use palisade_client::{Client, ClientConfig, OpenError, Session, SessionState};
use palisade_host::{open_files_max, raise_open_files_max};
use palisade_proto::v1::problem::Topic;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::operator::Operator;
use crate::args::Globals;
use crate::cluster::client_config;
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// Maximum number of connections that are being opened. Thousands of handshakes at once would delay the renewals of the others.
const OPENING_MAX: usize = 32;
/// Open files for everything but established connections.
const SPARE_FILES: usize = 32 + OPENING_MAX;
/// The status only adds advice, so it isn't worth a long wait.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// A client with one session.
pub(super) struct Connection {
    pub(super) client: Client,
    session: Mutex<Session>,
}

impl Connection {
    /// Returns the session. If it was lost, for example in an outage, this opens another one.
    pub(super) async fn live_session(&self) -> Result<Session, OpenError> {
        let mut session = self.session.lock().await;
        if is_lost(&session) {
            *session = self.client.open_session().await?;
        }
        Ok(session.clone())
    }
}

fn is_lost(session: &Session) -> bool {
    matches!(session.state(), SessionState::Lost(_))
}

/// The numbers of sessions that didn't end normally.
#[derive(Clone, Copy, Default)]
pub(super) struct Endings {
    /// They had ended before the benchmark closed them.
    pub(super) lost: usize,
    /// The cluster didn't confirm their end.
    pub(super) unclosed: usize,
}

pub(super) struct Fleet {
    config: ClientConfig,
    pub(super) connections: Vec<Rc<Connection>>,
    pub(super) endings: Endings,
}

impl Fleet {
    pub(super) fn new(globals: &Globals) -> Result<Self, Failure> {
        Ok(Self {
            config: client_config(globals, None)?,
            connections: Vec::new(),
            endings: Endings::default(),
        })
    }

    pub(super) fn timeout(&self) -> Duration {
        self.config.request_timeout
    }

    /// Opens connections until there are `count`, or until the operator interrupts.
    pub(super) async fn grow(&mut self, count: usize, operator: &mut Operator) -> Result<(), Failure> {
        let mut opening = JoinSet::new();
        let mut failure = None;
        loop {
            let open = self.connections.len();
            while failure.is_none() && opening.len() < OPENING_MAX && open + opening.len() < count {
                let client = self.new_client(open + opening.len())?;
                opening.spawn(async move {
                    let session = Mutex::new(client.open_session().await?);
                    Ok(Connection { client, session })
                });
            }
            let next =
                operator.watch(opening.join_next(), || format!("opened {open} of {count} connections"));
            let Some(opened) = next.await.flatten() else { break };
            match opened.map_err(anyhow::Error::from)? {
                Ok(connection) => self.connections.push(Rc::new(connection)),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        match failure {
            Some(error) => Err(self.explain(error, count, operator).await),
            None => Ok(()),
        }
    }

    fn new_client(&self, number: usize) -> Result<Client, Failure> {
        let mut config = self.config.clone();
        let nodes = config.endpoints.len();
        // Clients connect to the first endpoint, so this spreads them over the nodes.
        config.endpoints.rotate_left(number % nodes);
        Ok(Client::new(config)?)
    }

    /// Adds the limits of the nodes to the error of a connection.
    async fn explain(&mut self, error: OpenError, wanted: usize, operator: &mut Operator) -> Failure {
        let open = self.connections.len();
        let failure = Failure::from(error);
        if open == 0 {
            return failure;
        }
        // A full node would refuse the request for its status too. It reports a limit from 80% on.
        self.shrink((open - open.div_ceil(10)).max(1), operator).await;
        let limits = self.near_limits().await;
        let cause = if limits.is_empty() {
            failure.to_string()
        } else {
            format!(
                "they have probably reached a limit. With most still open, the cluster reported:\n{}",
                limits.join("\n")
            )
        };
        Failure::new(failure.exit, anyhow!("opened only {open} of {wanted} connections: {cause}"))
    }

    /// Returns the limits that the cluster is close to, each with the way to raise it.
    pub(super) async fn near_limits(&self) -> Vec<String> {
        let Some(connection) = self.connections.first() else { return Vec::new() };
        let Ok(Ok(status)) = timeout(STATUS_TIMEOUT, connection.client.status(false)).await else {
            return Vec::new();
        };
        let is_near = status.problems.iter().any(|problem| problem.topic() == Topic::Limits);
        // A low open-file limit reduces the limit of connections.
        let problems = status
            .problems
            .iter()
            .filter(|problem| is_near && matches!(problem.topic(), Topic::Limits | Topic::OpenFiles));
        problems.map(|problem| format!("{} {}", problem.text, problem.fix)).collect()
    }

    /// Closes all connections beyond `count`, which releases their locks. A further Ctrl-C ends the wait.
    pub(super) async fn shrink(&mut self, count: usize, operator: &mut Operator) {
        let mut closing = JoinSet::new();
        for connection in self.connections.split_off(count.min(self.connections.len())) {
            let session = connection.session.lock().await.clone();
            if is_lost(&session) {
                self.endings.lost += 1;
            } else {
                closing.spawn(session.close());
            }
        }
        while let left @ 1.. = closing.len() {
            match operator
                .watch(closing.join_next(), || format!("releasing the locks of {left} sessions"))
                .await
            {
                Some(Some(Ok(Ok(())))) => {}
                Some(_) => self.endings.unclosed += 1,
                None => break,
            }
        }
        self.endings.unclosed += closing.len();
    }
}

/// Raises this process's open-file limit, and fails if it is still too low for the requested number of connections.
pub(super) fn reserve_files(connections: Option<u32>, nodes: usize) -> Result<(), Failure> {
    // If this fails, the present limit may still be enough.
    let _ = raise_open_files_max();
    let Some(connections) = connections else { return Ok(()) };
    // Each client also keeps a standby connection to a second node.
    let needed = connections as usize * nodes.clamp(1, 2) + SPARE_FILES;
    let limit = open_files_max();
    if needed <= limit {
        return Ok(());
    }
    let error = anyhow!(
        "{connections} connections need {needed} open files, but this process's limit is {limit}; raise it with \
         `ulimit -n {needed}` as root, or with `--ulimit nofile={needed}` in Docker"
    );
    Err(Failure::new(Exit::USAGE, error))
}
