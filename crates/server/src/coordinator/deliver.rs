//! The interface through which the leader answers a client, without knowing how the client is connected.

use palisade_proto::v1;
use parking_lot::Mutex;

use crate::security::signer::Unsigned;

/// Sends messages to one client stream, directly or through the node that relays it.
pub(crate) trait Deliver: Send + Sync {
    /// Sends a response or an event. Calls must be in log order.
    fn item(&self, item: v1::Item);
    /// Sends an event that may be dropped.
    fn hint(&self, item: v1::Item);
    /// Sends the response to a keepalive.
    fn renewed(&self, renewed: v1::SessionsRenewed);
    /// Returns where to leave sequencers for a unary call of this node, which signs them itself. Add each before its item.
    fn unsigned(&self) -> Option<&Mutex<Vec<Unsigned>>> {
        None
    }
}
