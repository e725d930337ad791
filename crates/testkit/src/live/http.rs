//! Sends HTTP and HTTPS requests, as a script would with `curl`.

use palisade_host::{Host, SharedNet};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::WAIT_TIMEOUT;

/// An HTTP response.
#[derive(Debug)]
pub struct Http {
    pub status: u16,
    /// The status line and the headers, in lower case.
    pub head: String,
    pub body: String,
}

impl Http {
    /// Parses the body as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// Sends requests to one address, each on a new connection. All methods return `None` if there is no response.
#[derive(Clone)]
pub struct HttpClient {
    pub net: SharedNet,
    pub address: String,
    /// The access token.
    pub token: Option<String>,
}

impl HttpClient {
    /// Returns a client without TLS and without an access token.
    pub fn plain(address: &str) -> Self {
        Self { net: Host::system().net, address: address.to_owned(), token: None }
    }

    pub async fn get(&self, path: &str) -> Option<Http> {
        self.send(&format!("GET {path} HTTP/1.1\r\n{}\r\n", self.headers())).await
    }

    pub async fn post(&self, path: &str, body: &Value) -> Option<Http> {
        self.post_as(path, "application/json", &body.to_string()).await
    }

    pub async fn post_as(&self, path: &str, content_type: &str, body: &str) -> Option<Http> {
        let content = format!("Content-Type: {content_type}\r\nContent-Length: {}\r\n", body.len());
        self.send(&format!("POST {path} HTTP/1.1\r\n{}{content}\r\n{body}", self.headers())).await
    }

    /// Sends a complete request as it is.
    pub async fn send(&self, request: &str) -> Option<Http> {
        tokio::time::timeout(WAIT_TIMEOUT, exchange(&self.net, &self.address, request)).await.ok()?
    }

    /// Returns the header lines that each request needs.
    pub fn headers(&self) -> String {
        let authorization = self.token.as_ref().map(|token| format!("Authorization: Bearer {token}\r\n"));
        format!("Host: {}\r\nConnection: close\r\n{}", self.address, authorization.unwrap_or_default())
    }
}

async fn exchange(net: &SharedNet, address: &str, request: &str) -> Option<Http> {
    let mut stream = net.connect(address).await.ok()?;
    // A node may reject a request and close the connection before it has read everything. So ignore write errors.
    let _ = stream.write_all(request.as_bytes()).await;
    let _ = stream.flush().await;
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response).await;
    let response = String::from_utf8(response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some(Http { status, head: head.to_ascii_lowercase(), body: body.to_owned() })
}
