//! Claims in the resources of `--fence` and `--publish`, before a job starts.

use std::ffi::OsString;
use std::fmt;

use palisade_client::{CallError, Client};

use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::running::bucket::{Address, BucketError, Destination, Publication};
use crate::running::child::Kind;
use crate::running::postgres::{DatabaseError, FenceArg, Fencing, HeldSlot, cluster_id};

/// The resources in which this process claims for its jobs.
pub(crate) struct Fences {
    pub(crate) database: Option<Fencing>,
    bucket: Option<Destination>,
}

/// What happens if no table is protected by the lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unprotected {
    Fail,
    /// The job starts without a token, so that a drill can show what that leads to.
    Start,
}

/// The claims for one run.
#[derive(Default)]
pub(crate) struct Claims<'a> {
    /// They give the job its token for the database, and its paths in the bucket.
    pub(super) variables: Vec<(&'static str, OsString)>,
    pub(crate) publication: Option<Publication<'a>>,
    /// With [`Unprotected::Start`]: why the database has no claim.
    pub(crate) unprotected: Option<DatabaseError>,
}

#[derive(Debug)]
pub(crate) enum FenceError {
    Cluster(CallError),
    Database(DatabaseError),
    Bucket(BucketError),
}

impl Fences {
    /// Reads the settings. Call it before the wait for the lock, so that the user sees a mistake at once.
    pub(crate) fn prepare(database: &FenceArg, bucket: Option<&Address>) -> Result<Self, FenceError> {
        let bucket = bucket.map(Destination::new).transpose().map_err(FenceError::Bucket)?;
        Ok(Self { database: database.prepare().map_err(FenceError::Database)?, bucket })
    }

    pub(crate) fn publishes(&self) -> bool {
        self.bucket.is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.database.is_none() && !self.publishes()
    }

    /// Returns the rules for the last processes of a job. A publication needs stricter ones than the command's own.
    pub(crate) fn kind(&self, own: Kind) -> Kind {
        if self.publishes() { Kind::Publisher } else { own }
    }

    /// Claims in the database, and then in the bucket. `held` has at least one slot, and with a bucket exactly one.
    pub(crate) async fn claim<'a>(
        &self,
        client: &'a Client,
        held: &[HeldSlot],
        unprotected: Unprotected,
    ) -> Result<Claims<'a>, FenceError> {
        let mut claims = Claims::default();
        if let Some(database) = &self.database {
            let cluster = cluster_id(client).await.map_err(FenceError::Cluster)?;
            match database.claim(&cluster, held).await {
                Ok(variables) => claims.variables = variables,
                Err(error) if error.is_unprotected() && unprotected == Unprotected::Start => {
                    claims.unprotected = Some(error);
                }
                Err(error) => return Err(FenceError::Database(error)),
            }
        }
        if let Some(destination) = &self.bucket {
            let claiming = Publication::claim(destination, client, &held[0].lock, held[0].token);
            let publication = Box::pin(claiming).await.map_err(FenceError::Bucket)?;
            claims.variables.extend(publication.variables());
            claims.publication = Some(publication);
        }
        Ok(claims)
    }

    /// Runs `work`, and looks after the databases during it and after it.
    pub(crate) async fn beside<T>(&self, client: &Client, work: impl Future<Output = T>) -> T {
        let Some(database) = &self.database else { return work.await };
        let result = tokio::select! {
            result = work => result,
            never = database.keep_reporting(client) => never,
        };
        database.finish(client).await;
        result
    }
}

impl FenceError {
    /// Returns the kind of the error, without the names and addresses in its text.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::Cluster(_) => "could not read the cluster's ID",
            Self::Database(error) if error.is_unprotected() => "no table is protected by this lock",
            Self::Database(error) if error.state == "PF412" => "the database has a newer token",
            Self::Database(error) => match error.exit {
                Exit::DENIED => "the database has refused the login, or a right is missing",
                Exit::NOT_FOUND => "the database or its fence is missing",
                Exit::UNAVAILABLE => "the database is unreachable or busy",
                _ => "could not claim in the database",
            },
            Self::Bucket(error) if error.is_rejection() => "the bucket has a newer token",
            Self::Bucket(error) => match error.exit {
                Exit::DENIED => "the bucket has refused the keys, or there are none",
                Exit::NOT_FOUND => "the bucket is missing",
                Exit::UNAVAILABLE => "the bucket is unreachable or busy",
                _ => "could not claim in the bucket",
            },
        }
    }
}

impl fmt::Display for FenceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster(error) => error.fmt(f),
            Self::Database(error) => error.fmt(f),
            Self::Bucket(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for FenceError {}

impl From<FenceError> for Failure {
    fn from(error: FenceError) -> Self {
        match error {
            FenceError::Cluster(error) => error.into(),
            FenceError::Database(error) => error.into(),
            FenceError::Bucket(error) => error.into(),
        }
    }
}
