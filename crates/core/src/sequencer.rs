//! Sequencers: signed proofs of which lock, slot, mode and token their bearer was granted.
//!
//! This module defines their content. [`sequencer_text`](crate::sequencer_text) converts them to text. The
//! server signs them, and the `palisade-fence` crate verifies them.

use serde::{Deserialize, Serialize};

use crate::ids::{AcquisitionId, ClientName, ClusterId, Incarnation, LockName, Slot, WallTime};
use crate::mode::Mode;
use crate::token::Token;

/// The `typ` header of a sequencer. It is signed as well, so that no other signed text can be used as a
/// sequencer.
pub const SEQUENCER_TYPE: &str = "palisade-sequencer+jwt";
/// The `typ` header of a signed token floor.
pub const FLOOR_TYPE: &str = "palisade-floor+jwt";
/// The only supported signature algorithm.
pub const ALGORITHM: &str = "EdDSA";

/// The content of a sequencer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sequencer {
    pub cluster: ClusterId,
    pub incarnation: Incarnation,
    pub lock: LockName,
    pub slot: Slot,
    pub mode: Mode,
    pub token: Token,
    /// The index of the entry that granted the lock, plus the token base.
    pub grant_index: u64,
    pub acquisition: AcquisitionId,
    pub client: ClientName,
    /// The wall clock time of the grant. For display only.
    pub granted_at: WallTime,
}

/// The claims of the JWT (docs/internals/spec.md, section 13).
///
/// The standard claims `exp`, `nbf`, `iat` and `aud` are left out on purpose. JWT libraries check them
/// automatically, so a resource with a wrong clock would reject valid holders.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SequencerClaims {
    /// `palisade:<cluster ID>`
    pub iss: String,
    /// The incarnation.
    pub inc: String,
    /// The lock name.
    pub sub: String,
    pub slot: u32,
    /// `x` for exclusive, `s` for shared.
    pub mode: String,
    pub token: u64,
    /// The grant index.
    pub grant: u64,
    /// The session ID.
    pub sid: u64,
    /// The request number.
    pub num: u64,
    /// The client name.
    pub client: String,
    /// The wall clock time of the grant in microseconds since 1970. For display only.
    pub granted_at_us: u64,
}

/// The JWT header of a sequencer or a signed token floor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SequencerHeader {
    /// Always `EdDSA`.
    pub alg: String,
    /// The purpose of the signed text, for example [`SEQUENCER_TYPE`].
    pub typ: String,
    /// The ID of the signing key.
    pub kid: String,
}

/// Returns the `iss` claim of everything that a cluster signs.
pub fn issuer(cluster: ClusterId) -> String {
    format!("palisade:{cluster}")
}

impl From<&Sequencer> for SequencerClaims {
    fn from(sequencer: &Sequencer) -> Self {
        Self {
            iss: issuer(sequencer.cluster),
            inc: sequencer.incarnation.to_string(),
            sub: sequencer.lock.as_str().to_owned(),
            slot: sequencer.slot.0,
            mode: sequencer.mode.letter().to_owned(),
            token: sequencer.token.get(),
            grant: sequencer.grant_index,
            sid: sequencer.acquisition.session.0,
            num: sequencer.acquisition.number.0,
            client: sequencer.client.as_str().to_owned(),
            granted_at_us: sequencer.granted_at.0,
        }
    }
}

/// A JWT claim has an invalid value. The field is the name of the claim.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the claim {0:?} is invalid")]
pub struct ClaimError(pub &'static str);

impl TryFrom<SequencerClaims> for Sequencer {
    type Error = ClaimError;

    fn try_from(claims: SequencerClaims) -> Result<Self, ClaimError> {
        let cluster = claims.iss.strip_prefix("palisade:").and_then(|id| id.parse().ok());
        let mode = match claims.mode.as_str() {
            "x" => Mode::Exclusive,
            "s" => Mode::Shared,
            _ => return Err(ClaimError("mode")),
        };
        Ok(Self {
            cluster: cluster.ok_or(ClaimError("iss"))?,
            incarnation: claims.inc.parse().map_err(|_| ClaimError("inc"))?,
            lock: LockName::new(&claims.sub).map_err(|_| ClaimError("sub"))?,
            slot: Slot(claims.slot),
            mode,
            token: Token::new(claims.token).ok_or(ClaimError("token"))?,
            grant_index: claims.grant,
            acquisition: AcquisitionId {
                session: crate::ids::SessionId(claims.sid),
                number: crate::ids::RequestNumber(claims.num),
            },
            client: ClientName::new(&claims.client).map_err(|_| ClaimError("client"))?,
            granted_at: WallTime(claims.granted_at_us),
        })
    }
}
