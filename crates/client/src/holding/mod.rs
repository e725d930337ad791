//! Sessions, acquire requests and lock guards: the handles through which a holder uses the background task. Read `lock` first.

pub(crate) mod guard;
pub(crate) mod guard_set;
mod holder;
pub(crate) mod lock;
pub(crate) mod session;
