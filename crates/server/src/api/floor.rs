//! Signs token floors for resources. The floor of a slot is the lowest token that can still be valid (`docs/internals/spec.md`, section
//! 8).
//!
//! Any node can do this without the leader. A floor never falls, so a node that lags behind signs one that is too low at worst.
//! That never makes a resource reject a valid token.

use palisade_core::floors::floor_of;
use palisade_core::ids::{LockName, Slot};
use palisade_core::signed_floor::FloorStatement;
use palisade_proto::convert::BadArgument;
use palisade_proto::v1;

use super::Api;
use crate::error;

impl Api {
    /// Returns the signed floor of a slot. Waits until this node has applied the requested log index.
    pub(super) async fn signed_floor(
        &self,
        request: &v1::GetFloorRequest,
    ) -> Result<v1::GetFloorResponse, v1::Error> {
        let lock = LockName::new(&request.lock).map_err(|why| v1::Error::from(BadArgument::from(why)))?;
        if !self.watches.caught_up(request.index).await {
            return Err(error::behind());
        }
        let key = self.state.keyring.key().ok_or_else(error::no_cluster_key)?;
        let (identity, floor) = self
            .state
            .replica
            .read(|table| (table.header().identity.clone(), floor_of(table, &lock, Slot(request.slot))));
        let Some(identity) = identity else { return Err(error::behind()) };
        let statement = FloorStatement {
            cluster: identity.cluster,
            incarnation: identity.incarnation,
            lock,
            slot: Slot(request.slot),
            floor,
        };
        Ok(v1::GetFloorResponse { signed_floor: key.signer().sign_floor(&statement), floor: floor.get() })
    }
}
