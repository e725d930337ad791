//! Has a sample of each command that changes a principal, for the format tests in `mod.rs`. The samples also name their caller.

use palisade_core::access::Caller;
use palisade_core::command::{AccessChange, ChangeAccess, Command, Envelope, NewCredential, NewLimits};
use palisade_core::ids::{KeyId, Millis, Principal};

use super::samples::{admin, envelope};

/// Returns a sample of each change. `table.rs` applies the first three, to get a principal in which every field has a value.
pub(super) fn commands() -> impl Iterator<Item = (String, Envelope)> {
    let rights = |texts: &[&str]| texts.iter().map(|text| text.parse().expect("a right")).collect();
    let token = NewCredential { key: Some(KeyId::new("7f3a91c2").expect("a name")), request_id: 11 };
    let limits = NewLimits { sessions: Some(13), locks: Some(14), bytes: Some(15) };
    let changes = [
        (
            "add",
            AccessChange::Add { credential: token, rights: rights(&["observe *", "acquire a/*", "admin"]) },
        ),
        (
            "renew",
            AccessChange::Renew {
                credential: NewCredential { key: None, request_id: 12 },
                overlap: Millis(16),
            },
        ),
        (
            "update",
            AccessChange::Update { allow: rights(&["fence a"]), disallow: rights(&["break b"]), limits },
        ),
        ("end_overlap", AccessChange::EndOverlap { generation: 17 }),
        ("revoke", AccessChange::Revoke { end_sessions: true }),
        ("remove", AccessChange::Remove),
        ("end_sessions", AccessChange::EndSessions { lock_delay: Some(Millis(18)) }),
    ];
    changes.into_iter().map(|(name, change)| {
        let command = Command::ChangeAccess(ChangeAccess { principal: admin(), change });
        let caller = Caller {
            principal: Principal::root(),
            generation: Some(19),
            address: Some([10, 0, 0, 7].into()),
        };
        (format!("access_{name}"), Envelope { caller: Some(caller), ..envelope(command) })
    })
}
