//! The traits that a store implemented before `FenceStore`. A `Guard` works with them, and the built-in stores still have them.

use palisade_core::token::Token;

use crate::adapters::file::FileResource;
use crate::adapters::memory::MemoryResource;
use crate::adapters::{FenceStore, now};
use crate::admit::{Act, Change, HighWaterMark, MarkKey, Step};
use crate::error::FenceError;

/// A store that keeps its data and its high-water marks together.
#[deprecated = "use FenceStore"]
pub trait Adapter {
    /// What a write works on.
    type Data<'a>: ?Sized;

    /// Compares the token with the mark and the floor, raises the mark and runs `effect`, all in one atomic step.
    fn admit_with<R>(
        &self,
        key: &MarkKey,
        floor: Option<Token>,
        token: Token,
        effect: impl FnOnce(&mut Self::Data<'_>) -> Result<R, FenceError>,
    ) -> Result<R, FenceError>;

    /// Returns a high-water mark.
    fn mark(&self, key: &MarkKey) -> Result<Option<HighWaterMark>, FenceError>;

    /// Sets or removes a high-water mark.
    fn reset_mark(&self, key: &MarkKey, mark: Option<HighWaterMark>) -> Result<(), FenceError>;
}

/// A store whose high-water marks are changed in a transaction of the caller.
#[deprecated = "use FenceStore"]
pub trait InTransaction {
    /// The caller's transaction.
    type Transaction<'a>: ?Sized;

    /// Compares the token with the mark and the floor, and raises the mark.
    fn admit_in(
        &self,
        transaction: &Self::Transaction<'_>,
        key: &MarkKey,
        floor: Option<Token>,
        token: Token,
    ) -> Result<(), FenceError>;
}

/// These stores treat claims and writes alike.
fn admission(key: &MarkKey, floor: Option<Token>, token: Token) -> Step {
    Step { key: key.clone(), change: Change::Admit { act: Act::Write, token, floor } }
}

macro_rules! adapter {
    ($store:ty $(, $generic:ident)?) => {
        impl$(<$generic>)? Adapter for $store {
            type Data<'a> = <Self as FenceStore>::Data<'a>;

            fn admit_with<R>(
                &self,
                key: &MarkKey,
                floor: Option<Token>,
                token: Token,
                effect: impl FnOnce(&mut Self::Data<'_>) -> Result<R, FenceError>,
            ) -> Result<R, FenceError> {
                let mut effect = Some(effect);
                now(self.step((), &admission(key, floor, token), |_, data| match effect.take() {
                    Some(effect) => effect(data),
                    None => Err(FenceError::Contended { store: "the resource".to_owned() }),
                }))
            }

            fn mark(&self, key: &MarkKey) -> Result<Option<HighWaterMark>, FenceError> {
                now(self.step((), &Step { key: key.clone(), change: Change::Read }, |mark, _| Ok(mark)))
            }

            fn reset_mark(&self, key: &MarkKey, mark: Option<HighWaterMark>) -> Result<(), FenceError> {
                now(self.step((), &Step { key: key.clone(), change: Change::Reset(mark) }, |_, _| Ok(())))
            }
        }
    };
}

adapter!(FileResource);
adapter!(MemoryResource<T>, T);
#[cfg(feature = "sled")]
adapter!(crate::adapters::sled::SledResource);
#[cfg(feature = "sqlite")]
adapter!(crate::adapters::sqlite::SqliteResource);

#[cfg(any(feature = "sled", feature = "sqlite"))]
macro_rules! in_transaction {
    ($store:ty, $lifetime:lifetime, $transaction:ty) => {
        impl InTransaction for $store {
            type Transaction<$lifetime> = $transaction;

            fn admit_in(
                &self,
                transaction: &Self::Transaction<'_>,
                key: &MarkKey,
                floor: Option<Token>,
                token: Token,
            ) -> Result<(), FenceError> {
                now(self.step(transaction, &admission(key, floor, token), |_, _| Ok(())))
            }
        }
    };
}

#[cfg(feature = "sled")]
in_transaction!(crate::adapters::sled::SledMarks, 'a, sled::transaction::TransactionalTree);
#[cfg(feature = "sqlite")]
in_transaction!(crate::adapters::sqlite::SqliteMarks, 'a, rusqlite::Transaction<'a>);

#[cfg(feature = "sqlite")]
impl crate::adapters::sqlite::SqliteMarks {
    /// Returns a high-water mark.
    #[deprecated = "use Fence::high_water_mark_in"]
    pub fn mark(
        &self,
        connection: &rusqlite::Connection,
        key: &MarkKey,
    ) -> Result<Option<HighWaterMark>, FenceError> {
        self.apply(connection, &Step { key: key.clone(), change: Change::Read })
    }
}
