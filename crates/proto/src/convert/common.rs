//! Converts types that several messages share: acquisitions, modes, end reasons, grants, holders. It also formats times
//! for error messages.
//!
//! A function such as `grant` creates a message from a core value, and `grant_from` reads it back.

use std::borrow::Cow;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use palisade_core::ids::{
    AcquisitionId, ClientName, LockName, Millis, RequestNumber, SessionId, Slot, WallTime,
};
use palisade_core::job_details::JobOptions;
use palisade_core::mode::Mode;
use palisade_core::payload::Payload;
use palisade_core::reply::{EndReason, Grant, GrantedPart, HolderView, PreviousHolder};
use palisade_core::token::Token;

use super::BadArgument;
use crate::v1;

/// Returns the acquisition of a session with this number. Numbers start at 1.
pub fn acquisition_from(session: u64, number: u64) -> Result<AcquisitionId, BadArgument> {
    if session == 0 {
        return Err(BadArgument::new("the session is missing"));
    }
    if number == 0 {
        return Err(BadArgument::new("the number of the acquisition is missing; numbers start at 1"));
    }
    Ok(AcquisitionId { session: SessionId(session), number: RequestNumber(number) })
}

pub fn mode(mode: Mode) -> v1::Mode {
    match mode {
        Mode::Exclusive => v1::Mode::Exclusive,
        Mode::Shared => v1::Mode::Shared,
    }
}

/// Reads the number of a `v1::Mode`. An unspecified mode is exclusive.
pub fn mode_from(number: i32) -> Result<Mode, BadArgument> {
    match v1::Mode::try_from(number) {
        Ok(v1::Mode::Unspecified | v1::Mode::Exclusive) => Ok(Mode::Exclusive),
        Ok(v1::Mode::Shared) => Ok(Mode::Shared),
        Err(_) => {
            Err(BadArgument::new(format!("the mode {number} is unknown; use 1 (exclusive) or 2 (shared)")))
        }
    }
}

/// Returns the name of a `v1::Mode`, for texts that people read.
pub fn mode_word(number: i32) -> &'static str {
    match v1::Mode::try_from(number) {
        Ok(v1::Mode::Exclusive) => "exclusive",
        Ok(v1::Mode::Shared) => "shared",
        Ok(v1::Mode::Unspecified) | Err(_) => "unknown",
    }
}

pub fn token_from(number: u64) -> Result<Token, BadArgument> {
    Token::new(number).ok_or_else(|| {
        BadArgument::new(format!("{number} is not a token; tokens are between 1 and 2^53 - 1"))
    })
}

pub fn ended(ended: EndReason) -> v1::EndReason {
    match ended {
        EndReason::Released => v1::EndReason::Released,
        EndReason::Cancelled => v1::EndReason::Cancelled,
        EndReason::Closed => v1::EndReason::Closed,
        EndReason::Expired => v1::EndReason::Expired,
        EndReason::ByAdmin => v1::EndReason::Admin,
        EndReason::Broken => v1::EndReason::Broken,
        EndReason::Overdue => v1::EndReason::Overdue,
        EndReason::TimedOut => v1::EndReason::TimedOut,
        EndReason::Refused => v1::EndReason::Refused,
        EndReason::Forgotten => v1::EndReason::Forgotten,
        EndReason::Deadlocked => v1::EndReason::Deadlocked,
    }
}

/// Reads the number of a `v1::EndReason`. Returns `None` for an unspecified reason, and `Forgotten` for a number that
/// only a newer version of Palisade knows.
pub fn ended_from(number: i32) -> Option<EndReason> {
    let Ok(known) = v1::EndReason::try_from(number) else { return Some(EndReason::Forgotten) };
    Some(match known {
        v1::EndReason::Unspecified => return None,
        v1::EndReason::Released => EndReason::Released,
        v1::EndReason::Cancelled => EndReason::Cancelled,
        v1::EndReason::Closed => EndReason::Closed,
        v1::EndReason::Expired => EndReason::Expired,
        v1::EndReason::Admin => EndReason::ByAdmin,
        v1::EndReason::Broken => EndReason::Broken,
        v1::EndReason::Overdue => EndReason::Overdue,
        v1::EndReason::TimedOut => EndReason::TimedOut,
        v1::EndReason::Refused => EndReason::Refused,
        v1::EndReason::Forgotten => EndReason::Forgotten,
        v1::EndReason::Deadlocked => EndReason::Deadlocked,
    })
}

/// Returns the description of an end reason, or `None` if it is unspecified.
pub fn ended_word(number: i32) -> Option<&'static str> {
    ended_from(number).map(EndReason::words)
}

/// Converts an optional time limit to a message field, in which 0 means no limit.
pub fn millis(limit: Option<Millis>) -> u64 {
    limit.map_or(0, |limit| limit.0)
}

/// Reads a time limit. Returns `None` for 0, which means no limit.
pub fn millis_from(limit: u64) -> Option<Millis> {
    (limit != 0).then_some(Millis(limit))
}

