//! Publishes the output of a job in an S3 bucket, for `--publish` and `palisade bucket` (docs/fence/buckets.md).
//!
//! Each run writes below `PREFIX/runs/TOKEN`, where nobody reads yet. The fenced object `PREFIX/current`, the *pointer*, names the
//! last run that has succeeded. A holder claims the pointer before its job starts, so no earlier run can become current afterwards.
//! Read `publication.rs` first. `settings.rs` leads to the files that find the host and the keys, as the AWS CLI does.

mod address;
mod cleaning;
mod connection;
mod endpoint;
mod error;
mod identity;
mod ini;
mod instance;
mod keys;
mod listing;
mod pointer;
mod process;
mod profile;
mod proxy;
mod publication;
mod services;
mod settings;
mod store;
mod transport;

pub(crate) use self::address::Address;
pub(crate) use self::cleaning::Cleaning;
pub(crate) use self::error::BucketError;
pub(crate) use self::listing::Content;
pub(crate) use self::pointer::{Pointer, RUNS_LISTED_MAX};
pub(crate) use self::publication::Publication;
pub(crate) use self::settings::Destination;
pub(crate) use self::store::Store;
