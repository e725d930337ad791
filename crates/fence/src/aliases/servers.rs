//! The earlier methods of a `Guard` for stores that are servers.
#![allow(missing_docs, reason = "`Fence` describes the methods")]

#[cfg(feature = "object-store")]
mod object {
    use bytes::Bytes;

    use crate::adapters::object::ObjectResource;
    use crate::admit::HighWaterMark;
    use crate::aliases::guard::Guard;
    use crate::error::FenceError;
    use crate::verifier::SignedFloor;
    use crate::{HeldLock, LockName, Slot};

    impl Guard<ObjectResource> {
        pub async fn claim(&self, held: &(impl HeldLock + ?Sized)) -> Result<Bytes, FenceError> {
            self.0.claim_and_read(held, |data| Ok(data.clone())).await
        }

        pub async fn replace(
            &self,
            held: &(impl HeldLock + ?Sized),
            data: impl Into<Bytes>,
        ) -> Result<(), FenceError> {
            let data = data.into();
            self.0.update(held, |_| Ok(data.clone())).await
        }

        pub async fn raise(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
            self.0.raise_to_floor(floor).await
        }

        pub async fn mark(&self, lock: &LockName, slot: Slot) -> Result<Option<HighWaterMark>, FenceError> {
            self.0.high_water_mark(lock, slot).await
        }

        pub async fn reset_mark(
            &self,
            lock: &LockName,
            slot: Slot,
            mark: Option<HighWaterMark>,
        ) -> Result<(), FenceError> {
            self.0.reset_high_water_mark(lock, slot, mark).await.map(drop)
        }
    }
}

#[cfg(feature = "postgres")]
mod postgres {
    use tokio_postgres::{Client, GenericClient, Transaction};

    use crate::adapters::postgres::{PostgresMarks, apply};
    use crate::admit::{Change, HighWaterMark, Step};
    use crate::aliases::guard::Guard;
    use crate::error::FenceError;
    use crate::verifier::SignedFloor;
    use crate::{HeldLock, LockName, Slot};

    fn failed(error: tokio_postgres::Error) -> FenceError {
        FenceError::storage("a transaction in PostgreSQL", error)
    }

    impl Guard<PostgresMarks> {
        pub async fn claim(
            &self,
            client: &mut Client,
            held: &(impl HeldLock + ?Sized),
        ) -> Result<(), FenceError> {
            let transaction = client.transaction().await.map_err(failed)?;
            self.0.claim_in(&transaction, held).await?;
            transaction.commit().await.map_err(failed)
        }

        pub async fn claim_in(
            &self,
            transaction: &Transaction<'_>,
            held: &(impl HeldLock + ?Sized),
        ) -> Result<(), FenceError> {
            self.0.claim_in(transaction, held).await
        }

        pub async fn admit_in(
            &self,
            transaction: &Transaction<'_>,
            held: &(impl HeldLock + ?Sized),
        ) -> Result<(), FenceError> {
            self.0.admit_in(transaction, held).await
        }

        pub async fn raise(
            &self,
            client: &mut Client,
            floor: &SignedFloor,
        ) -> Result<HighWaterMark, FenceError> {
            let transaction = client.transaction().await.map_err(failed)?;
            let mark = self.0.raise_to_floor_in(&transaction, floor).await?;
            // If the mark was higher already, the transaction has failed, and this ends it without a change.
            transaction.commit().await.map_err(failed)?;
            Ok(mark)
        }

        pub async fn mark(
            &self,
            client: &impl GenericClient,
            lock: &LockName,
            slot: Slot,
        ) -> Result<Option<HighWaterMark>, FenceError> {
            apply(client, &Step { key: self.0.key(lock, slot), change: Change::Read }).await
        }

        pub async fn reset_mark(
            &self,
            client: &impl GenericClient,
            lock: &LockName,
            slot: Slot,
            mark: Option<HighWaterMark>,
        ) -> Result<(), FenceError> {
            apply(client, &Step { key: self.0.key(lock, slot), change: Change::Reset(mark) }).await.map(drop)
        }
    }
}

#[cfg(feature = "redis")]
mod redis {
    use redis::{Cmd, ConnectionLike, Value};

    use crate::adapters::redis::{RedisMarks, RedisWrite};
    use crate::admit::HighWaterMark;
    use crate::aliases::guard::Guard;
    use crate::error::FenceError;
    use crate::verifier::SignedFloor;
    use crate::{HeldLock, LockName, Slot};

    fn no_write<C: ConnectionLike>(connection: &mut C) -> RedisWrite<'_, C> {
        RedisWrite { connection, keys: &[], commands: &[] }
    }

    impl Guard<RedisMarks> {
        pub fn claim(
            &self,
            connection: &mut impl ConnectionLike,
            held: &(impl HeldLock + ?Sized),
        ) -> Result<(), FenceError> {
            self.0.claim_in(no_write(connection), held)
        }

        pub fn write(
            &self,
            connection: &mut impl ConnectionLike,
            held: &(impl HeldLock + ?Sized),
            keys: &[&str],
            commands: &[Cmd],
        ) -> Result<Vec<Value>, FenceError> {
            self.0.run(connection, held, keys, commands)
        }

        pub fn raise(
            &self,
            connection: &mut impl ConnectionLike,
            floor: &SignedFloor,
        ) -> Result<HighWaterMark, FenceError> {
            self.0.raise_to_floor_in(no_write(connection), floor)
        }

        pub fn mark(
            &self,
            connection: &mut impl ConnectionLike,
            lock: &LockName,
            slot: Slot,
        ) -> Result<Option<HighWaterMark>, FenceError> {
            self.0.high_water_mark_in(no_write(connection), lock, slot)
        }

        pub fn reset_mark(
            &self,
            connection: &mut impl ConnectionLike,
            lock: &LockName,
            slot: Slot,
            mark: Option<HighWaterMark>,
        ) -> Result<(), FenceError> {
            self.0.reset_high_water_mark_in(no_write(connection), lock, slot, mark).map(drop)
        }
    }
}
