//! Tests the adapter for files. `Lines` is a file with one line per write, as the conformance tests need it.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Barrier;
use std::thread;
use std::time::Duration;

use palisade_core::held_lock::HeldLock;
use palisade_core::ids::{LockName, Slot};
use palisade_core::token::Token;
use palisade_fence::adapters::file::FileResource;
use palisade_fence::admit::HighWaterMark;
use palisade_fence::conformance::{SigningCluster, Subject, check, concurrent_setup, large_values};
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::verifier::SignedFloor;
use tempfile::TempDir;

use super::{LARGE_BYTES, folder, random_runs};

struct Lines {
    fence: Fence<FileResource>,
    scope: Scope,
    path: PathBuf,
    method: WriteMethod,
    /// `None` if the test owns the folder.
    _folder: Option<TempDir>,
}

#[derive(Clone, Copy)]
enum WriteMethod {
    Append,
    Replace,
}

fn lines(scope: Scope, method: WriteMethod) -> Lines {
    let folder = folder();
    let path = folder.path().join("orders");
    let fence = Fence::new(FileResource::create(&path).unwrap(), scope.clone());
    Lines { fence, scope, path, method, _folder: Some(folder) }
}

impl Subject for Lines {
    fn claim(&self, held: &dyn HeldLock) -> Result<(), FenceError> {
        self.fence.claim(held)
    }

    fn append(&self, held: &dyn HeldLock, line: &str) -> Result<(), FenceError> {
        self.fence.write(held, |file| match self.method {
            WriteMethod::Append => file.append(format!("{line}\n").as_bytes()),
            WriteMethod::Replace => {
                let mut all = file.read()?;
                all.extend(format!("{line}\n").bytes());
                file.replace(&all)
            }
        })
    }

    fn raise_to_floor(&self, floor: &SignedFloor) -> Result<HighWaterMark, FenceError> {
        self.fence.raise_to_floor(floor)
    }

    fn lines(&self) -> Vec<String> {
        let bytes = self.fence.adapter().read().unwrap();
        String::from_utf8(bytes).unwrap().lines().map(str::to_owned).collect()
    }

    fn reopen(self) -> Self {
        let resource = FileResource::open(&self.path).unwrap();
        Self { fence: Fence::new(resource, self.scope.clone()), ..self }
    }

    fn append_without_fence(&self, line: &str) {
        let mut all = fs::read(&self.path).unwrap_or_default();
        all.extend(format!("{line}\n").bytes());
        fs::write(&self.path, all).unwrap();
    }

    fn crash_before_commit(self, held: &dyn HeldLock, _: &str) -> Option<Self> {
        // A panic stands for the crash. The high-water mark is durable then, and the data is unchanged.
        let died = catch_unwind(AssertUnwindSafe(|| {
            let _: Result<(), _> = self.fence.write(held, |_| panic!("simulated crash"));
        }));
        assert!(died.is_err());
        Some(self.reopen())
    }

    fn lose_marks(self) -> Option<Self> {
        fs::remove_file(self.path.with_extension("marks")).unwrap();
        assert!(matches!(FileResource::open(&self.path), Err(FenceError::NoMarks { .. })));
        Some(self)
    }
}

#[test]
fn appending_to_a_file_passes_all_scenarios() {
    check(|scope| lines(scope, WriteMethod::Append));
}

#[test]
fn replacing_a_file_passes_all_scenarios() {
    check(|scope| lines(scope, WriteMethod::Replace));
}

#[test]
fn file_passes_random_runs() {
    random_runs("file", |scope| lines(scope, WriteMethod::Append));
}

#[test]
fn file_stores_large_values() {
    for method in [WriteMethod::Append, WriteMethod::Replace] {
        large_values(&|scope| lines(scope, method), LARGE_BYTES);
    }
}

#[test]
fn workers_can_set_up_a_file_at_once() {
    for _ in 0..20 {
        let folder = folder();
        let path = folder.path().join("orders");
        let lines = |resource, scope: Scope| {
            let fence = Fence::new(resource, scope.clone());
            Lines { fence, scope, path: path.clone(), method: WriteMethod::Replace, _folder: None }
        };
        concurrent_setup(
            |scope| Ok(lines(FileResource::create(&path)?, scope)),
            |scope| lines(FileResource::open(&path).unwrap(), scope),
        );
    }
}

fn setup(method: WriteMethod) -> (SigningCluster, Lines) {
    let cluster = SigningCluster::new(1);
    let scope = Scope::new(cluster.id(), LockName::new("a").unwrap());
    (cluster, lines(scope, method))
}

#[test]
fn damaged_marks_reject_every_token() {
    let (cluster, subject) = setup(WriteMethod::Append);
    subject.append(&cluster.exclusive("a", 34), "kept").unwrap();
    let marks = subject.path.with_extension("marks");
    let good = fs::read(&marks).unwrap();
    let text = String::from_utf8(good.clone()).unwrap();
    // The file is cut off at each byte, has a wrong bit in each byte, or has an unknown version.
    let mut damaged: Vec<Vec<u8>> = (0..good.len()).map(|end| good[..end].to_vec()).collect();
    damaged.extend((0..good.len()).map(|at| {
        let mut bytes = good.clone();
        bytes[at] ^= 1;
        bytes
    }));
    damaged.push(text.replacen("palisade-marks 1", "palisade-marks 2", 1).into_bytes());
    for bytes in damaged {
        fs::write(&marks, &bytes).unwrap();
        let result = subject.append(&cluster.exclusive("a", 90), "lost");
        assert!(
            matches!(&result, Err(FenceError::Damaged { store, .. }) if *store == marks.display().to_string()),
            "{result:?} with {:?}",
            String::from_utf8_lossy(&bytes)
        );
        assert!(matches!(FileResource::open(&subject.path), Err(FenceError::Damaged { .. })));
    }
    fs::write(&marks, good).unwrap();
    assert_eq!(subject.lines(), ["kept"]);
    assert!(subject.append(&cluster.exclusive("a", 33), "stale").is_err_and(|error| error.is_stale()));
}

