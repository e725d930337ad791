//! A simulated disk, which can be slow or full, fail, flip a bit, and stop in the middle of any operation.

use std::any::Any;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use palisade_host::{BoxFuture, Disk, DiskFile, DiskTime};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::Stop;
use super::files::{Change, Contents, Files, Node};
use crate::sim::dice::Dice;

/// A slow flush looks this often whether the disk is still slow.
const POLL: Duration = Duration::from_millis(50);

/// What happens in place of an operation that would change the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interruption {
    /// This operation and all later ones fail, until [`SimDisk::restart`].
    Stop(Stop),
    /// Only this operation fails.
    Error,
}

/// Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct SimDisk(Arc<Mutex<State>>);

/// What a snapshot of a running machine's disk contains.
pub(crate) struct Image(Files);

#[derive(Debug)]
struct State {
    dice: Dice,
    files: Files,
    flush_time: Duration,
    is_full: bool,
    /// A thread can't wait for room in a simulation. So after a call of `pause`, its writes succeed, and it waits in `pauses`.
    has_paused: bool,
    /// Whether overwriting needs room, too.
    copies_on_write: bool,
    planned: Option<Plan>,
    /// The interruption since the last restart.
    struck: Option<Interruption>,
}

#[derive(Debug)]
struct Plan {
    interruption: Interruption,
    /// The count of operations starts with the first one whose path contains this text.
    from: &'static str,
    /// The number of operations that still succeed.
    operations: u64,
}

#[derive(Debug)]
struct SimFile {
    disk: SimDisk,
    path: PathBuf,
    number: usize,
}

impl SimDisk {
    pub(crate) fn new(dice: Dice, flush_time: Duration) -> Self {
        let (files, copies_on_write) = (Files::default(), dice.one_in(2));
        let state = State {
            dice,
            files,
            flush_time,
            is_full: false,
            has_paused: false,
            copies_on_write,
            planned: None,
            struck: None,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    pub(crate) fn set_flush_time(&self, time: Duration) {
        self.0.lock().flush_time = time;
    }

    pub(crate) fn set_full(&self, is_full: bool) {
        self.0.lock().is_full = is_full;
    }

    pub(crate) fn is_full(&self) -> bool {
        self.0.lock().is_full
    }

    /// Makes this disk as slow and as full as the one that it replaces. Only the schedule of a run may end such a fault.
    pub(crate) fn copy_faults_of(&self, old: &Self) {
        let (mut new, old) = (self.0.lock(), old.0.lock());
        (new.flush_time, new.is_full) = (old.flush_time, old.is_full);
    }

    /// Plans an interruption of one of the next operations, or cancels the plan. Most operations are writes of the log, so this
    /// often waits for rarer ones.
    pub(crate) fn plan(&self, interruption: Option<Interruption>) {
        let mut state = self.0.lock();
        let (from, operations) = (state.dice.pick(&["", "", ".tmp", ".tmp", "snap"]), state.dice.below(8));
        state.planned = interruption.map(|interruption| Plan { interruption, from, operations });
    }

    pub(crate) fn struck(&self) -> Option<Interruption> {
        self.0.lock().struck
    }

    /// Prepares the disk for a new process, after the previous one has ended in this way.
    pub(crate) fn restart(&self, after: Stop) {
        let state = &mut *self.0.lock();
        if after == Stop::PowerFailure || state.struck == Some(Interruption::Stop(Stop::PowerFailure)) {
            state.files.lose_power(&state.dice);
        }
        (state.struck, state.has_paused) = (None, false);
    }

    pub(crate) fn image(&self) -> Image {
        let state = self.0.lock();
        let mut files = state.files.clone();
        files.lose_power(&state.dice);
        Image(files)
    }

    /// Rolls the disk back. No process may be using it.
    pub(crate) fn restore(&self, image: &Image) {
        self.0.lock().files.clone_from(&image.0);
    }

    /// Returns the damaged file, or `None` if there is no data.
    pub(crate) fn flip_bit(&self) -> Option<PathBuf> {
        let state = &mut *self.0.lock();
        state.files.flip_bit(&state.dice)
    }

    /// Begins an operation that changes the disk.
    fn change(&self, path: &Path) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.0.lock();
        if matches!(state.struck, Some(Interruption::Stop(_))) {
            return Err(io::Error::other("the process has stopped"));
        }
        let Some(plan) = state.planned.as_mut().filter(|plan| path.to_string_lossy().contains(plan.from))
        else {
            return Ok(state);
        };
        if plan.operations > 0 {
            (plan.from, plan.operations) = ("", plan.operations - 1);
            return Ok(state);
        }
        state.struck = state.planned.take().map(|plan| plan.interruption);
        Err(io::Error::other("a simulated error"))
    }

    fn file(&self, path: &Path, number: usize) -> Box<dyn DiskFile> {
        Box::new(SimFile { disk: self.clone(), path: path.to_owned(), number })
    }
}

impl State {
    fn find(&self, path: &Path) -> io::Result<usize> {
        match self.files.names.get(path) {
            Some(Node::File(number)) => Ok(*number),
            Some(Node::Directory) | None => Err(ErrorKind::NotFound.into()),
        }
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.file(path, self.0.lock().find(path)?))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let files = &mut self.change(path)?.files;
        let number = files.contents.len();
        files.contents.push(Contents::default());
        files.change(Change { removes: None, adds: Some((path.to_owned(), Node::File(number))) });
        Ok(self.file(path, number))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let state = self.0.lock();
        Ok(state.files.contents[state.find(path)?].cached.clone())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.change(from)?;
        let adds = Some((to.to_owned(), Node::File(state.find(from)?)));
        state.files.change(Change { removes: Some(from.to_owned()), adds });
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.change(path)?;
        state.find(path)?;
        state.files.change(Change { removes: Some(path.to_owned()), adds: None });
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let state = self.0.lock();
        let inside = state.files.names.keys().filter(|path| path.parent() == Some(dir));
        Ok(inside.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned())).collect())
    }

    fn create_dirs(&self, dir: &Path) -> io::Result<()> {
        let files = &mut self.change(dir)?.files;
        for dir in dir.ancestors().filter(|dir| dir.parent().is_some()) {
            if !files.names.contains_key(dir) {
                files.change(Change { removes: None, adds: Some((dir.to_owned(), Node::Directory)) });
            }
        }
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.change(dir)?.files.sync_directory(dir);
        Ok(())
    }

    /// A machine has only one process, so the lock is always free.
    fn try_lock(&self, _: &Path) -> io::Result<Option<Box<dyn Any + Send>>> {
        Ok(Some(Box::new(())))
    }

    fn pause(&self, _: Duration) {
        self.0.lock().has_paused = true;
    }

    fn simulated_time(&self) -> Option<&dyn DiskTime> {
        Some(self)
    }
}

