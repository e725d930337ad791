//! The content of an acquire request (`AcquireSpec`), and the checks of its arguments.
//!
//! The client keeps the content, because it may have to send the request again, for example after a lost connection. Each
//! attempt has the same request number, by which the cluster recognizes a repetition.

use std::time::Duration;

use palisade_core::ids::{LockName, ResourceName, TaskName};
use palisade_core::limits::{
    CAPACITY_MAX, DEADLINE_MAX, DEADLINE_MIN, LOCK_DELAY_MAX, PARTS_MAX, RESOURCES_MAX, WAIT_MAX,
};
use palisade_core::mode::Mode;
use palisade_core::payload::Payload;
use palisade_proto::convert::common;
use palisade_proto::v1;

use crate::error::{AcquireError, RequestedLocks};

/// One lock of an acquire request. By default, it is exclusive and has one slot.
#[derive(Clone, Debug)]
pub struct Part {
    pub(crate) lock: LockName,
    pub(crate) mode: Mode,
    pub(crate) capacity: u32,
    pub(crate) slots: u32,
    pub(crate) lock_delay: Option<Duration>,
    pub(crate) fenced_by: Vec<ResourceName>,
}

impl From<LockName> for Part {
    fn from(lock: LockName) -> Self {
        Self { lock, mode: Mode::Exclusive, capacity: 1, slots: 1, lock_delay: None, fenced_by: Vec::new() }
    }
}

impl Part {
    /// Requests this lock in exclusive mode.
    pub fn new(lock: LockName) -> Self {
        Self::from(lock)
    }

    /// Shares the lock with other shared holders. All have the same token.
    pub fn shared(mut self) -> Self {
        self.mode = Mode::Shared;
        self
    }

    /// Sets the number of slots that the lock has: 1 for a mutex, more for a semaphore. It must be the same for all its users.
    pub fn capacity(mut self, capacity: u32) -> Self {
        self.capacity = capacity;
        self
    }

    /// Sets how many slots to acquire.
    pub fn slots(mut self, slots: u32) -> Self {
        self.slots = slots;
        self
    }

    /// Sets how long nobody can acquire the lock if this holder loses it, for example because its session expires: 0 to 60 s.
    /// By default, the cluster decides.
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.lock_delay = Some(delay);
        self
    }

    /// Names the resources that check the tokens of this lock. If this holder disappears, the lock-delay ends early once all of
    /// them have confirmed that they reject its token. Together they must cover *everything* that the lock protects, because an
    /// unnamed resource loses the protection of the lock-delay.
    pub fn fenced_by(mut self, resources: impl IntoIterator<Item = ResourceName>) -> Self {
        self.fenced_by = resources.into_iter().collect();
        self
    }

    fn message(&self) -> v1::LockPart {
        v1::LockPart {
            lock: self.lock.as_str().to_owned(),
            mode: common::mode(self.mode).into(),
            capacity: self.capacity,
            slots: self.slots,
            lock_delay_ms: self.lock_delay.map(millis),
            fenced_by: self.fenced_by.iter().map(|name| name.as_str().to_owned()).collect(),
        }
    }

    fn check(&self) -> Result<(), String> {
        let Self { lock, mode, capacity, slots, lock_delay, fenced_by } = self;
        if !(1..=CAPACITY_MAX).contains(capacity) {
            return Err(format!("the capacity must be between 1 and {CAPACITY_MAX}, but is {capacity}"));
        }
        if !(1..=*capacity).contains(slots) {
            return Err(format!(
                "the number of slots must be between 1 and the capacity of {lock}, {capacity}, but is {slots}"
            ));
        }
        if *capacity > 1 && *mode == Mode::Shared {
            return Err(format!(
                "only a lock with one slot can be shared, but {lock} has a capacity of {capacity}"
            ));
        }
        if let Some(delay) = lock_delay
            && millis(*delay) > LOCK_DELAY_MAX.0
        {
            return Err(format!("the lock-delay must be at most 60 s, but is {delay:?}"));
        }
        if fenced_by.len() > RESOURCES_MAX {
            return Err(format!(
                "a lock can name at most {RESOURCES_MAX} resources in fenced_by, but {lock} names {}",
                fenced_by.len()
            ));
        }
        Ok(())
    }
}

/// An acquire request.
#[derive(Clone, Debug)]
pub(crate) struct AcquireSpec {
    pub(crate) parts: Vec<Part>,
    pub(crate) wait: WaitFor,
    pub(crate) with_sequencer: bool,
    pub(crate) hold_max: Option<Duration>,
    pub(crate) progress_timeout: Option<Duration>,
    pub(crate) metadata: String,
    pub(crate) task: Option<TaskName>,
    /// A scheduler doesn't repeat a tick, so a job with a timeout waits through an outage.
    pub(crate) is_job: bool,
}