/// The protocol has metadata and checkpoints as text. Bytes that aren't UTF-8 are sent as this prefix and their base64.
const BYTES_PREFIX: &str = "data:application/x-palisade-bytes;base64,";

/// Converts metadata or a checkpoint to text.
pub fn text(payload: &Payload) -> String {
    bytes_to_text(payload.as_bytes())
}

/// Converts metadata to the text that its holder has published, without the options and the label of a job.
pub(crate) fn metadata(payload: &Payload) -> String {
    bytes_to_text(JobOptions::split(payload.as_bytes()).0)
}

pub fn text_from(text: &str) -> Result<Payload, BadArgument> {
    Ok(Payload::new(&text_to_bytes(text))?)
}

/// Returns a text from which [`text_to_bytes`] gets the same bytes.
pub fn bytes_to_text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| format!("{BYTES_PREFIX}{}", STANDARD.encode(bytes)), str::to_owned)
}

/// Returns bytes from which [`bytes_to_text`] gets the same text.
pub fn text_to_bytes(text: &str) -> Cow<'_, [u8]> {
    let decoded = text.strip_prefix(BYTES_PREFIX).and_then(|digits| STANDARD.decode(digits).ok());
    decoded.filter(|bytes| str::from_utf8(bytes).is_err()).map_or(Cow::Borrowed(text.as_bytes()), Cow::Owned)
}

/// Converts a grant. The `sequencer` of each part stays empty, because only the server has the key to sign it.
pub fn grant(grant: &Grant) -> v1::Grant {
    let parts = grant.parts.iter().map(|part| v1::GrantedPart {
        lock: part.lock.as_str().to_owned(),
        slot: part.slot.0,
        mode: mode(part.mode).into(),
        token: part.token.get(),
        lock_delay_ms: part.delay.0,
        previous: part.inherited.as_deref().map(previous),
        sequencer: String::new(),
    });
    v1::Grant {
        session: grant.acquisition.session.0,
        number: grant.acquisition.number.0,
        token: grant.parts.first().map_or(0, |part| part.token.get()),
        grant_index: grant.grant_index,
        parts: parts.collect(),
        hold_max_ms: millis(grant.hold_max),
        progress_timeout_ms: millis(grant.progress_timeout),
    }
}

fn previous(previous: &PreviousHolder) -> v1::PreviousHold {
    v1::PreviousHold {
        token: previous.token.get(),
        client: previous.client.as_str().to_owned(),
        ended: ended(previous.ended).into(),
        checkpoint: text(&previous.checkpoint),
        checkpoint_token: previous.checkpoint_token.map_or(0, Token::get),
        ..v1::PreviousHold::default()
    }
}

fn previous_from(previous: &v1::PreviousHold) -> Result<Arc<PreviousHolder>, BadArgument> {
    let checkpoint_token = previous.checkpoint_token;
    Ok(Arc::new(PreviousHolder {
        token: token_from(previous.token)?,
        client: ClientName::new(&previous.client)?,
        ended: ended_from(previous.ended).unwrap_or(EndReason::Forgotten),
        checkpoint: text_from(&previous.checkpoint)?,
        checkpoint_token: (checkpoint_token != 0).then(|| token_from(checkpoint_token)).transpose()?,
    }))
}

pub fn grant_from(grant: &v1::Grant) -> Result<Grant, BadArgument> {
    let parts = grant.parts.iter().map(|part| {
        Ok(GrantedPart {
            lock: LockName::new(&part.lock)?,
            slot: Slot(part.slot),
            mode: mode_from(part.mode)?,
            token: token_from(part.token)?,
            delay: Millis(part.lock_delay_ms),
            inherited: part.previous.as_ref().map(previous_from).transpose()?,
        })
    });
    Ok(Grant {
        acquisition: acquisition_from(grant.session, grant.number)?,
        grant_index: grant.grant_index,
        parts: parts.collect::<Result<_, BadArgument>>()?,
        hold_max: millis_from(grant.hold_max_ms),
        progress_timeout: millis_from(grant.progress_timeout_ms),
    })
}

pub fn holder(holder: &HolderView) -> v1::Holder {
    v1::Holder {
        session: holder.acquisition.session.0,
        number: holder.acquisition.number.0,
        client: holder.client.as_str().to_owned(),
        mode: mode(holder.mode).into(),
        token: holder.token.get(),
        grant_index: holder.grant_index,
        granted_at_us: holder.granted_at.0,
        ..v1::Holder::default()
    }
}

pub fn holder_from(holder: &v1::Holder) -> Result<HolderView, BadArgument> {
    Ok(HolderView {
        acquisition: acquisition_from(holder.session, holder.number)?,
        client: ClientName::new(&holder.client)?,
        mode: mode_from(holder.mode)?,
        token: token_from(holder.token)?,
        grant_index: holder.grant_index,
        granted_at: WallTime(holder.granted_at_us),
    })
}