impl DiskTime for SimDisk {
    fn flush(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let began = Instant::now();
            let rest = || self.0.lock().flush_time.saturating_sub(began.elapsed());
            while !rest().is_zero() {
                sleep(rest().min(POLL)).await;
            }
        })
    }

    fn pauses(&self) -> BoxFuture<'_, ()> {
        let has_paused = std::mem::take(&mut self.0.lock().has_paused);
        Box::pin(async move {
            while has_paused && self.0.lock().is_full {
                sleep(POLL).await;
            }
        })
    }
}

impl DiskFile for SimFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.disk.0.lock().files.contents[self.number].cached.len() as u64)
    }

    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        let state = self.disk.0.lock();
        let stored = state.files.contents[self.number].cached.get(at as usize..at as usize + bytes.len());
        bytes.copy_from_slice(stored.ok_or(ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        let (state, at) = (&mut *self.disk.change(&self.path)?, at as usize);
        let contents = &mut state.files.contents[self.number];
        let needs_room = state.copies_on_write || at + bytes.len() > contents.cached.len();
        if needs_room && state.is_full && !state.has_paused {
            // A file system finds room for whole blocks.
            let fits = state.dice.below(bytes.len().max(1) as u64) as usize;
            contents.write(&bytes[..fits - fits % 4_096], at);
            return Err(ErrorKind::StorageFull.into());
        }
        contents.write(bytes, at);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let error = match self.disk.change(&self.path) {
            Ok(mut state) => {
                state.files.contents[self.number].sync();
                return Ok(());
            }
            Err(error) => error,
        };
        // As Linux may, discard what could not be written. A second sync would succeed without saving it.
        let state = &mut *self.disk.0.lock();
        if state.struck == Some(Interruption::Error) {
            state.files.contents[self.number].tear(&mut || state.dice.one_in(2));
        }
        Err(error)
    }
}