/// How long to wait in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitFor {
    /// The request fails if the lock isn't free.
    Nothing,
    Limited(Duration),
    /// As long as the session lives.
    Session,
}

impl AcquireSpec {
    pub(crate) fn new(parts: Vec<Part>) -> Self {
        Self {
            parts,
            wait: WaitFor::Session,
            with_sequencer: false,
            hold_max: None,
            progress_timeout: None,
            metadata: String::new(),
            task: None,
            is_job: false,
        }
    }

    pub(crate) fn requested_locks(&self) -> RequestedLocks {
        RequestedLocks(self.parts.iter().map(|part| part.lock.clone()).collect())
    }

    /// Builds the gRPC request. `number` identifies the request in its session. `first_incomplete` is the lowest number that
    /// the client may still repeat, so the cluster can forget the results of earlier requests.
    pub(crate) fn message(&self, number: u64, first_incomplete: u64) -> v1::AcquireRequest {
        // In the message, `wait` means to wait without a timeout.
        let (wait, wait_ms) = match self.wait {
            WaitFor::Nothing => (false, 0),
            WaitFor::Limited(limit) => (false, millis(limit)),
            WaitFor::Session => (true, 0),
        };
        v1::AcquireRequest {
            // The session key isn't needed, because the client has already sent it on this stream (it has bound the session).
            key: String::new(),
            number,
            first_incomplete,
            locks: self.parts.iter().map(Part::message).collect(),
            wait_ms,
            wait,
            task: self.task.as_ref().map_or_else(String::new, |task| task.as_str().to_owned()),
            want_sequencer: self.with_sequencer,
            hold_max_ms: self.hold_max.map_or(0, millis),
            progress_timeout_ms: self.progress_timeout.map_or(0, millis),
            metadata: self.metadata.clone(),
        }
    }

    /// Checks the request before it is sent.
    pub(crate) fn check(&self) -> Result<(), AcquireError> {
        self.check_ranges().map_err(|message| AcquireError::BadArgument { message })
    }

    fn check_ranges(&self) -> Result<(), String> {
        if let WaitFor::Limited(limit) = self.wait
            && (millis(limit) == 0 || millis(limit) > WAIT_MAX.0)
        {
            return Err(format!("the wait must be between 1 ms and 24 h, but is {limit:?}"));
        }
        if self.parts.is_empty() || self.parts.len() > PARTS_MAX {
            return Err(format!(
                "a request must name between 1 and {PARTS_MAX} locks, but this one names {}",
                self.parts.len()
            ));
        }
        for (name, limit) in [("hold_max", self.hold_max), ("progress_timeout", self.progress_timeout)] {
            if let Some(limit) = limit
                && !(DEADLINE_MIN.0..=DEADLINE_MAX.0).contains(&millis(limit))
            {
                return Err(format!("{name} must be between 1 s and 30 days, but is {limit:?}"));
            }
        }
        Payload::new(self.metadata.as_bytes()).map_err(|error| format!("metadata: {error}"))?;
        self.parts.iter().try_for_each(Part::check)
    }
}

/// Returns the time in whole milliseconds.
pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part() -> Part {
        Part::new(LockName::new("orders").expect("a name"))
    }

    fn is_invalid(spec: &AcquireSpec) -> bool {
        matches!(spec.check(), Err(AcquireError::BadArgument { .. }))
    }

    #[test]
    fn an_explicit_lock_delay_of_zero_is_sent() {
        let delay_of = |part| AcquireSpec::new(vec![part]).message(1, 1).locks[0].lock_delay_ms;
        assert_eq!(delay_of(part()), None);
        assert_eq!(delay_of(part().lock_delay(Duration::ZERO)), Some(0));
    }

    #[test]
    fn requests_out_of_range_are_invalid() {
        let request = |part| AcquireSpec::new(vec![part]);
        assert!(request(part()).check().is_ok());
        assert!(is_invalid(&AcquireSpec::new(Vec::new())));
        assert!(is_invalid(&AcquireSpec { wait: WaitFor::Limited(Duration::ZERO), ..request(part()) }));
        assert!(is_invalid(&request(part().lock_delay(Duration::from_secs(61)))));
        assert!(is_invalid(&request(part().capacity(0))));
        assert!(is_invalid(&request(part().capacity(3).slots(4))));
        assert!(is_invalid(&request(part().capacity(3).shared())));
        assert!(request(part().capacity(3).slots(3)).check().is_ok());
        assert!(is_invalid(&AcquireSpec { hold_max: Some(Duration::from_millis(10)), ..request(part()) }));
        assert!(is_invalid(&AcquireSpec { metadata: "x".repeat(4_097), ..request(part()) }));
    }
}
