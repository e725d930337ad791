//! Finds out why claims wait, for `palisade fence status` and for the error of a job.

use tokio_postgres::Client;

use super::DatabaseError;

pub(crate) async fn obstacles(db: &Client) -> Result<Vec<String>, DatabaseError> {
    Ok(db.query_typed(include_str!("obstacles.sql"), &[]).await?.iter().map(|row| row.get(0)).collect())
}
