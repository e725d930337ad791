//! Token floors signed by the cluster. They raise the high-water mark of a resource without a request from a
//! holder (docs/internals/spec.md, section 8).
//!
//! The `typ` header of the JWT is signed as well, so a floor can't be used as a sequencer, or the other way round.
//! [`sequencer_text`](crate::sequencer_text) converts floors to text.

use serde::{Deserialize, Serialize};

use crate::ids::{ClusterId, Incarnation, LockName, Slot};
use crate::sequencer::{ClaimError, issuer};
use crate::token::Token;

/// The statement that no token below `floor` is valid for this slot, now or later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FloorStatement {
    pub cluster: ClusterId,
    pub incarnation: Incarnation,
    pub lock: LockName,
    pub slot: Slot,
    /// The lowest token that can still be valid.
    pub floor: Token,
}

/// The claims of the JWT.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FloorClaims {
    /// `palisade:<cluster ID>`
    pub iss: String,
    /// The incarnation.
    pub inc: String,
    /// The lock name.
    pub sub: String,
    pub slot: u32,
    pub floor: u64,
}

impl From<&FloorStatement> for FloorClaims {
    fn from(statement: &FloorStatement) -> Self {
        Self {
            iss: issuer(statement.cluster),
            inc: statement.incarnation.to_string(),
            sub: statement.lock.as_str().to_owned(),
            slot: statement.slot.0,
            floor: statement.floor.get(),
        }
    }
}

impl TryFrom<FloorClaims> for FloorStatement {
    type Error = ClaimError;

    fn try_from(claims: FloorClaims) -> Result<Self, ClaimError> {
        let cluster = claims.iss.strip_prefix("palisade:").and_then(|id| id.parse().ok());
        Ok(Self {
            cluster: cluster.ok_or(ClaimError("iss"))?,
            incarnation: claims.inc.parse().map_err(|_| ClaimError("inc"))?,
            lock: LockName::new(&claims.sub).map_err(|_| ClaimError("sub"))?,
            slot: Slot(claims.slot),
            floor: Token::new(claims.floor).ok_or(ClaimError("floor"))?,
        })
    }
}
