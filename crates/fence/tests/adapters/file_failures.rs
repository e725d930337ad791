//! Tests the adapter for files with what admins and other programs do to its folder. 34 is the token of an earlier holder, and 41
//! that of the next one.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use palisade_core::ids::LockName;
use palisade_fence::adapters::file::FileResource;
use palisade_fence::conformance::SigningCluster;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Scope};

use super::folder;

fn fence(resource: FileResource) -> Fence<FileResource> {
    Fence::new(resource, Scope::new(SigningCluster::new(1).id(), LockName::new("a").unwrap()))
}

fn replace(fence: &Fence<FileResource>, token: u64, text: &str) -> Result<(), FenceError> {
    fence.write(&SigningCluster::new(1).exclusive("a", token), |file| file.replace(text.as_bytes()))
}

#[test]
fn deleted_lock_file_is_not_created_again() {
    let folder = folder();
    let path = folder.path().join("orders");
    let orders = fence(FileResource::create(&path).unwrap());
    fs::remove_file(path.with_extension("lock")).unwrap();
    let error = replace(&orders, 41, "new").unwrap_err().to_string();
    assert!(error.contains("orders.lock") && error.contains("it was deleted"), "{error}");
    assert!(matches!(FileResource::create(&path), Err(FenceError::MarksExist { .. })));
    assert!(matches!(FileResource::open(&path), Err(FenceError::Damaged { .. })));
    assert!(!path.with_extension("lock").exists());
    fs::write(path.with_extension("lock"), "").unwrap();
    replace(&orders, 41, "new").unwrap();
}

#[test]
fn frozen_writer_notices_a_replaced_lock_file() {
    for appends in [false, true] {
        let folder = folder();
        let path = folder.path().join("orders");
        let old = fence(FileResource::create(&path).unwrap());
        let late = old.write(&SigningCluster::new(1).exclusive("a", 34), |file| {
            fs::remove_file(path.with_extension("lock")).unwrap();
            fs::write(path.with_extension("lock"), "").unwrap();
            replace(&fence(FileResource::open(&path).unwrap()), 41, "new").unwrap();
            if appends { file.append(b"old") } else { file.replace(b"old") }
        });
        assert!(matches!(late, Err(FenceError::Damaged { .. })), "{late:?}");
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
    }
}

#[test]
fn opening_an_unfenced_file_creates_nothing() {
    let folder = folder();
    assert!(matches!(FileResource::open(folder.path().join("orders")), Err(FenceError::NoMarks { .. })));
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn symbolic_link_leads_to_the_marks_of_its_file() {
    let folder = folder();
    let (path, link) = (folder.path().join("orders"), folder.path().join("current"));
    symlink(Path::new("orders"), &link).unwrap();
    replace(&fence(FileResource::create(&path).unwrap()), 41, "new").unwrap();
    assert!(matches!(FileResource::create(&link), Err(FenceError::MarksExist { .. })));
    let linked = fence(FileResource::open(&link).unwrap());
    assert!(replace(&linked, 34, "old").unwrap_err().is_stale());
    replace(&linked, 41, "through the link").unwrap();
    assert!(link.is_symlink());
    assert_eq!(fs::read_to_string(&path).unwrap(), "through the link");
}

#[test]
fn replacing_a_file_keeps_its_neighbors() {
    let folder = folder();
    let path = folder.path().join("orders");
    fs::write(path.with_extension("new"), "new orders").unwrap();
    replace(&fence(FileResource::create(&path).unwrap()), 41, "all orders").unwrap();
    assert_eq!(fs::read_to_string(path.with_extension("new")).unwrap(), "new orders");
}
