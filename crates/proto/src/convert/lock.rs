//! Checks the requests of holders and converts them to log commands: acquire, release, cancel, metadata, checkpoints,
//! progress reports.
//!
//! The parameter `session` is the session whose key the caller has presented. A request contains only a request number,
//! which is combined with this session. So a caller can't refer to another session's acquisitions.

use palisade_core::command::{
    Acquire, AcquirePart, Cancel, HoldOptions, LockDelay, Release, ReportProgress, SetCheckpoint,
    SetMetadata, Wait,
};
use palisade_core::ids::{
    AcquisitionId, LockName, Millis, RequestNumber, ResourceName, SessionId, Slot, TaskName,
};
use palisade_core::limits::{
    CAPACITY_MAX, DEADLINE_MAX, DEADLINE_MIN, LOCK_DELAY_MAX, PARTS_MAX, RESOURCES_MAX, WAIT_MAX,
};
use palisade_core::reply::StateBeforeCancel;

use super::{BadArgument, common};
use crate::v1;

/// Converts an acquire request. Locks without a lock-delay get `lock_delay_default`, the cluster's current setting,
/// because commands in the log must have explicit values.
pub fn acquire(
    session: SessionId,
    message: &v1::AcquireRequest,
    lock_delay_default: Millis,
) -> Result<Acquire, BadArgument> {
    let count = message.locks.len();
    if count == 0 || count > PARTS_MAX {
        return Err(count_out_of_range(
            format!("an acquire request must have 1 to {PARTS_MAX} locks, but has {count}"),
            PARTS_MAX,
        ));
    }
    for (at, part) in message.locks.iter().enumerate() {
        if message.locks[..at].iter().any(|earlier| earlier.lock == part.lock) {
            let text = format!(
                "the lock {:?} appears twice; for several slots of a semaphore, set `slots`",
                part.lock
            );
            return Err(BadArgument::new(text));
        }
    }
    let task = match message.task.as_str() {
        "" => None,
        name => Some(TaskName::new(name)?),
    };
    let parts = message.locks.iter().map(|part| acquire_part(part, lock_delay_default));
    Ok(Acquire {
        session,
        // 0 stands for the next number of the session.
        number: (message.number != 0).then_some(RequestNumber(message.number)),
        first_incomplete: RequestNumber(message.first_incomplete),
        parts: parts.collect::<Result<_, _>>()?,
        wait: wait(message.wait, message.wait_ms)?,
        task,
        options: HoldOptions {
            hold_max: deadline("hold_max_ms", message.hold_max_ms)?,
            progress_timeout: deadline("progress_timeout_ms", message.progress_timeout_ms)?,
            metadata: common::text_from(&message.metadata)?,
        },
    })
}

fn acquire_part(part: &v1::LockPart, lock_delay_default: Millis) -> Result<AcquirePart, BadArgument> {
    let lock = LockName::new(&part.lock)?;
    let capacity = part.capacity.max(1);
    if capacity > CAPACITY_MAX {
        let text = format!("the capacity must be between 1 and {CAPACITY_MAX}, but is {capacity}");
        return Err(BadArgument::out_of_range(text, CAPACITY_MAX.into()));
    }
    let slots = part.slots.max(1);
    if slots > capacity {
        let text = format!("cannot acquire {slots} slots of a lock with capacity {capacity}");
        return Err(BadArgument::out_of_range(text, capacity.into()));
    }
    let delay = match part.lock_delay_ms {
        None => LockDelay::Default(lock_delay_default),
        Some(delay) if delay > LOCK_DELAY_MAX.0 => {
            let text = format!(
                "the lock-delay must be at most {}, but is {}",
                common::duration(LOCK_DELAY_MAX),
                common::duration(Millis(delay))
            );
            return Err(BadArgument::out_of_range(text, LOCK_DELAY_MAX.0));
        }
        Some(delay) => LockDelay::Explicit(Millis(delay)),
    };
    let resources = part.fenced_by.len();
    if resources > RESOURCES_MAX {
        let text = format!(
            "a lock has at most {RESOURCES_MAX} resources in `fenced_by`, but this one has {resources}"
        );
        return Err(count_out_of_range(text, RESOURCES_MAX));
    }
    let fenced_by = part.fenced_by.iter().map(|name| ResourceName::new(name)).collect::<Result<_, _>>()?;
    Ok(AcquirePart { lock, mode: common::mode_from(part.mode)?, capacity, slots, delay, fenced_by })
}

