//! Claims the pointer for one run, and moves it to that run afterwards.

use std::ffi::OsString;
use std::time::Duration;

use palisade_client::Client;
use palisade_core::held_lock::{HeldLock, NotHolding};
use palisade_core::ids::{LockName, ResourceName, Slot};
use palisade_core::mode::Mode;
use palisade_core::rejections::{Refused, RejectedBy, Rejections, StaleHolder};
use palisade_core::token::Token;
use palisade_fence::adapters::object::ObjectResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use tokio::time::timeout;

use super::error::Suspect;
use super::listing::{Content, Listing, content_of, ensure_current};
use super::pointer::{Pointer, Record};
use super::store::REPAIR;
use super::{BucketError, Destination, Store};
use crate::exit::Exit;

/// The name under which rejections are reported.
const RESOURCE: &str = "bucket";
/// Maximum time for that report, which delays the exit.
const REPORT_MAX: Duration = Duration::from_secs(3);

/// A run whose holder has claimed the pointer.
pub(crate) struct Publication<'a> {
    store: Store,
    fence: Fence<ObjectResource>,
    client: &'a Client,
    holder: Holder,
    /// The run that was current at the claim.
    input: Option<u64>,
    input_content: Content,
}

/// A hold that never checks its own lease. Only the pointer decides, also in a drill.
struct Holder {
    lock: LockName,
    token: Token,
}

impl<'a> Publication<'a> {
    /// Claims the pointer, and creates it if there is none. From then on, no earlier run can become current.
    pub(crate) async fn claim(
        destination: &Destination,
        client: &'a Client,
        lock: &str,
        token: u64,
    ) -> Result<Self, BucketError> {
        let lock = LockName::new(lock).map_err(BucketError::usage)?;
        let token = Token::new(token).ok_or_else(|| BucketError::usage("the token is out of range"))?;
        let status = client.status(true).await.map_err(BucketError::temporary)?;
        let cluster = status
            .cluster_id
            .parse()
            .map_err(|_| BucketError::new(Exit::DEFECT, "the cluster's ID is invalid"))?;
        let (store, pointer) = Store::open(destination).await?;
        let scope = Scope::new(cluster, lock.clone());
        let new = |store: Store| Self {
            fence: Fence::new(store.object(), scope.clone()),
            store,
            client,
            holder: Holder { lock: lock.clone(), token },
            input: None,
            input_content: Content::Nothing,
        };
        let mut publication = new(store);
        match publication.take_pointer(pointer.as_ref()).await {
            Err(error) if error.suspect == Some(Suspect::Conditions) => {
                publication = new(publication.store.without_quotes(token.get()).await.ok_or(error)?);
                publication.take_pointer(pointer.as_ref()).await?;
            }
            result => result?,
        }
        Ok(publication)
    }

    async fn take_pointer(&mut self, found: Option<&Pointer>) -> Result<(), BucketError> {
        prepare(&self.store, found).await?;
        let mut input = None;
        let claiming = self.change(|pointer| {
            input = pointer.current;
            self.adopt(pointer)
        });
        if let Err(error) = claiming.await {
            return Err(self.explain(&error).await);
        }
        let content = ensure_current(&self.store, input).await;
        // If a cleaning has removed the input after a newer run, nothing is damaged, and the pointer rejects this holder.
        if content.is_err() && self.is_overtaken().await? {
            self.present().await?;
        }
        self.input = input;
        self.input_content = content?;
        Ok(())
    }

    /// Returns whether the readers of the current run find objects below its path.
    pub(crate) fn replaces_folder(&self) -> bool {
        matches!(self.input_content, Content::Folder | Content::Both)
    }

    pub(crate) fn output(&self) -> String {
        self.store.address().url_of_run(self.holder.token.get())
    }

