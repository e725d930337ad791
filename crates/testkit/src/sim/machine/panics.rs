//! Notices the panics of a process. tokio catches the panic of a task, and the other tasks continue.

use std::cell::RefCell;
use std::sync::Once;

thread_local! {
    /// The first panic of the process that is running. The outer `None` means that none is running.
    static FIRST: RefCell<Option<Option<String>>> = const { RefCell::new(None) };
}

/// Runs `step`, and returns its result with the message of its first panic.
pub(super) fn during<T>(step: impl FnOnce() -> T) -> (T, Option<String>) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            FIRST.with_borrow_mut(|first| {
                first.iter_mut().for_each(|first| *first = first.take().or(Some(panic.to_string())))
            });
            print(panic);
        }));
    });
    FIRST.set(Some(None));
    (step(), FIRST.take().flatten())
}
