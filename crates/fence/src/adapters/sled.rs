//! Protects data in the embedded database sled. The high-water marks are in a tree of the same database.
//!
//! [`SledMarks`] is for transactions of your own. [`SledResource`] runs the transaction itself.
//!
//! sled reports a commit before it is on the disk, and its own flush doesn't call `fsync`. So call [`SledMarks::make_durable`] after
//! each transaction that claims or writes. [`SledResource`] does that itself.
//!
#![cfg_attr(not(doctest), doc = include_str!("sled.md"))]

mod files;
mod flush;

use std::cell::RefCell;
use std::path::Path;

use palisade_core::token::Token;
use sled::transaction::{
    ConflictableTransactionError, TransactionError, Transactional, TransactionalTree,
    UnabortableTransactionError,
};
use sled::{Db, Tree};

use self::files::Files;
use self::flush::{between_flushes, flush};
use super::{FenceStore, now};
use crate::admit::{HighWaterMark, MarkKey, Step};
use crate::error::FenceError;

/// The tree of marks.
const TREE: &str = "palisade_marks";
/// This key exists in every tree of marks. If it is missing, the marks were lost or never created.
const VERSION_KEY: &[u8] = b"version";
const VERSION: &[u8] = b"palisade-marks 1";

/// The high-water marks of a database, for transactions of your own.
#[derive(Debug)]
pub struct SledMarks {
    db: Db,
    tree: Tree,
    files: Files,
}

impl SledMarks {
    /// Starts to fence the database at `path`. Fails if it already has high-water marks.
    pub fn create(db: &Db, path: &Path) -> Result<Self, FenceError> {
        let marks = Self::at(db, path)?;
        let created = marks.tree.compare_and_swap(VERSION_KEY, None::<&[u8]>, Some(VERSION));
        if created.map_err(|error| failed("creating high-water marks", error))?.is_err() {
            return Err(FenceError::MarksExist { store: store() });
        }
        marks.make_durable()?;
        Ok(marks)
    }

    /// Opens the database at `path`, which was fenced before. Fails if its high-water marks are missing, because they may be
    /// lost.
    pub fn open(db: &Db, path: &Path) -> Result<Self, FenceError> {
        let marks = Self::at(db, path)?;
        match marks.tree.get(VERSION_KEY).map_err(|error| failed("looking for high-water marks", error))? {
            None => Err(FenceError::NoMarks { store: store() }),
            Some(version) if version == VERSION => Ok(marks),
            Some(_) => Err(damaged("its high-water marks have another version")),
        }
    }

    fn at(db: &Db, path: &Path) -> Result<Self, FenceError> {
        let files = Files::open(db, path)?;
        let tree =
            db.open_tree(TREE).map_err(|error| failed("opening the tree of high-water marks", error))?;
        Ok(Self { db: db.clone(), tree, files })
    }

    /// Returns the tree of high-water marks. Your transaction must include it.
    pub fn tree(&self) -> &Tree {
        &self.tree
    }

    /// Returns when everything that was committed before is on the disk. Acknowledge a claim or a write only then.
    pub fn make_durable(&self) -> Result<(), FenceError> {
        flush(&self.db).map_err(|error| failed("flushing", error))?;
        self.files.sync().map_err(|error| FenceError::storage("syncing sled's files", error))
    }

    fn apply(marks: &TransactionalTree, step: &Step) -> Result<Option<HighWaterMark>, FenceError> {
        // The version is missing if the marks were lost, or if the caller passed one of its own trees instead of the tree of
        // marks.
        if marks.get(VERSION_KEY)?.is_none() {
            return Err(FenceError::NoMarks { store: store() });
        }
        let row = row(&step.key);
        let before = marks.get(&row)?.map(|mark| decode(&mark)).transpose()?;
        let mark = step.next(before)?;
        match mark {
            _ if mark == before => None,
            Some(HighWaterMark(mark)) => marks.insert(row, &mark.get().to_be_bytes())?,
            None => marks.remove(row)?,
        };
        Ok(mark)
    }
}

