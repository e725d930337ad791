//! The lock table and the storage engines of the release 6f68d71, as `build.rs` has extracted them.
#![allow(warnings, reason = "this code is frozen in the Git history")]

#[cfg(has_history)]
include!(concat!(env!("OUT_DIR"), "/lib.rs"));
