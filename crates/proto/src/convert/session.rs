//! Checks requests to open a session, and converts the lock table's replies and events to the messages that clients
//! get.

use palisade_core::event::{Event, LockEvent, SessionEvent};
use palisade_core::ids::{ClientName, Millis, RequestNumber};
use palisade_core::limits::{TTL_DEFAULT, TTL_MAX, TTL_MIN};
use palisade_core::reply::{EndReason, Grant, Reply};

use super::{BadArgument, backup, common, lock, refusal};
use crate::v1;

/// The allowed length of a session key in bytes. The minimum makes a random key too long to guess.
pub const KEY_BYTES: std::ops::RangeInclusive<usize> = 16..=128;

/// Checks the key that a client chose for its session.
pub fn check_key(key: &str) -> Result<(), BadArgument> {
    if KEY_BYTES.contains(&key.len()) {
        return Ok(());
    }
    let (min, max) = KEY_BYTES.into_inner();
    let text =
        format!("`key` must be a random text of {min} to {max} bytes, such as a UUID, but has {}", key.len());
    Err(BadArgument::out_of_range(text, u64::try_from(max).unwrap_or(u64::MAX)))
}

/// Returns the TTL and the client name of a request. A TTL of 0 means the default.
pub fn open_session(open: &v1::OpenSessionRequest) -> Result<(Millis, ClientName), BadArgument> {
    let ttl = if open.ttl_ms == 0 { TTL_DEFAULT } else { Millis(open.ttl_ms) };
    if !(TTL_MIN..=TTL_MAX).contains(&ttl) {
        let limit = if ttl < TTL_MIN { TTL_MIN } else { TTL_MAX };
        let text = format!(
            "the TTL must be between {} and {}, but is {}",
            common::duration(TTL_MIN),
            common::duration(TTL_MAX),
            common::duration(ttl)
        );
        return Err(BadArgument::out_of_range(text, limit.0));
    }
    Ok((ttl, ClientName::new(&open.client)?))
}

/// Converts a reply of the lock table to the `result` field of the client's response.
///
/// Returns `None` if the reply alone doesn't determine the response. For example, many commands get `Reply::Done`, and
/// each has its own response type. The caller then builds the response from the request.
///
/// The sequencers of a grant stay empty, because only the server has the key to sign them.
pub fn reply(reply: &Reply) -> Option<v1::response::Result> {
    use v1::response::Result;
    Some(match reply {
        Reply::SessionOpened { session, ttl } => {
            Result::OpenSession(v1::OpenSessionResponse { session: session.0, ttl_ms: ttl.0 })
        }
        Reply::Granted(grant) => Result::Acquire(common::grant(grant)),
        Reply::Queued { acquisition, queue_position } => {
            Result::Queued(v1::Queued { number: acquisition.number.0, queue_position: *queue_position })
        }
        Reply::Released(ended) => {
            Result::Release(v1::ReleaseResponse { ended: common::ended(*ended).into() })
        }
        Reply::Cancelled(before) => Result::Cancel(lock::cancelled(*before)),
        Reply::Refused(why) => Result::Error(refusal::refusal(why)),
        Reply::Reported => Result::ReportProgress(v1::ReportProgressResponse {}),
        Reply::Broken { holders, lock_delay } => Result::BreakLock(v1::BreakLockResponse {
            holders: holders.iter().map(common::holder).collect(),
            lock_delay_ms: lock_delay.0,
        }),
        Reply::SessionEnded { held, waited } => {
            Result::EndSession(v1::EndSessionResponse { holding: *held, waiting: *waited })
        }
        Reply::Restored(results) => {
            Result::Restore(v1::RestoreResponse { results: results.iter().map(backup::result).collect() })
        }
        Reply::Done
        | Reply::Issued { .. }
        | Reply::SessionsEnded { .. }
        | Reply::SessionClosed
        | Reply::Written { .. }
        | Reply::KeepalivesRecorded { .. } => {
            return None;
        }
    })
}

