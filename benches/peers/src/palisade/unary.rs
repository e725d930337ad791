//! The backend `palisade-unary`: one unary gRPC call for each request, as a simple client in any language would make them.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use async_trait::async_trait;
use palisade_host::tls::ClientTls;
use palisade_host::{TcpNet, channel};
use palisade_proto::v1;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::counters;
use crate::backend::{Backend, Grant, IfHeld, LeaseGroup, Session};

/// After this time without data, the connection is checked with a ping.
const CONNECTION_KEEPALIVE: Duration = Duration::from_secs(2);

pub(crate) struct Unary {
    pub(crate) context: palisade_client::Context,
    pub(crate) ttl: Duration,
}

/// Adds the access token to each call.
#[derive(Clone)]
struct Bearer(AsciiMetadataValue);

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("authorization", self.0.clone());
        Ok(request)
    }
}

#[async_trait]
impl Backend for Unary {
    async fn open(&self, node: usize) -> Result<Arc<dyn Session>> {
        let endpoint = &self.context.endpoints[node % self.context.endpoints.len()];
        let authority = self.context.authority.as_deref().context("the context has no authority")?;
        let tls = ClientTls::new(authority, self.context.server_name.as_deref(), None)?;
        let channel = channel(tls.over(Arc::new(TcpNet)), endpoint, CONNECTION_KEEPALIVE)?;
        let token = self.context.token.as_deref().context("the context has no access token")?;
        let mut service =
            LockServiceClient::with_interceptor(channel, Bearer(format!("Bearer {token}").parse()?));
        // The client chooses the secret key of its session.
        let key = format!("{:032x}", rand::random::<u128>());
        let ttl_ms = u64::try_from(self.ttl.as_millis())?;
        let client = "bench-peers".to_owned();
        service.open_session(v1::OpenSessionRequest { key: key.clone(), ttl_ms, client }).await?;
        let session = UnarySession { service: service.clone(), key: key.clone() };
        let period = self.ttl / 3;
        tokio::spawn(async move {
            // A keepalive can also check that the acquisition `number` still holds its locks. 0 skips that check.
            while service.keep_alive(v1::KeepAliveRequest { key: key.clone(), number: 0 }).await.is_ok() {
                tokio::time::sleep(period).await;
            }
        });
        Ok(Arc::new(session))
    }

    async fn open_leases(&self, _node: usize, _count: usize, _ttl: Duration) -> Result<Box<dyn LeaseGroup>> {
        bail!("the workload w3 needs a stream, because unary calls renew only one session each")
    }

    async fn counters(&self) -> Vec<(String, f64)> {
        counters().await
    }
}

struct UnarySession {
    service: LockServiceClient<InterceptedService<Channel, Bearer>>,
    key: String,
}

#[async_trait]
impl Session for UnarySession {
    async fn acquire(&self, lock: &str, if_held: IfHeld) -> Result<Grant> {
        let request = v1::AcquireRequest {
            key: self.key.clone(),
            locks: vec![v1::LockPart { lock: lock.to_owned(), ..v1::LockPart::default() }],
            wait: matches!(if_held, IfHeld::Wait),
            ..v1::AcquireRequest::default()
        };
        let granted = self.service.clone().acquire(request).await?.into_inner();
        // The release request needs the request number, so the grant's key stores it. `self.key` is the session key.
        let key = granted.number.to_le_bytes().to_vec();
        Ok(Grant { lock: lock.to_owned(), key, token: granted.token, ..Grant::default() })
    }

    async fn release(&self, grant: Grant) -> Result<()> {
        let number =
            u64::from_le_bytes(grant.key.as_slice().try_into().context("the key must be a request number")?);
        let request = v1::ReleaseRequest {
            key: self.key.clone(),
            number,
            token: grant.token,
            ..v1::ReleaseRequest::default()
        };
        let released = self.service.clone().release(request).await?.into_inner();
        ensure!(
            released.ended() == v1::EndReason::Released,
            "the hold had already ended: {:?}",
            released.ended()
        );
        Ok(())
    }

    async fn check(&self, _grant: &Grant) -> Result<bool> {
        bail!("the workload w5 isn't implemented for unary calls")
    }
}
