//! Describes the program that has sent a request. The identity in a Lease isn't enough: two processes can have the same one,
//! and a release has none.

use std::hash::{DefaultHasher, Hash, Hasher};

use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use palisade_core::ids::NodeName;
use palisade_host::Remote;

use super::Status;
use super::lease::Notes;

pub(super) const TOKEN_HEADER: &str = "palisade-token";
pub(super) const PROCESS_HEADER: &str = "palisade-process";
/// The ID is stored in the holder's metadata.
const PROCESS_BYTES_MAX: usize = 64;

pub(super) struct Sender {
    /// The token that the sender got when it acquired the Lease.
    pub(super) token: Option<u64>,
    /// A random ID that the sender has chosen.
    pub(super) process: Option<String>,
    /// Identifies the connection. `None` behind an HTTP proxy, whose connections several clients share.
    pub(super) connection: Option<u64>,
    /// The parameter `fieldManager`, in which kube-leader-election sends its identity.
    pub(super) manager: Option<String>,
    /// The sender seems to be kube-rs, whose reads have none of the usual headers.
    pub(super) is_kube_rs: bool,
}

impl Sender {
    pub(super) fn of(head: &Parts, node: &NodeName) -> Result<Self, Status> {
        let headers = &head.headers;
        let mut query = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
        let usual = [header::USER_AGENT, header::ACCEPT, header::CONTENT_TYPE];
        Ok(Self {
            token: token(headers)?,
            process: process(headers)?,
            connection: connection(head, node),
            manager: query.find(|(name, _)| name == "fieldManager").map(|(_, value)| value.into_owned()),
            is_kube_rs: !usual.iter().any(|name| headers.contains_key(name)),
        })
    }

    /// Returns whether the sender has shown that it acquired this hold. Its token must have been compared with the Lease.
    pub(super) fn has_acquired(&self, notes: &Notes) -> bool {
        match &notes.process {
            Some(_) => self.process == notes.process,
            // The holder sent no process ID, or its hold was stored by the release b73de67.
            None => self.token.is_some(),
        }
    }

    /// Returns whether a process ID shows that another process has acquired this hold.
    pub(super) fn is_other_process(&self, notes: &Notes) -> bool {
        (self.process.is_some() || notes.process.is_some()) && !self.has_acquired(notes)
    }

    pub(super) fn uses_connection_of(&self, notes: &Notes) -> bool {
        self.connection.is_some() && self.connection == notes.connection
    }
}

fn token(headers: &HeaderMap) -> Result<Option<u64>, Status> {
    let Some(value) = headers.get(TOKEN_HEADER) else { return Ok(None) };
    let token = value.to_str().ok().and_then(|text| text.parse().ok());
    token.map(Some).ok_or_else(|| Status::bad_request("Palisade-Token must be a number"))
}

fn process(headers: &HeaderMap) -> Result<Option<String>, Status> {
    let Some(value) = headers.get(PROCESS_HEADER) else { return Ok(None) };
    let id = value.to_str().ok().filter(|id| (1..=PROCESS_BYTES_MAX).contains(&id.len()));
    id.map(|id| Some(id.to_owned())).ok_or_else(|| {
        Status::bad_request(format!("Palisade-Process must have 1 to {PROCESS_BYTES_MAX} ASCII characters"))
    })
}

/// Returns a hash, because everybody who may observe the lock can read the holder's metadata.
fn connection(head: &Parts, node: &NodeName) -> Option<u64> {
    if ["forwarded", "x-forwarded-for", "via"].iter().any(|name| head.headers.contains_key(*name)) {
        return None;
    }
    let mut hasher = DefaultHasher::new();
    (node.as_str(), head.extensions.get::<Remote>()?.address).hash(&mut hasher);
    Some(hasher.finish())
}