impl<'a> FenceStore<&'a TransactionalTree> for SledMarks {
    type Data<'d> = ();
    type Answer<F: Future> = F::Output;

    fn answer<F: Future>(step: F) -> F::Output {
        now(step)
    }

    async fn step<R>(
        &self,
        marks: &'a TransactionalTree,
        step: &Step,
        mut write: impl FnMut(Option<HighWaterMark>, &mut ()) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        write(Self::apply(marks, step)?, &mut ())
    }
}

/// Trees of one database, and their high-water marks.
#[derive(Debug)]
pub struct SledResource {
    marks: SledMarks,
    /// All trees of a transaction: first the tree of marks, then the caller's trees.
    trees: Vec<Tree>,
}

impl SledResource {
    /// Creates a resource from trees and the marks of their database.
    pub fn new(marks: SledMarks, trees: impl IntoIterator<Item = Tree>) -> Self {
        let trees = std::iter::once(marks.tree.clone()).chain(trees).collect();
        Self { marks, trees }
    }

    /// Returns your trees, to read without a claim. Don't base a write on what you read here: without a claim, an earlier holder
    /// may still change the data.
    pub fn trees(&self) -> &[Tree] {
        self.trees.get(1..).unwrap_or_default()
    }
}

impl FenceStore for SledResource {
    /// The trees, in the order in which they were passed to [`SledResource::new`].
    type Data<'a> = &'a [TransactionalTree];
    type Answer<F: Future> = F::Output;

    fn answer<F: Future>(step: F) -> F::Output {
        now(step)
    }

    async fn step<R>(
        &self,
        (): (),
        step: &Step,
        write: impl FnMut(Option<HighWaterMark>, &mut &[TransactionalTree]) -> Result<R, FenceError>,
    ) -> Result<R, FenceError> {
        // sled may run the transaction again after a conflict, and requires an `Fn` closure. `write` is `FnMut`, so it needs a
        // `RefCell`.
        let write = RefCell::new(write);
        let transaction = |trees: &Vec<TransactionalTree>| {
            let Some((marks, mut trees)) = trees.split_first() else {
                return Err(ConflictableTransactionError::Abort(damaged("it has no trees")));
            };
            let written =
                SledMarks::apply(marks, step).and_then(|mark| (*write.borrow_mut())(mark, &mut trees));
            written.map_err(ConflictableTransactionError::Abort)
        };
        let outcome = between_flushes(|| self.trees[..].transaction(transaction));
        let written = outcome.map_err(|error| match error {
            TransactionError::Abort(error) => error,
            TransactionError::Storage(error) => failed("the transaction", error),
        })?;
        self.marks.make_durable()?;
        Ok(written)
    }
}

/// Lets a write use `?` on operations of its trees.
impl From<UnabortableTransactionError> for FenceError {
    fn from(error: UnabortableTransactionError) -> Self {
        match error {
            UnabortableTransactionError::Conflict => {
                Self::Contended { store: "the sled database".to_owned() }
            }
            UnabortableTransactionError::Storage(error) => failed("the transaction", error),
        }
    }
}

/// Returns the sled key under which the mark of `key` is stored. Cluster and slot have a fixed length, so two different marks
/// never get the same sled key. It is also always longer than `VERSION_KEY`.
fn row(key: &MarkKey) -> Vec<u8> {
    [&key.cluster.0[..], &key.slot.0.to_be_bytes(), key.lock.as_str().as_bytes()].concat()
}

fn decode(row: &[u8]) -> Result<HighWaterMark, FenceError> {
    let token = row.try_into().ok().map(u64::from_be_bytes).and_then(Token::new);
    token.map(HighWaterMark).ok_or_else(|| damaged("a high-water mark is not a token"))
}

fn store() -> String {
    format!("the tree {TREE} of the sled database")
}

fn damaged(reason: &str) -> FenceError {
    FenceError::Damaged { store: store(), reason: reason.to_owned() }
}

fn failed(what: &str, error: sled::Error) -> FenceError {
    FenceError::storage(format!("{what} in sled"), error)
}