#[test]
fn missing_marks_reject_every_token() {
    let (cluster, subject) = setup(WriteMethod::Append);
    subject.append(&cluster.exclusive("a", 34), "kept").unwrap();
    assert!(matches!(FileResource::create(&subject.path), Err(FenceError::MarksExist { .. })));
    fs::remove_file(subject.path.with_extension("marks")).unwrap();
    assert!(matches!(FileResource::open(&subject.path), Err(FenceError::NoMarks { .. })));
    let result = subject.append(&cluster.exclusive("a", 90), "lost");
    assert!(matches!(result, Err(FenceError::NoMarks { .. })));
    assert_eq!(subject.lines(), ["kept"]);
}

#[test]
fn crash_before_the_write_keeps_the_raised_mark() {
    let (cluster, subject) = setup(WriteMethod::Replace);
    subject.append(&cluster.exclusive("a", 34), "old").unwrap();
    // The process dies when the high-water mark is durable and the data is unchanged.
    let crash = catch_unwind(AssertUnwindSafe(|| {
        let _: Result<(), _> =
            subject.fence.write(&cluster.exclusive("a", 41), |_| panic!("simulated crash"));
    }));
    assert!(crash.is_err());
    let subject = subject.reopen();
    assert_eq!(subject.lines(), ["old"]);
    assert!(subject.append(&cluster.exclusive("a", 34), "stale").is_err_and(|error| error.is_stale()));
    subject.append(&cluster.exclusive("a", 41), "new").unwrap();
    assert_eq!(subject.lines(), ["old", "new"]);
}

#[test]
fn leftover_temporary_files_are_ignored() {
    let (cluster, subject) = setup(WriteMethod::Replace);
    subject.append(&cluster.exclusive("a", 34), "whole").unwrap();
    // These files remain if a process dies while it replaces the data or the marks. Their content is only half written.
    fs::write(subject.path.with_extension("palisade-new"), "ha").unwrap();
    fs::write(subject.path.with_extension("marks.palisade-new"), "ha").unwrap();
    subject.append(&cluster.exclusive("a", 35), "next").unwrap();
    assert_eq!(subject.lines(), ["whole", "next"]);
}

#[test]
fn suspended_process_blocks_others_until_their_timeout() {
    let (cluster, subject) = setup(WriteMethod::Append);
    let impatient = FileResource::open(&subject.path).unwrap().busy_timeout(Duration::from_millis(5));
    // This lock stands for a process that was suspended during a write.
    let other = File::create(subject.path.with_extension("lock")).unwrap();
    other.lock().unwrap();
    let fence = Fence::new(impatient, subject.scope.clone());
    assert!(matches!(fence.claim(&cluster.exclusive("a", 34)), Err(FenceError::Busy { .. })));
    drop(other);
    fence.claim(&cluster.exclusive("a", 34)).unwrap();
}

/// Each thread opens the file again, as another process would. So only the file lock separates them.
#[test]
fn concurrent_processes_never_accept_a_lower_token() {
    let (cluster, subject) = setup(WriteMethod::Replace);
    let start = Barrier::new(16);
    thread::scope(|threads| {
        for token in 1..=16_u64 {
            let (cluster, subject, start) = (&cluster, &subject, &start);
            threads.spawn(move || {
                let fence = Fence::new(FileResource::open(&subject.path).unwrap(), subject.scope.clone());
                start.wait();
                let written = fence.write(&cluster.exclusive("a", token), |file| {
                    let mut all = file.read()?;
                    all.extend(format!("{token}\n").bytes());
                    file.replace(&all)
                });
                assert!(written.is_ok() || written.is_err_and(|error| error.is_stale()));
            });
        }
    });
    let tokens: Vec<u64> = subject.lines().iter().map(|line| line.parse().unwrap()).collect();
    assert!(tokens.is_sorted(), "{tokens:?}");
    assert_eq!(tokens.last(), Some(&16));
}

#[test]
fn too_high_mark_can_be_reset() {
    let (cluster, subject) = setup(WriteMethod::Append);
    let lock = LockName::new("a").unwrap();
    let largest = palisade_core::limits::TOKEN_MAX;
    subject.claim(&cluster.exclusive("a", largest)).unwrap();
    assert!(subject.claim(&cluster.exclusive("a", 34)).is_err_and(|error| error.is_stale()));
    let mark = Token::new(34).map(HighWaterMark);
    subject.fence.reset_high_water_mark(&lock, Slot(0), mark).unwrap();
    let subject = subject.reopen();
    assert_eq!(subject.fence.high_water_mark(&lock, Slot(0)).unwrap(), mark);
    subject.append(&cluster.exclusive("a", 34), "current holder").unwrap();
    assert!(subject.append(&cluster.exclusive("a", 33), "stale").is_err_and(|error| error.is_stale()));
}

#[test]
fn replacing_a_file_keeps_its_permissions() {
    let (cluster, subject) = setup(WriteMethod::Replace);
    fs::write(&subject.path, "before\n").unwrap();
    fs::set_permissions(&subject.path, fs::Permissions::from_mode(0o640)).unwrap();
    subject.append(&cluster.exclusive("a", 34), "after").unwrap();
    assert_eq!(subject.lines(), ["before", "after"]);
    assert_eq!(fs::metadata(&subject.path).unwrap().permissions().mode() & 0o777, 0o640);
    assert!(subject.path.with_extension("marks").exists());
}
