//! The *relay*: the gRPC stream on which a follower forwards the requests of all its clients to the leader.
//!
//! `follow` is the follower's side. `forward` is the leader's side, whose service also answers the other calls between nodes, such
//! as joins and status requests.

pub(crate) mod follow;
pub(crate) mod forward;
