//! Runs the worker once. It first records its token in the database (a *claim*), which locks out earlier holders. Then it
//! stores a transfer for each debt, and sends all stored transfers to the bank.

use palisade_fence::HeldLock;
use palisade_fence::adapters::postgres::PostgresMarks;
use palisade_fence::fence::Fence;
use tokio_postgres::{Client, Transaction};

use crate::after_check::PausedAfterCheck;
use crate::bank::Bank;
use crate::pause::Pause;

/// The points at which the worker can be paused.
pub(crate) struct Pauses {
    /// Before it stores a transfer.
    pub(crate) order: Pause,
    /// Before it commits that transfer. The row of the high-water mark is locked then.
    pub(crate) commit: Pause,
    /// Before it calls the bank.
    pub(crate) call: Pause,
    /// Before it marks a transfer as sent.
    pub(crate) mark: Pause,
}

pub(crate) struct Worker<'a> {
    /// `None` if tokens aren't checked.
    pub(crate) fence: Option<Fence<PostgresMarks>>,
    pub(crate) held: &'a dyn HeldLock,
    pub(crate) bank: Bank,
    pub(crate) pauses: Pauses,
}

impl Worker<'_> {
    pub(crate) async fn run(&self, db: &mut Client) -> anyhow::Result<()> {
        // Claim first. Afterwards, no earlier worker can write.
        if let Some(fence) = &self.fence {
            let transaction = db.transaction().await?;
            fence.claim_in(&transaction, self.held).await?;
            transaction.commit().await?;
        }
        let debts =
            db.query("SELECT account, amount FROM owed WHERE amount > 0 ORDER BY account", &[]).await?;
        for debt in debts {
            self.store_transfer(db, debt.get(0), debt.get(1)).await?;
        }
        let unsent =
            db.query("SELECT key, account, amount FROM outbox WHERE NOT sent ORDER BY key", &[]).await?;
        for transfer in unsent {
            self.send(db, transfer.get(0), transfer.get(1), transfer.get(2)).await?;
        }
        Ok(())
    }

    /// Checks the token at the start of a transaction. Without a fence, the worker only checks its own lease, as most programs do.
    async fn admit(&self, transaction: &Transaction<'_>, pause: &Pause) -> anyhow::Result<()> {
        let held = PausedAfterCheck { held: self.held, pause };
        match &self.fence {
            Some(fence) => fence.admit_in(transaction, &held).await?, // fails if the token is stale
            None => held.check()?,
        }
        Ok(())
    }

    /// Reduces the debt and stores the transfer, in one transaction. The bank isn't called yet.
    async fn store_transfer(&self, db: &mut Client, account: i64, amount: i64) -> anyhow::Result<()> {
        let transaction = db.transaction().await?;
        self.admit(&transaction, &self.pauses.order).await?;
        let row = transaction.query_one("SELECT count(*) + 1 FROM outbox", &[]).await?;
        let number: i64 = row.get(0);
        // The idempotency key for the bank. It is stored with the transfer, so a later holder that repeats the call uses the same
        // key, and the bank pays only once.
        let key = format!("{}:{}:{number}", self.held.lock(), self.held.token());
        let debit = "UPDATE owed SET amount = amount - $1 WHERE account = $2";
        transaction.execute(debit, &[&amount, &account]).await?;
        let insert = "INSERT INTO outbox (key, account, amount) VALUES ($1, $2, $3)";
        transaction.execute(insert, &[&key, &account, &amount]).await?;
        self.pauses.commit.here();
        transaction.commit().await?;
        println!("stored a transfer of {amount} to account {account}: {key}");
        Ok(())
    }

    /// Calls the bank, and marks the transfer as sent in a transaction afterwards.
    async fn send(&self, db: &mut Client, key: String, account: i64, amount: i64) -> anyhow::Result<()> {
        self.held.check()?;
        self.pauses.call.here();
        self.bank.transfer(&key, account, amount)?;
        let transaction = db.transaction().await?;
        self.admit(&transaction, &self.pauses.mark).await?;
        transaction.execute("UPDATE outbox SET sent = true WHERE key = $1", &[&key]).await?;
        Ok(transaction.commit().await?)
    }
}