/// Formats a wall clock time for people: RFC 3339 in UTC, in seconds.
pub fn wall_time(at: WallTime) -> String {
    format!("{:.0}", timestamp(at))
}

/// Converts a wall clock time. One after the year 9999 can only come from a wrong clock, and becomes the latest possible time.
pub fn timestamp(at: WallTime) -> Timestamp {
    at.0.try_into().ok().and_then(|micros| Timestamp::from_microsecond(micros).ok()).unwrap_or(Timestamp::MAX)
}

/// Formats a duration for error messages, without fractions: in days (from 2 days), hours, seconds or milliseconds.
pub fn duration(time: Millis) -> String {
    const HOUR: u64 = 3_600_000;
    const DAY: u64 = 24 * HOUR;
    match time.0 {
        time if time >= 2 * DAY && time % DAY == 0 => format!("{} days", time / DAY),
        time if time >= HOUR && time % HOUR == 0 => format!("{} h", time / HOUR),
        time if time % 1_000 == 0 => format!("{} s", time / 1_000),
        time => format!("{time} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unspecified_mode_is_exclusive() {
        assert_eq!(mode_from(0), Ok(Mode::Exclusive));
        for known in [Mode::Exclusive, Mode::Shared] {
            assert_eq!(mode_from(mode(known).into()), Ok(known));
        }
        assert!(mode_from(3).is_err());
    }

    #[test]
    fn end_reasons_can_be_converted_back() {
        assert_eq!(ended_from(0), None);
        for number in 1..=11 {
            let known = ended_from(number).expect("the reason is known");
            assert_eq!(ended(known) as i32, number);
        }
        assert_eq!(ended_from(99), Some(EndReason::Forgotten));
    }

    #[test]
    fn grant_can_be_converted_back() {
        let granted = Grant {
            acquisition: AcquisitionId { session: SessionId(7), number: RequestNumber(1) },
            grant_index: 34,
            parts: vec![GrantedPart {
                lock: LockName::new("orders/7").expect("a valid name"),
                slot: Slot(0),
                mode: Mode::Shared,
                token: Token::new(34).expect("a valid token"),
                delay: Millis(15_000),
                inherited: Some(Arc::new(PreviousHolder {
                    token: Token::new(30).expect("a valid token"),
                    client: ClientName::unnamed(),
                    ended: EndReason::Expired,
                    checkpoint: text_from("page 7").expect("the value is small enough"),
                    checkpoint_token: Token::new(20),
                })),
            }],
            hold_max: Some(Millis(60_000)),
            progress_timeout: None,
        };
        assert_eq!(grant_from(&grant(&granted)), Ok(granted.clone()));
        assert_eq!(grant(&granted).token, 34);
        let mut forged = grant(&granted);
        forged.parts[0].token = 1 << 53;
        assert!(grant_from(&forged).is_err());
    }

    #[test]
    fn holder_can_be_converted_back() {
        let view = HolderView {
            acquisition: AcquisitionId { session: SessionId(7), number: RequestNumber(1) },
            client: ClientName::new("billing-3").expect("a valid name"),
            mode: Mode::Exclusive,
            token: Token::new(34).expect("a valid token"),
            grant_index: 34,
            granted_at: WallTime(1),
        };
        assert_eq!(holder_from(&holder(&view)), Ok(view));
    }

    #[test]
    fn acquisition_needs_a_session_and_a_number() {
        assert!(acquisition_from(0, 1).is_err());
        assert!(acquisition_from(1, 0).is_err());
    }

    #[test]
    fn any_bytes_and_any_text_survive_both_conversions() {
        for bytes in [&b""[..], b"row 7", b"\xff\x00", b"\xc3"] {
            assert_eq!(text_to_bytes(&bytes_to_text(bytes)), bytes);
        }
        // These only look like encoded bytes: valid UTF-8, and no base64.
        for digits in ["cm93", "/w", "!"] {
            let text = format!("{BYTES_PREFIX}{digits}");
            assert_eq!(bytes_to_text(&text_to_bytes(&text)), text);
        }
    }

    #[test]
    fn duration_has_the_largest_suitable_unit() {
        for (millis, shown) in [
            (0, "0 s"),
            (1_500, "1500 ms"),
            (60_000, "60 s"),
            (86_400_000, "24 h"),
            (86_460_000, "86460 s"),
            (2_592_000_000, "30 days"),
        ] {
            assert_eq!(duration(Millis(millis)), shown);
        }
    }

    #[test]
    fn wall_time_is_shown_as_a_date() {
        for (seconds, shown) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (1_709_251_199, "2024-02-29T23:59:59Z"),
            (1_735_689_600, "2025-01-01T00:00:00Z"),
            (4_102_444_800, "2100-01-01T00:00:00Z"),
        ] {
            assert_eq!(wall_time(WallTime(seconds * 1_000_000 + 5)), shown);
        }
    }
}
