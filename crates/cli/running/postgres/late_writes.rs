//! Tells the cluster about the late writes that PostgreSQL has rejected and counted.

use std::time::Duration;

use anyhow::Context;
use palisade_core::ids::{LockName, ResourceName, Slot};
use palisade_core::rejections::{Refused, RejectedBy, Rejections, StaleHolder};
use palisade_core::token::Token;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};

use super::inspection::Scope;
use super::protection::homes;
use super::{DatabaseError, cluster_id};

/// The clients' fences for PostgreSQL report with the same name.
const RESOURCE: &str = "postgres";

pub(super) async fn report(
    db: &Client,
    cluster: &palisade_client::Client,
    scope: &Scope,
) -> anyhow::Result<()> {
    // The database forgets what we take. If no node responds, the counts stay there for the next holder.
    cluster_id(cluster).await?;
    let mut rejections = Rejections::default();
    for (holder, refused) in take(db, scope).await? {
        rejections.add_stale(holder, refused);
    }
    if rejections.is_empty() {
        return Ok(());
    }
    let reported = cluster.report_rejections(&ResourceName::new(RESOURCE)?, rejections, Duration::ZERO).await;
    if let Err(error) = reported {
        say!(
            "palisade: warning: PostgreSQL has rejected late writes, but the report to the cluster failed: {error}"
        );
    }
    Ok(())
}

pub(super) async fn take(db: &Client, scope: &Scope) -> anyhow::Result<Vec<(StaleHolder, Refused)>> {
    let mut rejections = Vec::new();
    for home in homes(db).await? {
        let sql = format!("SELECT * FROM {home}.palisade_take_rejections($1, $2)");
        match db.query_typed(&sql, &[(&scope.cluster, Type::TEXT), (&scope.locks(), Type::TEXT_ARRAY)]).await
        {
            Ok(rows) => rejections.extend(rows.iter().map(parse)),
            // This role may not claim in the installation of another application.
            Err(error) => tracing::info!("{}", DatabaseError::from(error).during("read the late writes")),
        }
    }
    rejections.into_iter().collect()
}

fn parse(row: &Row) -> anyhow::Result<(StaleHolder, Refused)> {
    let number = |column| row.try_get(column).map(i64::cast_unsigned);
    let token = |column| Token::new(number(column)?).context("a token is out of range");
    let holder = StaleHolder {
        lock: LockName::new(row.try_get::<_, &str>("lock")?)?,
        slot: Slot(number("slot")?.try_into()?),
        presented: token("token")?,
        client: None,
        acquisition: None,
    };
    let above = RejectedBy::HighWaterMark;
    Ok((holder, Refused { count: number("count")?, lowest_accepted: token("mark")?, above }))
}