fn wait(unlimited: bool, limit: u64) -> Result<Wait, BadArgument> {
    match (unlimited, limit) {
        (false, 0) => Ok(Wait::Try),
        (true, 0) => Ok(Wait::Unlimited),
        (true, _) => Err(BadArgument::new("set either `wait` or `wait_ms`, not both")),
        (false, limit) if limit > WAIT_MAX.0 => {
            let text =
                format!("wait_ms must be at most {WAIT_MAX}, but is {limit}; to wait longer, set `wait`");
            Err(BadArgument::out_of_range(text, WAIT_MAX.0))
        }
        (false, limit) => Ok(Wait::Timeout(Millis(limit))),
    }
}

/// Reads the maximum hold time or the progress timeout, where 0 means none. `field` is its name, for the error.
fn deadline(field: &str, limit: u64) -> Result<Option<Millis>, BadArgument> {
    let Some(limit) = common::millis_from(limit) else { return Ok(None) };
    if (DEADLINE_MIN..=DEADLINE_MAX).contains(&limit) {
        return Ok(Some(limit));
    }
    let nearest = if limit < DEADLINE_MIN { DEADLINE_MIN } else { DEADLINE_MAX };
    let text = format!("{field} must be between {DEADLINE_MIN} and {DEADLINE_MAX}, but is {limit}");
    Err(BadArgument::out_of_range(text, nearest.0))
}

pub fn release(session: SessionId, message: &v1::ReleaseRequest) -> Result<Release, BadArgument> {
    let slot = message.slot.map(Slot);
    let part = match (message.lock.as_str(), slot) {
        ("", None) => None,
        ("", Some(_)) => return Err(BadArgument::new("`slot` needs `lock`")),
        (lock, slot) => Some((LockName::new(lock)?, slot)),
    };
    let acquisition = common::acquisition_from(session.0, message.number)?;
    Ok(Release { acquisition, part, token: common::token_from(message.token)? })
}

pub fn cancel(session: SessionId, message: &v1::CancelRequest) -> Result<Cancel, BadArgument> {
    Ok(Cancel { acquisition: common::acquisition_from(session.0, message.number)? })
}

pub fn cancelled(before: StateBeforeCancel) -> v1::CancelResponse {
    use v1::cancel_response::State;
    let (state, ended) = match before {
        StateBeforeCancel::NotArrived => (State::NotArrived, v1::EndReason::Unspecified),
        StateBeforeCancel::Waiting => (State::Waiting, v1::EndReason::Unspecified),
        StateBeforeCancel::Holding => (State::Holding, v1::EndReason::Unspecified),
        StateBeforeCancel::Ended(ended) => (State::Ended, common::ended(ended)),
    };
    v1::CancelResponse { state: state.into(), ended: ended.into() }
}

pub fn set_metadata(
    session: SessionId,
    message: &v1::SetMetadataRequest,
) -> Result<SetMetadata, BadArgument> {
    Ok(SetMetadata {
        acquisition: common::acquisition_from(session.0, message.number)?,
        token: common::token_from(message.token)?,
        revision: message.revision,
        metadata: common::text_from(&message.metadata)?,
    })
}

pub fn set_checkpoint(
    session: SessionId,
    message: &v1::SetCheckpointRequest,
) -> Result<SetCheckpoint, BadArgument> {
    Ok(SetCheckpoint {
        acquisition: common::acquisition_from(session.0, message.number)?,
        lock: LockName::new(&message.lock)?,
        slot: Slot(message.slot),
        token: common::token_from(message.token)?,
        revision: message.revision,
        checkpoint: common::text_from(&message.checkpoint)?,
    })
}

pub fn report_progress(
    session: SessionId,
    message: &v1::ReportProgressRequest,
) -> Result<ReportProgress, BadArgument> {
    Ok(ReportProgress {
        acquisition: common::acquisition_from(session.0, message.number)?,
        token: common::token_from(message.token)?,
        number: message.report,
    })
}