    /// Returns the variables that tell the job where to read and to write.
    pub(crate) fn variables(&self) -> [(&'static str, OsString); 2] {
        let input = self.input.map(|token| self.store.address().url_of_run(token));
        [("PALISADE_INPUT", input.unwrap_or_default().into()), ("PALISADE_OUTPUT", self.output().into())]
    }

    pub(crate) async fn content(&self) -> Result<Content, BucketError> {
        content_of(&self.store, self.holder.token.get()).await
    }

    /// Returns whether a newer run is current. A cleaning may then have removed the input and the output of this one.
    pub(crate) async fn is_overtaken(&self) -> Result<bool, BucketError> {
        let current = self.store.read().await?.and_then(|pointer| pointer.current);
        Ok(current > Some(self.holder.token.get()))
    }

    /// Fails if the pointer rejects the token. The current run stays.
    pub(crate) async fn present(&self) -> Result<(), BucketError> {
        match self.change(|_| Ok(())).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.explain(&error).await),
        }
    }

    /// Makes this run the current one. After a temporary error, the outcome is unknown, and the call can be repeated.
    pub(crate) async fn publish(&self) -> Result<(), BucketError> {
        let token = self.holder.token.get();
        let publishing = self.change(|pointer| {
            if pointer.current == Some(token) {
                return Ok(());
            }
            if pointer.record.is_none() || pointer.current != self.input {
                return Err("it was replaced during the run".to_owned());
            }
            pointer.advance(token);
            self.check_owner(pointer)
        });
        let Err(error) = publishing.await else { return Ok(()) };
        // An earlier attempt may have succeeded before the next holder came.
        if error.is_stale()
            && self.store.read().await?.is_some_and(|pointer| pointer.published().any(|run| run == token))
        {
            return Ok(());
        }
        Err(self.explain(&error).await)
    }

    async fn change(
        &self,
        mut change: impl FnMut(&mut Pointer) -> Result<(), String>,
    ) -> Result<(), FenceError> {
        let update = self.fence.update(&self.holder, |data| {
            let mut pointer = Pointer::decode(data)?;
            change(&mut pointer).map_err(FenceError::effect)?;
            Ok(pointer.encode())
        });
        update.await
    }

    /// Gives a pointer that is new or repaired to this lock.
    fn adopt(&self, pointer: &mut Pointer) -> Result<(), String> {
        let token = self.holder.token.get();
        pointer.record.get_or_insert_with(|| Record {
            cluster: self.fence.scope().cluster().to_string(),
            lock: self.holder.lock.to_string(),
            earlier: Vec::new(),
            known_from: token,
        });
        self.check_owner(pointer)?;
        match pointer.current {
            Some(current) if current >= token => {
                Err(format!("its run {current} isn't older than token {token}; {REPAIR}"))
            }
            _ => Ok(()),
        }
    }

    fn check_owner(&self, pointer: &Pointer) -> Result<(), String> {
        match &pointer.record {
            Some(Record { lock, .. }) if lock != self.holder.lock.as_str() => {
                Err(format!("it belongs to the lock {lock:?}; {REPAIR}"))
            }
            Some(Record { cluster, .. }) if *cluster != self.fence.scope().cluster().to_string() => {
                Err(format!("it belongs to another cluster, {cluster}; {REPAIR}"))
            }
            _ => Ok(()),
        }
    }

    /// Words an error for the user. If the pointer has rejected the token, the cluster learns of it.
    async fn explain(&self, error: &FenceError) -> BucketError {
        let explained = self.store.explain(error);
        let FenceError::Stale { lowest_accepted, .. } = error else { return explained };
        let reporting = async { timeout(REPORT_MAX, self.report(*lowest_accepted)).await? };
        if let Err(error) = reporting.await {
            say!("palisade: warning: could not report the rejection to the cluster: {error}");
        }
        explained
    }

    async fn report(&self, lowest_accepted: Token) -> anyhow::Result<()> {
        let Holder { lock, token } = &self.holder;
        let holder = StaleHolder {
            lock: lock.clone(),
            slot: Slot(0),
            presented: *token,
            client: None,
            acquisition: None,
        };
        let mut rejections = Rejections::default();
        rejections.add_stale(holder, Refused { count: 1, lowest_accepted, above: RejectedBy::HighWaterMark });
        Ok(self.client.report_rejections(&ResourceName::new(RESOURCE)?, rejections, Duration::ZERO).await?)
    }
}

/// Tests the store, and creates a missing pointer. Only a pointer without a lock gets the full test.
async fn prepare(store: &Store, pointer: Option<&Pointer>) -> Result<(), BucketError> {
    let (s3, address) = (store.s3.clone(), store.address());
    let is_of_run = |key: &str| address.run_of(key).is_some();
    let prepared = match pointer {
        Some(Pointer { record: Some(_), .. }) => store.check_conditions().await,
        Some(_) => ObjectResource::open_checked(s3, address.pointer.clone()).await.map(drop),
        // A first run would start from nothing, and the cleaning would then remove the earlier runs.
        None if Listing::new(store, address.runs()).find(is_of_run).await?.is_some() => {
            return Err(BucketError::new(
                Exit::NO,
                format!("{address}/current is missing, although there are runs; {REPAIR}"),
            ));
        }
        None => ObjectResource::create(s3, address.pointer.clone()).await.map(drop),
    };
    match prepared {
        Ok(()) | Err(FenceError::MarksExist { .. }) => Ok(()),
        Err(error) => Err(store.explain(&error)),
    }
}

impl HeldLock for Holder {
    fn issuer(&self) -> Option<&str> {
        None
    }

    fn lock(&self) -> &LockName {
        &self.lock
    }

    fn slot(&self) -> Slot {
        Slot(0)
    }

    fn mode(&self) -> Mode {
        Mode::Exclusive
    }

    fn token(&self) -> Token {
        self.token
    }

    fn sequencer(&self) -> Option<&str> {
        None
    }

    fn check(&self) -> Result<(), NotHolding> {
        Ok(())
    }

    fn rejected(&self, _: Token) {}
}
