//! Adapts tonic's health service to gRPC's health protocol, in which a watch of an unknown service stays open.

use futures_util::stream::{self, BoxStream, StreamExt};
use tonic::{Code, Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_health::server::{HealthReporter, HealthService};

pub(crate) struct GrpcHealth(HealthService);

impl GrpcHealth {
    pub(crate) fn server(reporter: HealthReporter) -> HealthServer<Self> {
        HealthServer::new(Self(HealthService::from_health_reporter(reporter)))
    }
}

#[tonic::async_trait]
impl Health for GrpcHealth {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        self.0.check(request).await
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        // The lock service is unknown only until its first report, so its watchers must get the error and retry.
        let stays_unknown = request.get_ref().service != super::SERVICE;
        match self.0.watch(request).await {
            Err(status) if status.code() == Code::NotFound && stays_unknown => {
                let unknown = HealthCheckResponse { status: ServingStatus::ServiceUnknown.into() };
                Ok(Response::new(stream::iter([Ok(unknown)]).chain(stream::pending()).boxed()))
            }
            result => Ok(result?.map(StreamExt::boxed)),
        }
    }
}
