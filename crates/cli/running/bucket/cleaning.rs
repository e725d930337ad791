//! Removes runs that are older than the current one.
//!
//! This needs no lock. The pointer only moves to higher tokens, so such a run never becomes current again.

use std::collections::BTreeMap;

use serde::Serialize;

use super::listing::{Listing, delete, ensure_current};
use super::pointer::Pointer;
use super::{BucketError, Store};

/// A run that is removed.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Removed {
    /// It was never published.
    pub(crate) abandoned: bool,
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
}

pub(crate) struct Cleaning<'a> {
    store: &'a Store,
    pointer: &'a Pointer,
    listing: Listing<'a>,
    /// The token of the oldest published run that stays. 0 if all of them stay.
    oldest_kept: u64,
    /// The keys of the last page that belong to removed runs.
    selected: Vec<String>,
    pub(crate) listed: u64,
    pub(crate) runs: BTreeMap<u64, Removed>,
}

impl<'a> Cleaning<'a> {
    /// Selects the abandoned runs. With `keep`, it also selects all runs before that many published ones.
    pub(crate) async fn new(
        store: &'a Store,
        pointer: &'a Pointer,
        keep: Option<usize>,
    ) -> Result<Self, BucketError> {
        // Another cleaning may have removed this run after a newer publication. It has then done our work too.
        if let Err(error) = ensure_current(store, pointer.current).await
            && store.read().await?.is_none_or(|now| now.current == pointer.current)
        {
            return Err(error);
        }
        let oldest_kept = keep.and_then(|keep| pointer.published().nth(keep.saturating_sub(1)));
        Ok(Self {
            store,
            pointer,
            listing: Listing::new(store, store.address().runs()),
            oldest_kept: oldest_kept.min(pointer.current).unwrap_or(0),
            selected: Vec::new(),
            listed: 0,
            runs: BTreeMap::new(),
        })
    }

    /// Reads the next page of the list. Returns false at the end.
    pub(crate) async fn select_more(&mut self) -> Result<bool, BucketError> {
        self.selected.clear();
        let Some(page) = self.listing.next().await? else { return Ok(false) };
        for object in page {
            self.listed += 1;
            let Some(token) = self.store.address().run_of(&object.key) else { continue };
            let abandoned = self.pointer.is_abandoned(token);
            if abandoned || token < self.oldest_kept {
                let run = self.runs.entry(token).or_insert(Removed { abandoned, ..Removed::default() });
                run.objects += 1;
                run.bytes += object.size;
                self.selected.push(object.key);
            }
        }
        Ok(true)
    }

    pub(crate) async fn remove_selected(&mut self) -> Result<(), BucketError> {
        let removed = delete(self.store, std::mem::take(&mut self.selected)).await;
        removed.map_err(|error| error.during(format_args!("could not clean {}", self.store.address())))
    }

    pub(crate) fn objects(&self) -> u64 {
        self.runs.values().map(|run| run.objects).sum()
    }
}