/// Converts an event of the lock table to the message for the affected session, or returns `None` if the client needs
/// none. `index` is the log index plus the token base.
///
/// The client needs no event for what it learns in another way. For example, a grant without a wait is in the response
/// to the acquire request, and the end of a session implies the end of its holds.
pub fn event(event: &Event, index: u64) -> Option<v1::Event> {
    use v1::event::Event as Wire;
    let (session, event) = match event {
        Event::Lock(LockEvent::Granted { grant, waited: true }) => {
            (grant.acquisition.session, Wire::Granted(common::grant(grant)))
        }
        Event::Lock(LockEvent::WaitEnded { acquisition, ended, deadlock, .. }) => {
            let error = Some(refusal::wait_ended(*ended, deadlock.as_deref()));
            (acquisition.session, Wire::WaitEnded(v1::WaitEnded { number: acquisition.number.0, error }))
        }
        Event::Lock(LockEvent::HoldEnded {
            acquisition,
            lock,
            slot,
            token,
            ended: ended @ (EndReason::Overdue | EndReason::Broken),
        }) => {
            let lost = v1::HoldEnded {
                number: acquisition.number.0,
                lock: lock.as_str().to_owned(),
                slot: slot.0,
                token: token.get(),
                ended: common::ended(*ended).into(),
            };
            (acquisition.session, Wire::HoldEnded(lost))
        }
        Event::Session(SessionEvent::Ended { session, ended }) => {
            (*session, Wire::SessionEnded(v1::SessionEnded { ended: common::ended(*ended).into() }))
        }
        Event::Session(SessionEvent::Contended { holder, lock }) => {
            let lock = lock.as_str().to_owned();
            (holder.session, Wire::Contended(v1::Contended { number: holder.number.0, lock }))
        }
        Event::Lock(_) | Event::Session(_) | Event::Cluster(_) => return None,
    };
    Some(v1::Event { session: session.0, index, event: Some(event) })
}

/// Returns the response to a bind request, which lists the session's acquisitions. The grant is `None` for an
/// acquisition that still waits.
pub fn bound(acquisitions: impl IntoIterator<Item = (RequestNumber, Option<Grant>)>) -> v1::BindResponse {
    let acquisitions = acquisitions.into_iter().map(|(number, grant)| v1::BoundAcquisition {
        number: number.0,
        grant: grant.as_ref().map(common::grant),
    });
    v1::BindResponse { acquisitions: acquisitions.collect() }
}

#[cfg(test)]
mod tests {
    use palisade_core::ids::{AcquisitionId, LockName, SessionId};
    use palisade_core::reply::Refusal;

    use super::*;

    fn open(ttl_ms: u64, client: &str) -> Result<(Millis, ClientName), BadArgument> {
        open_session(&v1::OpenSessionRequest {
            ttl_ms,
            client: client.to_owned(),
            ..v1::OpenSessionRequest::default()
        })
    }

    #[test]
    fn ttl_is_between_2_s_and_24_h_with_a_default_of_10_s() {
        assert_eq!(open(0, "billing-3").map(|(ttl, _)| ttl), Ok(TTL_DEFAULT));
        for good in [2_000, 86_400_000] {
            assert_eq!(open(good, "").map(|(ttl, _)| ttl), Ok(Millis(good)));
        }
        for bad in [1, 1_999, 86_400_001, u64::MAX] {
            assert!(open(bad, "").is_err(), "{bad}");
        }
    }

    #[test]
    fn client_name_has_at_most_128_bytes() {
        assert!(open(0, &"x".repeat(128)).is_ok());
        assert!(open(0, &"x".repeat(129)).is_err());
        assert!(open(0, "a\u{1b}[2J").is_err());
    }

    #[test]
    fn key_has_16_to_128_bytes() {
        for (length, valid) in [(0, false), (15, false), (16, true), (128, true), (129, false)] {
            assert_eq!(check_key(&"k".repeat(length)).is_ok(), valid, "{length}");
        }
    }

    #[test]
    fn grant_is_an_event_only_after_a_wait() {
        let acquisition = AcquisitionId { session: SessionId(7), number: RequestNumber(2) };
        let grant =
            Grant { acquisition, grant_index: 34, parts: Vec::new(), hold_max: None, progress_timeout: None };
        let late = Event::Lock(LockEvent::Granted { grant: grant.clone(), waited: true });
        let late = event(&late, 34).expect("the client gets an event");
        assert_eq!((late.session, late.index), (7, 34));
        assert_eq!(event(&Event::Lock(LockEvent::Granted { grant, waited: false }), 34), None);
    }

    #[test]
    fn client_is_notified_of_contention_and_ended_waits() {
        let holder = AcquisitionId { session: SessionId(7), number: RequestNumber(2) };
        let lock = LockName::new("orders/7").expect("a valid name");
        let contended = event(&Event::Session(SessionEvent::Contended { holder, lock }), 9)
            .expect("the client gets an event");
        assert_eq!(contended.session, 7);
        let ended = LockEvent::WaitEnded {
            acquisition: holder,
            locks: Vec::new(),
            ended: EndReason::TimedOut,
            deadlock: None,
        };
        let ended = event(&Event::Lock(ended), 9).expect("the client gets an event");
        let Some(v1::event::Event::WaitEnded(end)) = ended.event else { panic!("{ended:?}") };
        assert_eq!(end.error.map(|error| error.name), Some("WAIT_TIMED_OUT".to_owned()));
    }

    #[test]
    fn refusal_becomes_an_error_response() {
        let Some(v1::response::Result::Error(error)) = reply(&Reply::Refused(Refusal::SessionUnknown)) else {
            panic!("an error")
        };
        assert_eq!(error.name, "SESSION_UNKNOWN");
        assert_eq!(reply(&Reply::Done), None);
    }
}
