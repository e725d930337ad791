//! Converts the recorded events of `palisade demo` to JSON, for `-o json`.

use std::time::Duration;

use serde_json::{Value, json};

use super::story::{Event, EventKind, Recording, Round};

impl Recording {
    /// Returns the output of `-o json`. Programs depend on its keys and values, so don't change them to match the text
    /// output. For example, a rejected write is "refused" here.
    pub(super) fn json(&self) -> Value {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        json!({
            "lock": self.lock,
            "leader": self.leader,
            "term": self.term,
            "ttl_ms": millis(self.ttl),
            "pause_ms": millis(self.pause),
            // The workers always request a lock-delay of 0.
            "lock_delay_ms": 0,
            "rounds": self.rounds.iter().map(Round::json).collect::<Vec<_>>(),
            "ok": self.check().is_ok(),
            "reason": self.check().err(),
        })
    }
}

impl Round {
    fn json(&self) -> Value {
        json!({
            "round": self.fencing.word(),
            "events": self.events.iter().map(Event::json).collect::<Vec<_>>(),
            "file": self.lines.iter().map(|line| json!({ "text": line.text, "token": line.token })).collect::<Vec<_>>(),
            "verdict": if self.is_corrupt() { "corrupt" } else { "correct" },
            "stale_write": if self.stale_refused() { "refused" } else { "accepted" },
            "grants": self.grants(),
            "expiries": self.expiries(),
            "as_expected": self.check().is_ok(),
            "reason": self.check().err(),
        })
    }
}

impl Event {
    fn json(&self) -> Value {
        let mut fields = self.what.json();
        fields["at_ms"] = u64::try_from(self.at.as_millis()).unwrap_or(u64::MAX).into();
        fields["who"] = self.who.word().into();
        fields
    }
}

impl EventKind {
    fn json(&self) -> Value {
        match self {
            Self::Acquired { token } => json!({ "what": "acquired", "token": token }),
            Self::Queued => json!({ "what": "queued" }),
            Self::Stopped => json!({ "what": "stopped" }),
            Self::Continued => json!({ "what": "continued" }),
            Self::Expired { token } => json!({ "what": "expired", "token": token }),
            Self::Claimed { lowest_accepted } => {
                json!({ "what": "claimed", "lowest_accepted": lowest_accepted })
            }
            Self::NothingToClaim => json!({ "what": "nothing_to_claim" }),
            Self::Wrote { text, token, lowest_accepted, stale } => json!({
                "what": "wrote",
                "text": text,
                "token": token,
                "lowest_accepted": lowest_accepted,
                "stale": stale,
            }),
            Self::Refused { text, token, lowest_accepted } => json!({
                "what": "refused", "text": text, "token": token, "lowest_accepted": lowest_accepted,
            }),
            Self::ReleaseRefused { reason, superseded_by } => json!({
                "what": "release_refused", "reason": reason, "superseded_by": superseded_by,
            }),
            Self::StillHeld { by, token } => {
                json!({ "what": "still_held", "by": by.word(), "token": token })
            }
        }
    }
}
