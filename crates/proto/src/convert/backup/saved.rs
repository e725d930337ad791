//! The types that a backup file has in place of API messages, so that a message can change without changing the file.
//!
//! Every later release must read these fields, and a rollback needs the previous release to read them. So never rename one, and
//! raise [`FORMAT`](super::FORMAT) if you add one.

use serde::{Deserialize, Serialize};

use crate::json::{read_enum, write_enum};
use crate::v1;

/// Declares a type with some of the fields of a message, and the conversions between the two. The field after `null` is in the
/// file, but never has a value.
macro_rules! saved {
    ($(#[$outer:meta])* $Saved:ident for $Message:ty { $($(#[$inner:meta])* $field:ident: $type:ty,)* } $(null $null:ident)?) => {
        #[derive(Clone, Debug, Default, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        $(#[$outer])*
        pub struct $Saved {
            $($(#[$inner])* pub $field: $type,)*
            $(pub $null: (),)?
        }

        impl From<$Message> for $Saved {
            fn from(message: $Message) -> Self {
                Self { $($field: message.$field,)* $($null: (),)? }
            }
        }

        impl From<$Saved> for $Message {
            fn from(saved: $Saved) -> Self {
                let mut message = Self::default();
                $(message.$field = saved.$field;)*
                message
            }
        }
    };
}

saved! {
    /// The first line.
    SavedHeader for v1::BackupHeader {
        format: u32,
        cluster_id: String,
        incarnation: String,
        last_token: u64,
        last_command_at_us: u64,
        slots_held: u64,
        lost_known_after: u64,
        others_known_after: u64,
        token_base: u64,
    }
}

saved! {
    SavedSettings for v1::Settings {
        sessions_max: Option<u64>,
        locks_max: Option<u64>,
        acquisitions_per_session_max: Option<u32>,
        waiters_per_lock_max: Option<u32>,
        outcomes_per_session_max: Option<u32>,
        ended_sessions_max: Option<u32>,
        slot_memories_max: Option<u32>,
        principals_max: Option<u32>,
        lock_delay_default_ms: Option<u64>,
        checkpoint_bytes_max: Option<u64>,
        delay_rules_max: Option<u32>,
        deadlock_search_max: Option<u32>,
        history_expired_max: Option<u32>,
        history_others_max: Option<u32>,
        /// Always `None`. The cluster version depends on the programs of the nodes, so a restore must not change it.
        cluster_version: Option<u32>,
    }
}

saved! {
    SavedHold for v1::EndedHold {
        id: u64,
        lock: String,
        slot: u32,
        #[serde(serialize_with = "write_enum::<v1::Mode, _>", deserialize_with = "read_enum::<v1::Mode, _>")]
        mode: i32,
        session: u64,
        number: u64,
        client: String,
        token: u64,
        grant_index: u64,
        granted_at_us: u64,
        #[serde(serialize_with = "write_enum::<v1::EndReason, _>", deserialize_with = "read_enum::<v1::EndReason, _>")]
        ended: i32,
        end_index: u64,
        ended_at_us: u64,
        queued_at_us: u64,
        ttl_ms: u64,
        lock_delay_ms: u64,
        last_heard_at_us: u64,
    }
}

saved! {
    /// The next holder after a lost one.
    SavedHolder for v1::Holder {
        session: u64,
        number: u64,
        client: String,
        #[serde(serialize_with = "write_enum::<v1::Mode, _>", deserialize_with = "read_enum::<v1::Mode, _>")]
        mode: i32,
        token: u64,
        grant_index: u64,
        granted_at_us: u64,
        metadata: String,
        hold_max_ms: u64,
        progress_timeout_ms: u64,
        progress_index: u64,
    }
    null health
}

/// A lost hold. Whether its next holder is unknown follows from the header.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SavedIncident {
    pub lost: Option<SavedHold>,
    pub next: Option<SavedHolder>,
    pub next_holds: bool,
}

impl From<v1::Incident> for SavedIncident {
    fn from(v1::Incident { lost, next, next_holds, .. }: v1::Incident) -> Self {
        Self { lost: lost.map(Into::into), next: next.map(Into::into), next_holds }
    }
}

impl From<SavedIncident> for v1::Incident {
    fn from(SavedIncident { lost, next, next_holds }: SavedIncident) -> Self {
        Self { lost: lost.map(Into::into), next: next.map(Into::into), next_holds, ..Self::default() }
    }
}
