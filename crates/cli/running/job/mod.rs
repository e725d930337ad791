//! Runs one job for `lock`, `elect`, `shards` and `drill`, so that a drill tests what the others run.
//!
//! The steps are [`Fences::claim`], [`start()`], [`Running::watch`] and [`publish`]. This module words no result, and chooses no exit
//! code. Each command keeps how it acquires its lock, and what a loss means.

mod fences;
mod outcome;
mod start;

pub(crate) use self::fences::{Claims, FenceError, Fences, Unprotected};
pub(crate) use self::outcome::{Outcome, publish};
pub(crate) use self::start::{Running, start};