/// Returns the acquisition whose sequencer is requested, and the lock and slot to sign. `None` means its first lock.
pub fn get_sequencer(
    session: SessionId,
    message: &v1::GetSequencerRequest,
) -> Result<(AcquisitionId, Option<(LockName, Slot)>), BadArgument> {
    let part = match (message.lock.as_str(), message.slot) {
        ("", 0) => None,
        ("", _) => return Err(BadArgument::new("`slot` needs `lock`")),
        (name, slot) => Some((LockName::new(name)?, Slot(slot))),
    };
    Ok((common::acquisition_from(session.0, message.number)?, part))
}

fn count_out_of_range(text: String, max: usize) -> BadArgument {
    BadArgument::out_of_range(text, u64::try_from(max).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use palisade_core::mode::Mode;
    use palisade_core::reply::EndReason;

    use super::*;

    const SESSION: SessionId = SessionId(7);
    const DEFAULT: Millis = Millis(15_000);

    fn part(lock: &str) -> v1::LockPart {
        v1::LockPart { lock: lock.to_owned(), ..v1::LockPart::default() }
    }

    fn request(locks: Vec<v1::LockPart>) -> v1::AcquireRequest {
        v1::AcquireRequest { number: 3, first_incomplete: 2, locks, ..v1::AcquireRequest::default() }
    }

    fn convert(message: &v1::AcquireRequest) -> Result<Acquire, BadArgument> {
        acquire(SESSION, message, DEFAULT)
    }

    fn is_refused(part: v1::LockPart) -> bool {
        convert(&request(vec![part])).is_err()
    }

    #[test]
    fn missing_fields_have_their_defaults() {
        let acquire = convert(&request(vec![part("orders/7")])).expect("the request is valid");
        assert_eq!(
            (acquire.session, acquire.number, acquire.first_incomplete),
            (SESSION, Some(RequestNumber(3)), RequestNumber(2))
        );
        assert_eq!((acquire.wait, acquire.task, acquire.options), (Wait::Try, None, HoldOptions::default()));
        let [part] = acquire.parts.as_slice() else { panic!("one part") };
        assert_eq!((part.mode, part.capacity, part.slots), (Mode::Exclusive, 1, 1));
        assert_eq!(part.delay, LockDelay::Default(DEFAULT));
        let unnumbered = v1::AcquireRequest { number: 0, ..request(vec![self::part("orders/7")]) };
        assert_eq!(convert(&unnumbered).map(|acquire| acquire.number), Ok(None));
    }

    #[test]
    fn explicit_lock_delay_is_between_0_and_60_s() {
        for delay in [0, 60_000] {
            let message = request(vec![v1::LockPart { lock_delay_ms: Some(delay), ..part("a") }]);
            assert_eq!(
                convert(&message).expect("the request is valid").parts[0].delay,
                LockDelay::Explicit(Millis(delay))
            );
        }
        assert!(is_refused(v1::LockPart { lock_delay_ms: Some(60_001), ..part("a") }));
    }

    #[test]
    fn lock_name_has_1_to_512_bytes() {
        assert!(convert(&request(vec![part(&"x".repeat(512))])).is_ok());
        assert!(convert(&request(vec![part(&"é".repeat(256))])).is_ok());
        for bad in ["".to_owned(), "x".repeat(513), "a\0".to_owned(), "\u{85}".to_owned(), "a\nb".to_owned()]
        {
            assert!(is_refused(part(&bad)), "{bad:?}");
        }
        let error = v1::Error::from(convert(&request(vec![part(&"x".repeat(513))])).expect_err("too long"));
        assert_eq!((error.name.as_str(), error.limit), ("BAD_ARGUMENT", 512));
    }

    #[test]
    fn request_has_1_to_64_different_locks() {
        let parts = |count: usize| (0..count).map(|n| part(&n.to_string())).collect::<Vec<_>>();
        assert!(convert(&request(parts(64))).is_ok());
        assert!(convert(&request(parts(0))).is_err());
        assert!(convert(&request(parts(65))).is_err());
        assert!(convert(&request(vec![part("a"), part("a")])).is_err());
    }

    #[test]
    fn capacity_slots_and_resources_have_limits() {
        assert!(!is_refused(v1::LockPart { capacity: 10_000, slots: 10_000, ..part("a") }));
        assert!(is_refused(v1::LockPart { capacity: 10_001, ..part("a") }));
        assert!(is_refused(v1::LockPart { capacity: 2, slots: 3, ..part("a") }));
        assert!(is_refused(v1::LockPart { slots: 2, ..part("a") }));
        assert!(!is_refused(v1::LockPart { fenced_by: vec!["g".to_owned(); 16], ..part("a") }));
        assert!(is_refused(v1::LockPart { fenced_by: vec!["g".to_owned(); 17], ..part("a") }));
        assert!(is_refused(v1::LockPart { fenced_by: vec![String::new()], ..part("a") }));
        assert!(is_refused(v1::LockPart { mode: 9, ..part("a") }));
    }

    #[test]
    fn wait_fields_select_try_timeout_or_unlimited() {
        let with = |wait, wait_ms| convert(&v1::AcquireRequest { wait, wait_ms, ..request(vec![part("a")]) });
        let day = 86_400_000;
        for (wait, wait_ms, expected) in [
            (false, 0, Wait::Try),
            (true, 0, Wait::Unlimited),
            (false, 1, Wait::Timeout(Millis(1))),
            (false, day, Wait::Timeout(Millis(day))),
        ] {
            assert_eq!(with(wait, wait_ms).map(|acquire| acquire.wait), Ok(expected));
        }
        assert!(with(false, day + 1).is_err());
        assert!(with(true, 1).is_err());
    }

    #[test]
    fn deadlines_and_metadata_have_limits() {
        let with = |hold_max_ms, metadata: usize| {
            let metadata = "x".repeat(metadata);
            convert(&v1::AcquireRequest { hold_max_ms, metadata, ..request(vec![part("a")]) })
        };
        let options = with(1_000, 4_096).expect("the request is valid").options;
        assert_eq!((options.hold_max, options.progress_timeout), (Some(Millis(1_000)), None));
        assert!(with(999, 0).is_err());
        assert!(with(0, 4_097).is_err());
    }

    #[test]
    fn release_can_name_a_slot_a_lock_or_nothing() {
        let read = |number, token, lock: &str, slot| {
            let lock = lock.to_owned();
            release(
                SESSION,
                &v1::ReleaseRequest { number, token, lock, slot, ..v1::ReleaseRequest::default() },
            )
        };
        let name = LockName::new("a").expect("a valid name");
        assert_eq!(read(1, 34, "", None).map(|release| release.part), Ok(None));
        assert_eq!(read(1, 34, "a", None).map(|release| release.part), Ok(Some((name.clone(), None))));
        assert_eq!(read(1, 34, "a", Some(2)).map(|release| release.part), Ok(Some((name, Some(Slot(2))))));
        for bad in [read(0, 34, "", None), read(1, 0, "", None), read(1, 34, "", Some(0))] {
            assert!(bad.is_err());
        }
    }

    #[test]
    fn sequencer_request_names_an_acquisition_and_a_lock() {
        let read = |number, lock: &str, slot| {
            let lock = lock.to_owned();
            get_sequencer(SESSION, &v1::GetSequencerRequest { key: String::new(), number, lock, slot })
        };
        let (acquisition, part) = read(1, "", 0).expect("the request is valid");
        assert_eq!((acquisition.session, acquisition.number, part), (SESSION, RequestNumber(1), None));
        assert!(read(1, "orders/7", 2).is_ok());
        assert!(read(0, "", 0).is_err());
        assert!(read(1, "", 1).is_err());
    }

    #[test]
    fn cancel_returns_the_previous_state() {
        use v1::cancel_response::State;
        let response = cancelled(StateBeforeCancel::Ended(EndReason::Released));
        assert_eq!((response.state(), response.ended()), (State::Ended, v1::EndReason::Released));
        assert_eq!(cancelled(StateBeforeCancel::Holding).state(), State::Holding);
    }
}
