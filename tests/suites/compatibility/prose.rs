//! The calls that the guides of the last release name in prose or in tables, but in no example. `test_manual_rust.py` only
//! type-checks this file. Don't adapt it to a change unless the changelog has an upgrade step for that change.

use palisade_client::{Client, ClientConfig, Discovery, LockName, ResourceName, SessionState};
use palisade_fence::adapters::file::FileResource;
use palisade_fence::adapters::object::ObjectResource;
use palisade_fence::adapters::postgres::PostgresMarks;
use palisade_fence::adapters::redis::RedisMarks;
use palisade_fence::adapters::sled::{SledMarks, SledResource};
use palisade_fence::adapters::sqlite::{SqliteMarks, SqliteResource};
use palisade_fence::error::FenceError;
use palisade_fence::fence::Fence;
use palisade_fence::keys::KeyRefresh;
use palisade_fence::service::SequencerLayer;
use palisade_fence::{HeldLock, conformance};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// Stands for an argument of any type.
fn any<T>() -> T {
    unreachable!()
}

async fn client(client: Client, name: LockName) -> Outcome {
    palisade_client::connect(["10.0.0.1:7170"])?;
    palisade_client::connect_context("production")?;
    let (discovery, follow_leader, state_file) = (Discovery::Saved, false, any());
    Client::new(ClientConfig { discovery, follow_leader, state_file, ..ClientConfig::from_env()? })?;

    let held = client.lock("orders").try_now().shared().lock_delay(any()).hold_max(any()).await?;
    held.ensure_held()?;
    held.contended().await;
    client.require_current(&name, &held.sequencer().await?).await?;
    if let Err(error) = client.lock("orders").await {
        let _ = (error.name(), error.effect());
    }
    let _ = (client.election(name.clone()).observe(), client.shards("group", 4));
    client.watch_floors(any()).reached(0).await?;
    client.watch_floors_of(name.clone()).floor(&name, any());
    client.signed_floor(&name, any(), 0).await?;

    let session = client.replace_session().await?;
    let held = session.lock(name).task(any()).fenced_by([ResourceName::new("orders-db")?]).await?;
    use SessionState::{Active, Lost, Reconnected, Suspended};
    let _ = matches!(held.suspended().await, Active | Suspended | Reconnected | Lost(_));
    Ok(())
}

fn errors(error: FenceError) -> bool {
    use FenceError::{Busy, Contended, Effect, MarksExist, NotHolding, Storage, Unfit};
    matches!(error, Busy { .. } | Contended { .. } | Effect { .. } | MarksExist { .. })
        || matches!(error, NotHolding { .. } | Storage { .. } | Unfit { .. })
}

fn file(orders: Fence<FileResource>, held: &impl HeldLock) -> Outcome {
    orders.write(held, |file| file.replace(b""))?;
    let _ = (orders.metrics(), orders.on_stale(|_| ()));
    Ok(())
}

async fn object(held: &impl HeldLock) -> Outcome {
    ObjectResource::create(any(), any()).await?;
    ObjectResource::open(any(), any()).await?;
    let manifest = Fence::new(ObjectResource::open_checked(any(), any()).await?, any());
    manifest.claim_and_read(held, |data| Ok(data.clone())).await?;
    manifest.data_path(held, "0004");
    Ok(())
}

async fn postgres(db: &mut tokio_postgres::Client, held: &impl HeldLock) -> Outcome {
    PostgresMarks::create(db).await?;
    let orders = Fence::new(PostgresMarks::open(db).await?, any());
    let transaction = db.transaction().await?;
    orders.claim_in(&transaction, held).await?;
    orders.admit_in(&transaction, held).await?;
    orders.write_in(&transaction, held, |_| Ok(())).await?;
    orders.raise_to_floor_in(&transaction, any()).await?;
    Ok(())
}

fn redis(redis: &mut redis::Connection, held: &impl HeldLock) -> Outcome {
    RedisMarks::create(redis, "{orders}:marks")?;
    RedisMarks::create_checked(redis, "{orders}:marks")?;
    RedisMarks::open(redis, "{orders}:marks")?;
    let orders = Fence::new(RedisMarks::open_checked(redis, "{orders}:marks")?, any());
    orders.claim_on(redis, held)?;
    orders.raise_to_floor_on(redis, any())?;
    orders.high_water_mark_on(redis, any(), any())?;
    orders.reset_high_water_mark_on(redis, any(), any(), any())?;
    Ok(())
}

fn sled(db: &sled::Db, path: &std::path::Path, held: &impl HeldLock) -> Outcome {
    SledMarks::create(db, path)?;
    let orders = Fence::new(SledResource::new(SledMarks::open(db, path)?, [db.open_tree("orders")?]), any());
    Ok(orders.write(held, |_| Ok(()))?)
}

fn sqlite(orders: Fence<SqliteMarks>, db: &mut rusqlite::Connection, held: &impl HeldLock) -> Outcome {
    SqliteResource::create(any())?;
    Fence::new(SqliteResource::open(any())?, any()).claim_and_read(held, |_| Ok(()))?;
    orders.protect(db, "orders")?;
    let transaction = db.transaction()?;
    orders.claim_in(&transaction, held)?;
    Ok(orders.admit_in(&transaction, held)?)
}

fn service(client: Client, keys: KeyRefresh) {
    SequencerLayer::grpc_rpc(client, any()).allow_locks(|_| true);
    SequencerLayer::http(any()).on_unknown_key(move |_| keys.request_refresh());
}

mod own_adapter {
    use palisade_fence::adapters::now;

    use super::conformance::runs::check as check_runs;
    use super::conformance::{Subject, check};
}
