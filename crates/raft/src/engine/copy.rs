//! Copies a log from one engine to another.

use std::io;

use super::{Engine, Record, Recovered, wait_for};
use crate::error::OpenError;

/// Entries are copied in pieces of this many bytes.
const PIECE_BYTES: usize = 1 << 20;

/// Copies all that `source` has to the empty engine that `open_target` returns. Then it opens the target again, and compares the
/// two. Returns the number of entries. This blocks.
pub fn copy_log(
    source: &dyn Engine,
    open_target: impl Fn() -> Result<std::sync::Arc<dyn Engine>, OpenError>,
) -> Result<u64, OpenError> {
    let (stored, target) = (source.load()?, open_target()?);
    let path = target.path();
    let copied = copy(source, &stored, &*target);
    target.close();
    drop(target);
    copied.map_err(|why| OpenError::io(&path, why))?;

    let target = open_target()?;
    let is_same = is_same(source, &stored, &*target, &target.load()?);
    target.close();
    if !is_same.map_err(|why| OpenError::io(&path, why))? {
        return Err(OpenError::io(path, io::Error::other("the copy differs from the log")));
    }
    Ok(stored.log.map_or(0, |(first, last)| last + 1 - first))
}

fn copy(source: &dyn Engine, stored: &Recovered, target: &dyn Engine) -> io::Result<()> {
    if let Some(point) = stored.purged {
        target.purge_to(point);
    }
    target.save_committed(stored.committed);
    if let Some(vote) = stored.vote {
        wait_for(|done| target.save_vote(vote, done))?;
    }
    if let Some(identity) = source.identity() {
        wait_for(|done| target.save_identity(identity, done))?;
    }
    for_each_piece(source, stored, |first, records| wait_for(|done| target.append(first, records, done)))
}

fn is_same(
    source: &dyn Engine,
    stored: &Recovered,
    target: &dyn Engine,
    copied: &Recovered,
) -> io::Result<bool> {
    let state =
        |engine: &dyn Engine, it: &Recovered| (engine.identity(), it.vote, it.purged, it.committed, it.log);
    let mut is_same = state(source, stored) == state(target, copied);
    for_each_piece(source, stored, |first, records| {
        let (mut found, end) = (Vec::new(), first + records.len() as u64);
        while is_same && found.len() < records.len() {
            found.extend(target.read(first + found.len() as u64..end, PIECE_BYTES)?);
        }
        is_same &= found == records;
        Ok(())
    })?;
    Ok(is_same)
}

fn for_each_piece(
    engine: &dyn Engine,
    stored: &Recovered,
    mut visit: impl FnMut(u64, Vec<Record>) -> io::Result<()>,
) -> io::Result<()> {
    let Some((mut next, last)) = stored.log else { return Ok(()) };
    while next <= last {
        let records = engine.read(next..last + 1, PIECE_BYTES)?;
        let count = records.len() as u64;
        visit(next, records)?;
        next += count;
    }
    Ok(())
}
