//! Converts a batch of gRPC to one of HTTP, which has more fields.

use crate::v1;

impl From<v1::BatchRequest> for v1::HttpBatchRequest {
    fn from(batch: v1::BatchRequest) -> Self {
        let v1::BatchRequest { key, ttl_ms, client, release, acquire, first_incomplete, close } = batch;
        let acquire = acquire.into_iter().map(Into::into).collect();
        Self { key, ttl_ms, client, release, acquire, first_incomplete, close, start: Vec::new() }
    }
}

impl From<v1::BatchAcquire> for v1::HttpBatchAcquire {
    fn from(acquire: v1::BatchAcquire) -> Self {
        let v1::BatchAcquire { number, lock, wait, lock_delay_ms, capacity, mode, metadata } = acquire;
        Self { number, lock, wait, lock_delay_ms, capacity, mode, metadata, hold_max_ms: 0 }
    }
}

impl From<v1::BatchRequest> for v1::JsonBatchRequest {
    fn from(batch: v1::BatchRequest) -> Self {
        let v1::BatchRequest { key, ttl_ms, client, release, acquire, first_incomplete, close } = batch;
        let acquire = acquire.into_iter().map(Into::into).collect();
        Self { key, ttl_ms, client, release, acquire, first_incomplete, close, start: Vec::new() }
    }
}

impl From<v1::BatchAcquire> for v1::JsonBatchAcquire {
    fn from(acquire: v1::BatchAcquire) -> Self {
        let v1::BatchAcquire { number, lock, wait, lock_delay_ms, capacity, mode, metadata } = acquire;
        Self { number, lock, wait, lock_delay_ms, capacity, mode, metadata, ..Self::default() }
    }
}
